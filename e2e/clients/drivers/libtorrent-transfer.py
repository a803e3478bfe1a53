# A BitTorrent client made of libtorrent's own binding that knows one peer, or none, and has no other way to find any: it says
# "done" once it has all of the torrent. Usage: libtorrent-transfer.py FOLDER PORT TORRENT|MAGNET [PEER'S PORT]. Refuses: trackers.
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
        # What is hashed need not be in its file yet.
        said = True
        handle.flush_cache()
