# A libtorrent session with many torrents, which resumes and then pauses all of them at once.
# Usage: seedbox.py TRACKER_URL TORRENT_COUNT FOLDER. Once the tracker has responded to every torrent, a second
# session downloads every 100th. It then prints "uploaded BYTES" and "started". SIGUSR1 pauses the session.
import hashlib
import os
import signal
import sys
import time
import urllib.parse

import libtorrent as lt
from libtorrent_session import add, open_session, until_told_to_end

url, count, folder = sys.argv[1], int(sys.argv[2]), sys.argv[3]
session = open_session(
    "127.0.0.1:0",
    lt.alert.category_t.tracker_notification,
    alert_queue_size=20 * count,
    recv_socket_buffer_size=4 << 20,
    ssrf_mitigation=False,
    unchoke_slots_limit=-1,
)
session.pause()
seeds = []
for n in range(count):
    if n % 100 == 0:
        data = os.urandom(1000 + n)
        info = {"name": str(n), "length": len(data), "piece length": 1 << 20, "pieces": hashlib.sha1(data).digest()}
        with open(f"{folder}/{n}", "wb") as file:
            file.write(data)
        for suffix, more in (("seed", {"announce": url}), ("leech", {})):
            with open(f"{folder}/{n}.{suffix}", "wb") as file:
                file.write(lt.bencode({"info": info, **more}))
        seeds.append((n, add(session, f"{folder}/{n}.seed", folder)))
        continue
    info_hash = hashlib.sha1(b"%d" % n).hexdigest()
    add(session, f"magnet:?xt=urn:btih:{info_hash}&tr={urllib.parse.quote(url, safe='')}", folder)
signal.signal(signal.SIGUSR1, lambda *_: session.pause())
session.resume()


def upload_seeds():
    """Uploads each torrent with data to a session that knows no tracker. Returns libtorrent's count of the bytes."""
    leecher = open_session("127.0.0.1:0", 0, connection_speed=200, connections_limit=1000)
    downloads = [add(leecher, f"{folder}/{n}.leech", f"{folder}/downloads") for n, _ in seeds]
    while unfinished := [handle for handle in downloads if not handle.status().is_seeding]:
        for handle in unfinished:
            handle.connect_peer(("127.0.0.1", session.listen_port()))
        time.sleep(1)
    # The counters are final once the connections have closed. They can be below the bytes that were sent.
    while any(handle.status().num_connections > 0 for _, handle in seeds):
        time.sleep(0.1)
    return sum(handle.status().total_payload_upload for _, handle in seeds)


answered = set()
for _ in until_told_to_end():
    time.sleep(0.1)
    before = len(answered)
    for alert in session.pop_alerts():
        if isinstance(alert, lt.tracker_reply_alert):
            answered.add(str(alert.handle.info_hash()))
    if before < count == len(answered):
        print("uploaded", upload_seeds(), flush=True)
        print("started", flush=True)
