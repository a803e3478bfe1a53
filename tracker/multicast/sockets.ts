// Creates the sidecar's sockets with system calls, for features that node:dgram lacks: binding to one
// interface, kernel receive timestamps, and batched I/O as in tracker/frontend/udp. Requires Linux 5.7 or
// newer, because older kernels need a capability for SO_BINDTODEVICE.

import { CONTROL_HEADER_WORDS } from '@skep/native/mmsghdr.ts'
import { readTimespecMs, type SystemClocks } from '@skep/native/process.ts'
import { SOCKADDR_WORDS, writeSockaddr } from '@skep/native/sockaddr.ts'
import { bindSocket, joinGroup, openUdpSocket, setOptions } from '@skep/native/sockets.ts'
import type { Endpoint } from '@skep/runtime/options/values.ts'
import { parseIpAddress } from '@skep/wire/net/ip.ts'
import { BatchSocket } from '../frontend/udp/socket/mmsg.ts'
import type { NetworkInterface } from './links.ts'

/** Requested receive buffer size for each socket. */
const RECEIVE_BUFFER_BYTES = 1 << 20
/** Maximum number of datagrams that one system call sends or receives. */
const DATAGRAMS_PER_SYSCALL = 32

/** A socket could not be opened. The message names the failed step and the errno. */
export class SocketError extends Error {}

function parseIP(host: string): Uint8Array {
  return parseIpAddress(host)!
}

/** Opens a UDP socket, or throws a `SocketError` that starts with `label`. */
function openSocket(family: 4 | 6, label: string, configure: (fd: number) => void): number {
  try {
    return openUdpSocket(family, configure)
  } catch (cause) {
    throw new SocketError(`${label}: ${(cause as Error).message}`, { cause })
  }
}

/** Writes a host and port as a sockaddr into the 8 words from `words[at]`. */
export function writeEndpoint(words: Int32Array, at: number, { host, port }: Endpoint, scope = 0): void {
  writeSockaddr(words, at, parseIP(host), port, scope)
}

/**
 * Opens a batch socket that has joined a multicast group on one interface, with timestamps and a TTL of 1.
 */
export function openMulticastBatchSocket(
  link: NetworkInterface,
  group: Endpoint,
  maxResponseBytes: number,
): BatchSocket {
  const family = group.host.includes(':') ? 6 : 4
  const fd = openSocket(family, `group ${group.host} port ${group.port} on ${link.name}`, (fd) => {
    setOptions(fd, {
      // Other processes on this machine may join the multicast group too. Each gets every datagram.
      SO_REUSEADDR: 1,
      SO_BINDTODEVICE: link.name,
      SO_TIMESTAMPNS: 1,
      SO_RCVBUF: RECEIVE_BUFFER_BYTES,
    })
    joinGroup(fd, parseIP(group.host), link.index)
    bindSocket(fd, parseIP(group.host), group.port)
  })
  const boxes = { maxBatchSize: DATAGRAMS_PER_SYSCALL, maxResponseBytes }
  return new BatchSocket(fd, family, { onReceivedDatagrams: true, onSentDatagrams: false }, boxes)
}

/** Opens a socket whose outgoing datagrams all go to the replica's proxy port. */
export function openReplicaSocket(
  replica: Endpoint,
  requestBytes: number,
  maxDatagramBytes: number,
): BatchSocket {
  const family = replica.host.includes(':') ? 6 : 4
  const fd = openSocket(family, 'socket to the replica', (fd) => {
    setOptions(fd, { SO_RCVBUF: RECEIVE_BUFFER_BYTES })
    const wildcard = family === 4 ? '0.0.0.0' : '::'
    bindSocket(fd, parseIP(replica.host === '127.0.0.1' ? replica.host : wildcard), 0)
  })
  const boxes = { maxBatchSize: DATAGRAMS_PER_SYSCALL, maxResponseBytes: requestBytes, maxDatagramBytes }
  const socket = new BatchSocket(fd, family, { onReceivedDatagrams: false, onSentDatagrams: false }, boxes)
  for (let o = 0; o < DATAGRAMS_PER_SYSCALL; o++)
    writeEndpoint(socket.outbox.recipients, o * SOCKADDR_WORDS, replica)
  return socket
}

/** Returns the milliseconds since datagram `i` arrived, by the real-time clock. */
export function datagramAgeMs({ inbox }: BatchSocket, i: number, { wallClockMs }: SystemClocks): number {
  return wallClockMs - readTimespecMs(inbox.pktinfo, i * inbox.pktinfoWords + CONTROL_HEADER_WORDS)
}
