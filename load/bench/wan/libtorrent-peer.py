# libtorrent with default settings and one torrent, but without the DHT and local discovery.
# Usage: libtorrent-peer.py FOLDER both|tcp|utp on|off   These select the transports and port mapping.
# Each input line is the path of a torrent to add, or empty. The response is one line of JSON with the status.
import json
import os
import sys
import time

import libtorrent as lt

folder = sys.argv[1]
utp, tcp, port_mapping = sys.argv[2] != "tcp", sys.argv[2] != "utp", sys.argv[3] == "on"
session = lt.session(
    {
        "listen_interfaces": "0.0.0.0:6881",
        "enable_dht": False,
        "enable_lsd": False,
        "enable_upnp": port_mapping,
        "enable_natpmp": port_mapping,
        "enable_outgoing_utp": utp,
        "enable_incoming_utp": utp,
        "enable_outgoing_tcp": tcp,
        "enable_incoming_tcp": tcp,
    }
)
handle = None
for line in sys.stdin:
    if line.strip():
        params = lt.load_torrent_file(line.strip())
        params.save_path = folder
        params.flags &= ~(lt.torrent_flags.auto_managed | lt.torrent_flags.paused)
        handle = session.add_torrent(params)
    status = handle.status(0) if handle else lt.torrent_status()
    response = {
        "isComplete": status.is_seeding,
        "downloadedBytes": status.total_payload_download,
        "uploadedBytes": status.total_payload_upload,
        "wastedBytes": status.total_redundant_bytes,
        "cpuSeconds": time.process_time(),
    }
    print(json.dumps(response), flush=True)
# Skip the session's shutdown, which waits for the tracker.
os._exit(0)
