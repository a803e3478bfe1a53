#!/usr/bin/env bash
# libtorrent 2.1.1 (PyPI): if it and a peer dial each other at once and listen on the same port, it keeps one of the two
# connections at random.
#
# Expected: a rule that both sides can apply, so that they keep the same connection.
# Seen (2026-12-29): with different ports, it always keeps the connection that the side with the lower port dialed. With
# equal ports, such as the default 6881 on both hosts, its choice changes from one attempt to the next. It decides before
# its own dial has a response. After a hole punch (BEP 55), it can therefore keep a dial that a router has dropped.
set -euo pipefail
# PyPI has no build of libtorrent for a newer Python.
for python in python3.{13,12,11} ''; do "$python" -m pip --version &>/dev/null && break; done
[[ $python ]] || { echo "cannot run: no Python 3.11 to 3.13 with pip"; exit 77; }
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
$python -m pip install --quiet --disable-pip-version-check --no-deps --only-binary :all: --target packages libtorrent==2.1.1 ||
  { echo "cannot run: pip install failed"; exit 77; }
cat >look.py <<'PY'
import os
import select
import socket
import sys
from collections import Counter

import libtorrent as lt

ATTEMPTS = 20
off = ["enable_dht", "enable_lsd", "enable_upnp", "enable_natpmp", "enable_outgoing_utp"]
session = lt.session({"listen_interfaces": "127.0.0.1:0", "out_enc_policy": 2, **dict.fromkeys(off, False)})


def kept_connection(listener):
    info_hash = os.urandom(20)
    params = lt.parse_magnet_uri(f"magnet:?xt=urn:btih:{info_hash.hex()}")
    params.save_path = "."
    params.flags &= ~(lt.torrent_flags.auto_managed | lt.torrent_flags.paused)
    torrent = session.add_torrent(params)
    torrent.connect_peer(listener.getsockname())
    own, _ = listener.accept()
    handshake = own.recv(68, socket.MSG_WAITALL)
    peers = socket.create_connection(("127.0.0.1", session.listen_port()), 20, ("127.0.0.2", 0))
    peers.sendall(handshake[:20] + bytes(8) + info_hash + b"-XX0001-" + os.urandom(12))
    with own, peers:
        while True:
            closed = select.select([own, peers], [], [], 20)[0][0]
            if not closed.recv(4096):
                session.remove_torrent(torrent)
                return "the peer's dial" if closed is own else "its own dial"


seen = {}
for name, difference in [("lower", -1), ("higher", 1), ("equal", 0)]:
    with socket.create_server(("127.0.0.2", session.listen_port() + difference)) as listener:
        listener.settimeout(20)
        seen[name] = Counter(kept_connection(listener) for _ in range(ATTEMPTS))
    print(f"the peer's port is {name}; libtorrent keeps:", dict(seen[name]))
as_described = [*seen["lower"], *seen["higher"]] == ["the peer's dial", "its own dial"] and len(seen["equal"]) == 2
if not as_described:
    print("changed: the behavior is not as described")
sys.exit(0 if as_described else 1)
PY
PYTHONPATH=packages $python look.py
