#!/usr/bin/env bash
# anacrolix/torrent v1.59.1 (Go): never announces `completed`, neither when its download ends nor later.
#
# Expected: a client sends the event "completed" when its download completes (BEP 3). Trackers count downloads by this event.
# Seen (2026-12-23): the client sends `started`, completes the download and seeds, but does not announce again until the interval
# has passed. Its download is never counted, and the tracker lists it as a leecher for another half hour.
set -euo pipefail
for program in go python3; do command -v $program >/dev/null || { echo "cannot run: $program is not installed"; exit 77; }; done
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
# This check does not need the C implementation of uTP.
GOBIN=$dir CGO_ENABLED=0 go install github.com/anacrolix/torrent/cmd/torrent@v1.59.1 >built 2>&1 ||
  { echo "cannot run: the module does not build: $(tail -1 built)"; exit 77; }
python3 - "$dir/torrent" <<'PY'
import hashlib, http.server, os, signal, socket, subprocess, sys, threading, time, urllib.parse

events = []
class Tracker(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        said = urllib.parse.parse_qs(urllib.parse.urlsplit(self.path).query, encoding='latin-1')
        events.append((said['port'][0], said.get('event', [''])[0], said['left'][0]))
        body = b'd8:intervali1800e5:peers0:e'
        self.send_response(200)
        self.send_header('content-length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *_): pass
tracker = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Tracker)
threading.Thread(target=tracker.serve_forever, daemon=True).start()

def free():
    with socket.socket() as s:
        s.bind(('127.0.0.1', 0))
        return s.getsockname()[1]

# A torrent with one piece. One process seeds it and another downloads it.
data, url = b'x' * 16384, 'http://127.0.0.1:%d/announce' % tracker.server_port
info = b'd6:lengthi%de4:name4:file12:piece lengthi16384e6:pieces20:%se' % (len(data), hashlib.sha1(data).digest())
open('t.torrent', 'wb').write(b'd8:announce%d:%s4:info%se' % (len(url), url.encode(), info))
os.mkdir('has')
os.mkdir('wants')
open('has/file', 'wb').write(data)
def start(folder, port, *more):
    quiet = ['--no-dht', '--no-pex', '--no-utp-peers', '--no-ipv6', '--no-webtorrent', '--no-port-forward', '--no-progress']
    return subprocess.Popen([sys.argv[1], 'download', '--addr=127.0.0.1:%d' % port, '--seed', *quiet, *more, '../t.torrent'],
        cwd=folder, stdout=open(folder + '.log', 'w'), stderr=subprocess.STDOUT)
def wait(what, seconds=60):
    end = time.time() + seconds
    while not what():
        if time.time() > end:
            print('cannot run: the download did not complete')
            sys.exit(77)
        time.sleep(0.1)
ended = lambda folder: 'downloaded ALL' in open(folder + '.log').read()
ports = free(), free()
clients = [start('has', ports[0])]
try:
    wait(lambda: ended('has'))
    clients.append(start('wants', ports[1], '--test-peer=127.0.0.1:%d' % ports[0]))
    wait(lambda: ended('wants') and any(port == str(ports[1]) for port, _, _ in events))
    time.sleep(10)
finally:
    for client in clients: client.send_signal(signal.SIGINT)
    for client in clients: client.wait(20)
heard = [(event, left) for port, event, left in events if port == str(ports[1])]
print('announces of the leecher (event, left): %s' % heard)
if any(event == 'completed' for event, _ in heard) or not any(event == 'started' for event, _ in heard):
    print('changed: completed is announced')
    sys.exit(1)
PY
