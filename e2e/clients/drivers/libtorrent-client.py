# A libtorrent client that finds peers only through trackers and logs their responses.
# Its HTTP control port reports the time of the next announce and can force a reannounce.
import http.server
import json
import signal
import socketserver
import sys
import threading
import time

import libtorrent as lt

folder, listen, ask = sys.argv[1:4]
settings = {
    "user_agent": "libtorrent/" + lt.__version__,
    "listen_interfaces": listen,
    "enable_dht": False,
    "enable_lsd": False,
    "enable_upnp": False,
    "enable_natpmp": False,
    "alert_mask": lt.alert.category_t.tracker_notification | lt.alert.category_t.error_notification,
}
session = lt.session(settings)
handles = {}
for torrent in sys.argv[4:]:
    if torrent.startswith("magnet:"):
        params = lt.parse_magnet_uri(torrent)
    else:
        params = lt.add_torrent_params()
        params.ti = lt.torrent_info(torrent)
    params.save_path = folder
    params.flags |= lt.torrent_flags.disable_pex
    params.flags &= ~lt.torrent_flags.auto_managed
    params.flags &= ~lt.torrent_flags.paused
    handle = session.add_torrent(params)
    handles[str(handle.info_hash())] = handle


def told(handle):
    """Returns the first tracker's status for the first local address and the v1 hash. `next` is null until the first attempt ends."""
    endpoints = handle.trackers()[0]["endpoints"]
    if not endpoints:
        return {"fails": 0, "next": None, "text": ""}
    seen = endpoints[0]["info_hashes"][0]
    tried = not seen["updating"] and (seen["fails"] > 0 or seen["start_sent"])
    left = max(0, seen["next_announce"] - time.time()) if tried else None
    return {"fails": seen["fails"], "next": left, "text": seen["message"]}


class Ask(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        _, verb, info_hash = self.path.split("/")
        if verb == "again":
            handles[info_hash].force_reannounce(0, -1, lt.reannounce_flags_t.ignore_min_interval)
        body = json.dumps(told(handles[info_hash])).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


if ask != "-":
    address, port = ask.rsplit(":", 1)
    # HTTPServer does a reverse DNS lookup of its address, which takes ten seconds without a DNS server.
    web = socketserver.TCPServer((address, int(port)), Ask)
    threading.Thread(target=web.serve_forever, daemon=True).start()

ended = []
signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
begun = time.monotonic()
while not ended:
    session.wait_for_alert(200)
    for alert in session.pop_alerts():
        print(f"{time.monotonic() - begun:8.2f} {alert.what()}: {alert.message()}", flush=True)
