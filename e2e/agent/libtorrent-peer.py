# Runs libtorrent with the peer sources that a scenario enables. The only argument is JSON with the keys listen,
# folder, sources (.torrent files and magnet links), settings, node (a DHT node) and downloadLimit (bytes/s).
# `make v1|v2|hybrid FILE TORRENT TRACKER` creates a torrent instead, and prints its info-hash and magnet link.
import json
import os
import signal
import sys
import time

import libtorrent as lt


def make(version, path, torrent, tracker):
    flags = {"v1": lt.create_torrent.v1_only, "v2": lt.create_torrent.v2_only, "hybrid": 0}[version]
    made = lt.create_torrent(lt.list_files(path), 256 * 1024, flags)
    made.add_tracker(tracker)
    lt.set_piece_hashes(made, os.path.dirname(path))
    with open(torrent, "wb") as out:
        out.write(lt.bencode(made.generate()))
    info = lt.torrent_info(torrent)
    hashes = info.info_hashes()
    info_hash = hashes.v1 if hashes.has_v1() else info.info_hash()
    print(json.dumps({"infoHash": str(info_hash), "magnet": lt.make_magnet_uri(info)}))


def run(options):
    settings = {
        "listen_interfaces": options["listen"],
        "enable_dht": False,
        "enable_lsd": False,
        "enable_upnp": False,
        "enable_natpmp": False,
        "enable_outgoing_utp": False,
        "enable_incoming_utp": False,
        "alert_mask": lt.alert.category_t.tracker_notification
        | lt.alert.category_t.error_notification
        | lt.alert.category_t.connect_notification
        | lt.alert.category_t.status_notification,
        **options.get("settings", {}),
    }
    session = lt.session(settings)
    if "node" in options:
        host, port = options["node"].rsplit(":", 1)
        session.add_dht_node((host, int(port)))
    for source in options.get("sources", []):
        if source.startswith("magnet:"):
            params = lt.parse_magnet_uri(source)
        else:
            params = lt.add_torrent_params()
            params.ti = lt.torrent_info(source)
        params.save_path = options["folder"]
        params.download_limit = options.get("downloadLimit", -1)
        params.flags &= ~lt.torrent_flags.auto_managed
        params.flags &= ~lt.torrent_flags.paused
        session.add_torrent(params)
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    begun = time.monotonic()
    while not ended:
        session.wait_for_alert(200)
        for alert in session.pop_alerts():
            print(f"{time.monotonic() - begun:8.2f} {alert.what()}: {alert.message()}", flush=True)


if sys.argv[1] == "make":
    make(*sys.argv[2:])
else:
    run(json.loads(sys.argv[1]))
