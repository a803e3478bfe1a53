// Creates the sidecar's sockets with system calls, for features that node:dgram lacks: binding to one
// interface, kernel receive timestamps, and batched I/O as in tracker/frontend/udp. Requires Linux 5.7 or
// newer, because older kernels need a capability for SO_BINDTODEVICE.

import type { Endpoint } from '@skep/runtime/options/values.ts'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { BatchSocket } from '../frontend/udp/socket/mmsg.ts'
import { AF_INET, AF_INET6, SOCKADDR_WORDS } from '../frontend/udp/socket/slots.ts'
import {
  allocateFixedAddressBuffer,
  bind,
  clockGettime,
  close,
  getsockname,
  lastErrnoName,
  setsockopt,
  socket,
} from '../threads/libc.ts'
import type { NetworkInterface } from './links.ts'

const SOCK_DGRAM = 2
const SOCK_CLOEXEC = 0o2000000
const SOL_SOCKET = 1
const SO_REUSEADDR = 2
const SO_RCVBUF = 8
const SO_BINDTODEVICE = 25
const SO_TIMESTAMPNS = 35
const IPPROTO_IP = 0
const IP_TTL = 2
const IP_MULTICAST_IF = 32
const IP_MULTICAST_TTL = 33
const IP_ADD_MEMBERSHIP = 35
const IP_MULTICAST_ALL = 49
const IPPROTO_IPV6 = 41
const IPV6_UNICAST_HOPS = 16
const IPV6_MULTICAST_IF = 17
const IPV6_MULTICAST_HOPS = 18
const IPV6_JOIN_GROUP = 20
const IPV6_V6ONLY = 26
const IPV6_MULTICAST_ALL = 29

/** Requested receive buffer size for each socket. */
const RECEIVE_BUFFER_BYTES = 1 << 20
/** Maximum number of datagrams that one system call sends or receives. */
const DATAGRAMS_PER_SYSCALL = 32

const { words: syscallScratchWords, address: scratchAddress } = allocateFixedAddressBuffer()
const syscallScratchBytes = new Uint8Array(syscallScratchWords.buffer)

/** A socket could not be opened. The message names the failed step and the errno. */
export class SocketError extends Error {}

class SocketBuilder {
  readonly fd: number
  readonly labelForErrors: string

  constructor(family: 4 | 6, description: string) {
    this.labelForErrors = description
    this.fd = socket(family === 4 ? AF_INET : AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0) as number
    if (this.fd < 0) this.closeAndThrow('socket')
  }

  /** Sets a socket option whose value is one or more 32-bit words. */
  setOption(level: number, option: number, name: string, ...words: readonly number[]): void {
    syscallScratchWords.set(words)
    if (setsockopt(this.fd, level, option, scratchAddress, words.length * 4) !== 0) this.closeAndThrow(name)
  }

  setTextOption(level: number, option: number, name: string, text: string): void {
    const bytes = new TextEncoder().encode(text)
    syscallScratchBytes.set(bytes)
    if (setsockopt(this.fd, level, option, scratchAddress, bytes.length) !== 0) this.closeAndThrow(name)
  }

  /** Binds the socket and returns its port. */
  bind(family: 4 | 6, { host, port }: Endpoint): number {
    syscallScratchWords.fill(0, 0, SOCKADDR_WORDS)
    writeSockaddr(syscallScratchWords, 0, { host, port })
    if (bind(this.fd, scratchAddress, family === 4 ? 16 : 28) !== 0)
      this.closeAndThrow(`bind to ${host} port ${port}`)
    syscallScratchWords[16] = 28
    getsockname(this.fd, scratchAddress, scratchAddress + 64)
    return (syscallScratchBytes[2]! << 8) | syscallScratchBytes[3]!
  }

  closeAndThrow(step: string): never {
    const error = new SocketError(`${this.labelForErrors}: ${step} failed with ${lastErrnoName()}`)
    if (this.fd >= 0) close(this.fd)
    throw error
  }
}

