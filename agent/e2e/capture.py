# Captures packets on an interface and counts those that mention a torrent: DHT (BEP 5), LSD (BEP 14), and
# connections that offer or use PEX (BEP 11). Encrypted connections are not decoded.
# Usage: capture.py INTERFACE HEX_INFO_HASH...   On SIGTERM, prints the counts per info-hash as one JSON line.
import json
import re
import signal
import socket
import struct
import sys

ALL = 3
hashes = {bytes.fromhex(text): {"dht": 0, "lsd": 0, "pex": 0, "connections": 0} for text in sys.argv[2:]}
flows = {}
# An extended handshake that enables PEX, or a PEX message. The message ID 0 disables an extension (BEP 10).
PEX = re.compile(rb"6:ut_pexi(?!0e)|5:added\d+:")


def udp(payload):
    for info_hash, seen in hashes.items():
        if payload.startswith(b"BT-SEARCH"):
            seen["lsd"] += info_hash.hex().encode() in payload.lower()
        # DHT messages are bencoded dictionaries, while UDP tracker packets start with a number.
        elif payload.startswith(b"d"):
            seen["dht"] += info_hash in payload


def tcp(flow, payload):
    if payload.startswith(b"\x13BitTorrent protocol"):
        flows[flow] = payload[28:48]
    seen = hashes.get(flows.get(flow))
    if seen is not None:
        seen["connections"] += payload.startswith(b"\x13BitTorrent protocol")
        seen["pex"] += PEX.search(payload) is not None


def packet(frame):
    if frame[12:14] != b"\x08\x00":
        return
    ip = frame[14:]
    header = (ip[0] & 15) * 4
    ip = ip[: struct.unpack("!H", ip[2:4])[0]]
    if ip[9] == socket.IPPROTO_UDP:
        udp(ip[header + 8 :])
    if ip[9] == socket.IPPROTO_TCP:
        offset = header + (ip[header + 12] >> 4) * 4
        if len(ip) > offset:
            tcp(ip[12:20] + ip[header : header + 4], ip[offset:])


def end(*_):
    print(json.dumps({info_hash.hex(): seen for info_hash, seen in hashes.items()}), flush=True)
    sys.exit(0)


signal.signal(signal.SIGTERM, end)
card = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL))
card.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 20)
card.bind((sys.argv[1], 0))
print("ready", flush=True)
while True:
    packet(card.recv(65536))
