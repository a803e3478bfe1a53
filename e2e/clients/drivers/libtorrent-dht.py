# A libtorrent client that finds peers only through the DHT. Prints `nodes N` once it knows a node, and `finished` when done.
# Usage: libtorrent-dht.py FOLDER ADDRESS:PORT BOOTSTRAP TORRENT...
# BOOTSTRAP is ADDRESS:PORT or -. TORRENT is a file or a magnet link.
import sys
import time

import libtorrent as lt
from libtorrent_session import add, open_session, until_told_to_end

folder, listen, bootstrap = sys.argv[1:4]
session = open_session(
    listen,
    lt.alert.category_t.dht_notification,
    enable_dht=True,
    dht_bootstrap_nodes="" if bootstrap == "-" else bootstrap,
    dht_restrict_routing_ips=False,
    dht_restrict_search_ips=False,
)
handles = [add(session, torrent, folder) for torrent in sys.argv[4:]]
nodes = 0
announced = 0
for _ in until_told_to_end():
    session.wait_for_alert(1000)
    for alert in session.pop_alerts():
        if isinstance(alert, lt.torrent_finished_alert):
            print("finished", flush=True)
        print(f"{alert.what()}: {alert.message()}", flush=True)
    known = session.status().dht_nodes
    if known > nodes:
        print(f"nodes {known}", flush=True)
        nodes = known
    # By default, libtorrent announces a torrent only every 15 minutes. Each forced announce raises alerts that end the wait
    # above. Without this pause, the loop would exceed the agent's per-address rate limit, which all test nodes share.
    if nodes > 0 and time.monotonic() > announced + 1:
        announced = time.monotonic()
        for handle in handles:
            if handle.status().num_peers == 0:
                handle.force_dht_announce()