/** Writes a host and port as a sockaddr into the 8 words from `words[at]` (see udp/socket/slots.ts). */
export function writeSockaddr(words: Int32Array, at: number, { host, port }: Endpoint, scope = 0): void {
  const raw4 = parseIPv4(host)
  const bytes = new Uint8Array(words.buffer, words.byteOffset + at * 4, SOCKADDR_WORDS * 4)
  words[at] = raw4 === null ? AF_INET6 : AF_INET
  bytes[2] = port >>> 8
  bytes[3] = port & 0xff
  bytes.set(raw4 ?? parseIPv6(host)!, raw4 === null ? 8 : 4)
  if (raw4 === null) words[at + 6] = scope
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
  const builder = new SocketBuilder(family, `group ${group.host} on ${link.name}`)
  // Other processes on this machine may join the multicast group too. Each gets every datagram.
  builder.setOption(SOL_SOCKET, SO_REUSEADDR, 'SO_REUSEADDR', 1)
  builder.setTextOption(SOL_SOCKET, SO_BINDTODEVICE, 'SO_BINDTODEVICE', link.name)
  builder.setOption(SOL_SOCKET, SO_TIMESTAMPNS, 'SO_TIMESTAMPNS', 1)
  builder.setOption(SOL_SOCKET, SO_RCVBUF, 'SO_RCVBUF', RECEIVE_BUFFER_BYTES)
  if (family === 4) {
    // The IPv4 options take a struct ip_mreqn: group address, local address and interface index.
    const address = new Int32Array(parseIPv4(group.host)!.buffer)[0]!
    builder.setOption(IPPROTO_IP, IP_MULTICAST_ALL, 'IP_MULTICAST_ALL', 0)
    builder.setOption(IPPROTO_IP, IP_TTL, 'IP_TTL', 1)
    builder.setOption(IPPROTO_IP, IP_MULTICAST_TTL, 'IP_MULTICAST_TTL', 1)
    builder.setOption(IPPROTO_IP, IP_MULTICAST_IF, 'IP_MULTICAST_IF', 0, 0, link.index)
    builder.setOption(IPPROTO_IP, IP_ADD_MEMBERSHIP, 'IP_ADD_MEMBERSHIP', address, 0, link.index)
  } else {
    // IPV6_JOIN_GROUP takes a struct ipv6_mreq: group address and interface index.
    const address = new Int32Array(parseIPv6(group.host)!.buffer)
    builder.setOption(IPPROTO_IPV6, IPV6_V6ONLY, 'IPV6_V6ONLY', 1)
    builder.setOption(IPPROTO_IPV6, IPV6_MULTICAST_ALL, 'IPV6_MULTICAST_ALL', 0)
    builder.setOption(IPPROTO_IPV6, IPV6_UNICAST_HOPS, 'IPV6_UNICAST_HOPS', 1)
    builder.setOption(IPPROTO_IPV6, IPV6_MULTICAST_HOPS, 'IPV6_MULTICAST_HOPS', 1)
    builder.setOption(IPPROTO_IPV6, IPV6_MULTICAST_IF, 'IPV6_MULTICAST_IF', link.index)
    builder.setOption(IPPROTO_IPV6, IPV6_JOIN_GROUP, 'IPV6_JOIN_GROUP', ...address, link.index)
  }
  builder.bind(family, group)
  const boxes = { maxBatchSize: DATAGRAMS_PER_SYSCALL, maxResponseBytes }
  return new BatchSocket(
    builder.fd,
    family,
    group.port,
    { onReceivedDatagrams: true, onSentDatagrams: false },
    boxes,
  )
}

/** Opens a socket whose outgoing datagrams all go to the replica's proxy port. */
export function openReplicaSocket(
  replica: Endpoint,
  requestBytes: number,
  maxDatagramBytes: number,
): BatchSocket {
  const family = replica.host.includes(':') ? 6 : 4
  const builder = new SocketBuilder(family, 'socket to the replica')
  builder.setOption(SOL_SOCKET, SO_RCVBUF, 'SO_RCVBUF', RECEIVE_BUFFER_BYTES)
  const port = builder.bind(family, { host: family === 4 ? '0.0.0.0' : '::', port: 0 })
  const boxes = { maxBatchSize: DATAGRAMS_PER_SYSCALL, maxResponseBytes: requestBytes, maxDatagramBytes }
  const socket = new BatchSocket(
    builder.fd,
    family,
    port,
    { onReceivedDatagrams: false, onSentDatagrams: false },
    boxes,
  )
  for (let o = 0; o < DATAGRAMS_PER_SYSCALL; o++)
    writeSockaddr(socket.outbox.recipients, o * SOCKADDR_WORDS, replica)
  return socket
}

/** Scratch memory for one struct timespec (four 32-bit words) per clock. */
const timespecScratchMemory = allocateFixedAddressBuffer()
const CLOCK_REALTIME = 0
const CLOCK_MONOTONIC = 1

/**
 * Reads the real-time and monotonic clocks in milliseconds. Receive timestamps use the former, and the
 * replica uses the latter.
 */
export class SystemClocks {
  wallClockMs = 0
  monotonicMs = 0

  readClocks(): void {
    const { words, address } = timespecScratchMemory
    clockGettime(CLOCK_REALTIME, address)
    clockGettime(CLOCK_MONOTONIC, address + 16)
    this.wallClockMs = readTimespecSeconds(words, 0) * 1000 + words[2]! / 1e6
    this.monotonicMs = readTimespecSeconds(words, 4) * 1000 + words[6]! / 1e6
  }
}

/** Reads the 64-bit seconds field of a struct timespec. Its upper half is nonzero from 2106 on. */
const readTimespecSeconds = (words: Int32Array, at: number): number =>
  (words[at]! >>> 0) + words[at + 1]! * 2 ** 32

/** Returns the milliseconds since datagram `i` arrived, by the real-time clock. */
export function datagramAgeMs({ inbox }: BatchSocket, i: number, { wallClockMs }: SystemClocks): number {
  const at = i * inbox.pktinfoWords + 4
  return wallClockMs - (readTimespecSeconds(inbox.pktinfo, at) * 1000 + inbox.pktinfo[at + 2]! / 1e6)
}
