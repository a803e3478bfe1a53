# Prints the IP packets that leave through an interface, as `PROTOCOL SOURCE_PORT DESTINATION DESTINATION_PORT`.
# Each line is printed once. The kernel's own ICMPv6 messages, such as neighbor discovery, are left out.
# Usage: sent-packets.py INTERFACE
import socket
import struct
import sys

ALL, IPV4, IPV6 = 3, 0x0800, 0x86DD
HOP_BY_HOP = 0
NAMES = {socket.IPPROTO_TCP: "tcp", socket.IPPROTO_UDP: "udp"}

card = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ALL))
card.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 20)
card.bind((sys.argv[1], 0))
print("ready", flush=True)
seen = set()
while True:
    ip, (_, kind, direction, *_) = card.recvfrom(128)
    if direction != socket.PACKET_OUTGOING or kind not in (IPV4, IPV6):
        continue
    if kind == IPV4:
        protocol, to, payload = ip[9], socket.inet_ntop(socket.AF_INET, ip[16:20]), ip[(ip[0] & 15) * 4 :]
    else:
        protocol, to, payload = ip[6], socket.inet_ntop(socket.AF_INET6, ip[24:40]), ip[40:]
        if socket.IPPROTO_ICMPV6 == (payload[0] if protocol == HOP_BY_HOP else protocol):
            continue
    source_port, port = struct.unpack("!HH", payload[:4]) if protocol in NAMES else (0, 0)
    line = f"{NAMES.get(protocol, protocol)} {source_port} {to} {port}"
    if line not in seen:
        seen.add(line)
        print(line, flush=True)
