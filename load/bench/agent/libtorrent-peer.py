# libtorrent as a benchmark peer: plain TCP, trackers as the only peer source, and otherwise default settings.
# Usage: libtorrent-peer.py FOLDER ADDRESS:PORT seed|leech TORRENT...   A seeder skips the hash check.
import signal
import sys

import libtorrent as lt

folder, listen, role = sys.argv[1:4]
session = lt.session(
    {
        "listen_interfaces": listen,
        "outgoing_interfaces": listen.rsplit(":", 1)[0],
        "enable_outgoing_utp": False,
        "enable_incoming_utp": False,
        "out_enc_policy": int(lt.enc_policy.pe_disabled),
        "in_enc_policy": int(lt.enc_policy.pe_disabled),
        "allow_multiple_connections_per_ip": True,
        "enable_dht": False,
        "enable_lsd": False,
        "enable_upnp": False,
        "enable_natpmp": False,
        "alert_mask": lt.alert.category_t.error_notification,
    }
)
for torrent in sys.argv[4:]:
    params = lt.add_torrent_params()
    params.ti = lt.torrent_info(torrent)
    params.save_path = folder
    params.flags &= ~lt.torrent_flags.auto_managed
    params.flags &= ~lt.torrent_flags.paused
    if role == "seed":
        params.flags |= lt.torrent_flags.seed_mode
    session.async_add_torrent(params)

ended = []
signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
while not ended:
    session.wait_for_alert(500)
    for alert in session.pop_alerts():
        print(f"{alert.what()}: {alert.message()}", flush=True)
