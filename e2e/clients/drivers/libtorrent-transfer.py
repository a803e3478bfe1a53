# A libtorrent client without trackers or peer discovery. It connects to at most one given peer, and prints "done" when
# the torrent is complete. Usage: libtorrent-transfer.py FOLDER PORT TORRENT|MAGNET [PEER_PORT]
import sys

import libtorrent as lt
from libtorrent_session import add, open_session, until_told_to_end

folder, port, torrent = sys.argv[1:4]
kinds = lt.alert.category_t
session = open_session(
    f"127.0.0.1:{port}",
    kinds.peer_notification | kinds.connect_notification | kinds.storage_notification,
    enable_outgoing_utp=False,
    enable_incoming_utp=False,
)
handle = add(session, torrent, folder)
said = False
for _ in until_told_to_end():
    if len(sys.argv) > 4 and not said and handle.status().num_peers == 0:
        handle.connect_peer(("127.0.0.1", int(sys.argv[4])))
    session.wait_for_alert(200)
    for alert in session.pop_alerts():
        print(f"{alert.what()}: {alert.message()}", file=sys.stderr, flush=True)
        if isinstance(alert, lt.cache_flushed_alert):
            print("done", flush=True)
    if not said and handle.status().is_seeding:
        # A verified piece may not have been written to its file yet.
        said = True
        handle.flush_cache()
