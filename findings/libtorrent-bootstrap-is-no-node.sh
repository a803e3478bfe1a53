#!/usr/bin/env bash
# libtorrent 2.1.1 (PyPI): a DHT bootstrap node is never added to the routing table.
#
# Expected: a node in dht_bootstrap_nodes that responds is added to the routing table, as in other DHT implementations.
# Seen (2026-12-28): it is never added, so in a network of two nodes the second one reports 0 DHT nodes. It still announces its
# torrents to the bootstrap node, so the count does not show whether the DHT works. add_dht_node() adds the same node at once.
set -euo pipefail
# PyPI has no build of libtorrent for a newer Python.
for python in python3.{13,12,11} ''; do "$python" -m pip --version &>/dev/null && break; done
[[ $python ]] || { echo "cannot run: no Python 3.11 to 3.13 with pip"; exit 77; }
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
$python -m pip install --quiet --disable-pip-version-check --no-deps --only-binary :all: --target packages libtorrent==2.1.1 ||
  { echo "cannot run: pip install failed"; exit 77; }
cat >look.py <<'PY'
import sys
import time

import libtorrent as lt


def node(bootstrap):
    return lt.session(
        {
            "listen_interfaces": "127.0.0.1:0",
            "enable_dht": True,
            "dht_bootstrap_nodes": bootstrap,
            "dht_restrict_routing_ips": False,
            "alert_mask": lt.alert_category.dht,
            "enable_lsd": False,
            "enable_upnp": False,
            "enable_natpmp": False,
        }
    )


def known(session, seconds=10):
    until = time.time() + seconds
    while time.time() < until and session.status().dht_nodes == 0:
        time.sleep(0.2)
    return session.status().dht_nodes


way = node("")
time.sleep(1)
place = ("127.0.0.1", way.listen_port())
by_setting = node(f"{place[0]}:{place[1]}")
seen = known(by_setting)
params = lt.parse_magnet_uri("magnet:?xt=urn:btih:" + "ab" * 20)
params.save_path = "."
params.flags &= ~(lt.torrent_flags.auto_managed | lt.torrent_flags.paused)
torrent = by_setting.add_torrent(params)
announced = False
for _ in range(10):
    torrent.force_dht_announce()
    time.sleep(1)
    announced = any(isinstance(alert, lt.dht_announce_alert) for alert in way.pop_alerts())
    if announced:
        break
seen = max(seen, by_setting.status().dht_nodes)
by_call = node("")
time.sleep(1)
by_call.add_dht_node(place)
told = known(by_call)
print("nodes known by dht_bootstrap_nodes:", seen)
print("nodes known by add_dht_node:       ", told)
print("the bootstrap node got an announce:", announced)
as_described = seen == 0 and told > 0 and announced
if not as_described:
    print("changed: the bootstrap node is now in the routing table or gets no announce, or the added node is not in the table")
sys.exit(0 if as_described else 1)
PY
PYTHONPATH=packages $python -W ignore look.py
