# A libtorrent session with many torrents, which resumes and then pauses all of them at once.
# Usage: seedbox.py TRACKER_URL TORRENT_COUNT FOLDER. Prints "started" once the tracker has responded to every
# torrent. SIGUSR1 then pauses the session.
import hashlib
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
)
session.pause()
for n in range(count):
    info_hash = hashlib.sha1(b"%d" % n).hexdigest()
    add(session, f"magnet:?xt=urn:btih:{info_hash}&tr={urllib.parse.quote(url, safe='')}", folder)
signal.signal(signal.SIGUSR1, lambda *_: session.pause())
session.resume()

answered = set()
for _ in until_told_to_end():
    time.sleep(0.1)
    before = len(answered)
    for alert in session.pop_alerts():
        if isinstance(alert, lt.tracker_reply_alert):
            answered.add(str(alert.handle.info_hash()))
    if before < count == len(answered):
        print("started", flush=True)
