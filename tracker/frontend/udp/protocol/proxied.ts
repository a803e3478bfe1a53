// The UDP port for proxies. A datagram that a load balancer or the multicast sidecar forwards is treated as
// if its client had sent it directly, and the response returns through the same proxy. The worker loop sees
// two virtual sockets: one for requests to this replica, and one for multicast requests, which only the
// leader may serve. Drops datagrams from untrusted addresses. Also drops multicast requests without an
// arrival time, because another member may already have responded to them.
//
// The route saved with each datagram (`proxyRoutes` in tracker/frontend/udp/socket/slots.ts), in words:
//   0-11   the proxy's endpoint
//   12-15  the address that the client sent to
//   16     that port, and a flag for responding with an SPP header
//   18-19  arrival time (float64)

import { AF_INET6, portOf, SOCKADDR, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { parseNetworks } from '@skep/wire/net/network.ts'
import { IPV4_MAPPED_MARKER_WORD, NetworkSet } from '@skep/wire/net/network-set.ts'
import { LOCAL, ProxyHeader, SPP, writeSpp } from '@skep/wire/net/proxy-header.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { TrustedProxies } from '../../../threads/trusted-proxies.ts'
import {
  FROM_UNTRUSTED_PROXY,
  MALFORMED_PROXY_HEADERS,
  PROXIED_DATAGRAMS,
  type UdpCounterArray,
} from '../socket/counters.ts'
import type { ProxyPortOptions } from '../socket/open.ts'
import {
  ARRIVAL_TIME_WORD_OFFSET,
  Inbox,
  MAX_DATAGRAM_BYTES,
  Outbox,
  PROXY_ROUTE_WORDS,
  saveReplyAddress,
} from '../socket/slots.ts'
import type { UdpSocket } from '../socket/socket.ts'

const { ipv4Address: IPV4_ADDRESS, ipv6Address: IPV6_ADDRESS } = SOCKADDR

const ROUTE_DEST_IP_WORD_OFFSET = 12
const ROUTE_DEST_PORT_WORD_OFFSET = 16
const REPLY_WITH_PROXY_HEADER_FLAG = 0x10000
const LOOPBACK = new NetworkSet().load(parseNetworks(['127.0.0.0/8', '::1']))

export type ProxiedPortOptions = {
  /** The bound UDP socket that proxies send to. */
  readonly socket: UdpSocket
  readonly proxyPortOptions: ProxyPortOptions
  readonly counts: UdpCounterArray
  /** Maximum response size in bytes, excluding the proxy header. */
  readonly maxResponseBytes: number
  /** Returns monotonic time in milliseconds. */
  readonly now: () => number
}

/**
 * A view of the proxy port that has either its unicast or its multicast requests. It is always IPv6, with
 * IPv4 clients as mapped addresses.
 */
class VirtualSocket implements UdpSocket {
  readonly family = 6
  readonly port: number
  readonly receiveBufferBytes: number
  readonly isMulticast: boolean
  readonly inbox: Inbox
  readonly outbox: Outbox
  /**
   * Byte views of the outbox's client addresses and of its data on the proxy that each response returns
   * through.
   */
  readonly outboxRecipientBytes: Uint8Array
  readonly outboxRouteBytes: Uint8Array
  sendErrorCount = 0
  /** Number of datagrams in the inbox that `receive` has not returned yet. */
  unreadDatagramCount = 0
  private readonly proxiedPort: ProxiedPort

  constructor(owner: ProxiedPort, { socket, maxResponseBytes }: ProxiedPortOptions, toGroup: boolean) {
    this.proxiedPort = owner
    this.isMulticast = toGroup
    this.port = socket.port
    this.receiveBufferBytes = socket.receiveBufferBytes
    const { slotCount } = socket.inbox
    this.inbox = new Inbox(6, slotCount, undefined, { proxyRouteWords: PROXY_ROUTE_WORDS })
    this.outbox = new Outbox(6, slotCount, maxResponseBytes, undefined, PROXY_ROUTE_WORDS)
    const { recipients, proxyRoutes } = this.outbox
    this.outboxRecipientBytes = new Uint8Array(
      recipients.buffer,
      recipients.byteOffset,
      recipients.byteLength,
    )
    this.outboxRouteBytes = new Uint8Array(proxyRoutes.buffer, proxyRoutes.byteOffset, proxyRoutes.byteLength)
  }

  get hasMoreQueued(): boolean {
    return this.proxiedPort.hasMoreQueued
  }

  receive(): number {
    if (this.unreadDatagramCount === 0 && !this.isMulticast) this.proxiedPort.receive()
    const n = this.unreadDatagramCount
    this.unreadDatagramCount = 0
    return n
  }

  send(): number {
    return this.proxiedPort.send(this)
  }

  receiveDropCount(): number {
    return this.isMulticast ? 0 : this.proxiedPort.socket.receiveDropCount()
  }

  close(): void {
    if (!this.isMulticast) this.proxiedPort.socket.close()
  }
}

export class ProxiedPort {
  readonly socket: UdpSocket
  /**
   * The virtual socket for unicast requests. Receiving on it also fills the multicast socket, so it must be
   * polled first.
   */
  readonly unicastSocket: UdpSocket
  readonly multicastSocket: UdpSocket
  /** True if the last receive call may have left datagrams in the real socket. */
  hasMoreQueued = false
  private readonly virtualSockets: readonly [VirtualSocket, VirtualSocket]
  private readonly options: ProxiedPortOptions
  private readonly trustedProxies: TrustedProxies
  /** Only local processes can reach a port on loopback, so loopback addresses are trusted there. */
  private readonly isOnLoopback: boolean
  private readonly proxyHeaderParser = new ProxyHeader()

  constructor(options: ProxiedPortOptions) {
    this.options = options
    const { host, trustedProxies } = options.proxyPortOptions
    this.trustedProxies = new TrustedProxies(trustedProxies)
    this.isOnLoopback = scopeOf(host) === 'loopback'
    this.socket = options.socket
    this.virtualSockets = [new VirtualSocket(this, options, false), new VirtualSocket(this, options, true)]
    this.unicastSocket = this.virtualSockets[0]
    this.multicastSocket = this.virtualSockets[1]
  }

  /**
   * Reads from the real socket and sorts the datagrams into the unicast and multicast inboxes, whose previous
   * content must have been consumed.
   */
  receive(): void {
    // Receive nothing while the multicast inbox has unprocessed datagrams, because it may have no room for
    // more.
    if (this.virtualSockets[1].unreadDatagramCount > 0) return
    const n = this.socket.receive()
    this.hasMoreQueued = n === this.socket.inbox.slotCount || this.socket.hasMoreQueued === true
    if (n === 0) return
    const now = this.options.now()
    for (let i = 0; i < n; i++) this.routeToVirtualSocket(i, now)
  }

  private routeToVirtualSocket(i: number, now: number): void {
    const { counts } = this.options
    const { proxyHeaderParser } = this
    const { inbox } = this.socket
    const f = i * SOCKADDR_WORDS
    const v4 = inbox.family === 4
    const p0 = v4 ? 0 : inbox.senders[f + IPV6_ADDRESS]!
    const p1 = v4 ? 0 : inbox.senders[f + IPV6_ADDRESS + 1]!
    const p2 = v4 ? IPV4_MAPPED_MARKER_WORD : inbox.senders[f + IPV6_ADDRESS + 2]!
    const p3 = v4 ? inbox.senders[f + IPV4_ADDRESS]! : inbox.senders[f + IPV6_ADDRESS + 3]!
    if (
      !(this.isOnLoopback && LOOPBACK.hasIpv6(p0, p1, p2, p3)) &&
      !this.trustedProxies.current.hasIpv6(p0, p1, p2, p3)
    ) {
      counts[FROM_UNTRUSTED_PROXY]!++
      return
    }
    const from = i * inbox.strideWords * 4
    const length = inbox.lengthOf(i)
    const head = proxyHeaderParser.read(inbox.bytes, from, length)
    const { isToMulticast } = proxyHeaderParser
    if (head === 0 || (isToMulticast && proxyHeaderParser.arrivedMs < 0)) {
      counts[MALFORMED_PROXY_HEADERS]!++
      return
    }
    counts[PROXIED_DATAGRAMS]!++
    const virtualSocket = this.virtualSockets[isToMulticast ? 1 : 0]
    const j = virtualSocket.unreadDatagramCount++
    const to = virtualSocket.inbox
    const t = j * SOCKADDR_WORDS
    const local = proxyHeaderParser.kind === LOCAL
    const { words, clientPort, destinationPort } = proxyHeaderParser
    // Write the first word of the client's sockaddr: the address family, and the port in network byte order.
    to.senders[t] = local
      ? (inbox.senders[f]! & 0xffff0000) | AF_INET6
      : AF_INET6 | ((clientPort >>> 8) << 16) | ((clientPort & 0xff) << 24)
    to.senders[t + IPV6_ADDRESS] = local ? p0 : words[0]!
    to.senders[t + IPV6_ADDRESS + 1] = local ? p1 : words[1]!
    to.senders[t + IPV6_ADDRESS + 2] = local ? p2 : words[2]!
    to.senders[t + IPV6_ADDRESS + 3] = local ? p3 : words[3]!
    const route = j * PROXY_ROUTE_WORDS
    saveReplyAddress(inbox, i, to.proxyRoutes, route)
    for (let w = 0; w < 4; w++) to.proxyRoutes[route + ROUTE_DEST_IP_WORD_OFFSET + w] = words[4 + w]!
    const withHeader = !local && (proxyHeaderParser.kind === SPP || proxyHeaderParser.arrivedMs >= 0)
    to.proxyRoutes[route + ROUTE_DEST_PORT_WORD_OFFSET] =
      destinationPort | (withHeader ? REPLY_WITH_PROXY_HEADER_FLAG : 0)
    const hasArrivalTime = proxyHeaderParser.arrivedMs >= 0 && proxyHeaderParser.arrivedMs < now
    to.proxyRoutesFloat64[(route + ARRIVAL_TIME_WORD_OFFSET) >> 1] = hasArrivalTime
      ? proxyHeaderParser.arrivedMs
      : now
    copyBytes(
      inbox.bytes,
      from + head,
      to.bytes,
      j * to.strideWords * 4,
      Math.min(length - head, MAX_DATAGRAM_BYTES),
    )
    to.setLength(j, Math.min(length - head, MAX_DATAGRAM_BYTES))
  }

  /**
   * Sends a virtual socket's responses to the proxies that forwarded the requests. Adds a Simple Proxy
   * Protocol header for the proxies that expect one.
   */
  send(virtualSocket: VirtualSocket): number {
    const { socket } = this
    const { outbox, outboxRecipientBytes, outboxRouteBytes } = virtualSocket
    const errors = socket.sendErrorCount
    const n = outbox.queuedCount
    outbox.queuedCount = 0
    let sent = 0
    for (let o = 0; o < n; o++) {
      if (socket.outbox.queuedCount === socket.outbox.slotCount) sent += socket.send()
      const out = socket.outbox
      const at = out.queuedCount * out.strideWords * 4
      const route = o * PROXY_ROUTE_WORDS
      const portWord = outbox.proxyRoutes[route + ROUTE_DEST_PORT_WORD_OFFSET]!
      const a = o * SOCKADDR_WORDS * 4
      const head =
        (portWord & REPLY_WITH_PROXY_HEADER_FLAG) === 0
          ? 0
          : writeSpp(
              out.bytes,
              at,
              outboxRecipientBytes,
              a + 4 * IPV6_ADDRESS,
              portOf(outbox.recipients, o * SOCKADDR_WORDS),
              outboxRouteBytes,
              (route + ROUTE_DEST_IP_WORD_OFFSET) * 4,
              portWord & 0xffff,
            )
      const length = outbox.lengthOf(o)
      copyBytes(outbox.bytes, o * outbox.strideWords * 4, out.bytes, at + head, length)
      out.queueReplyToSavedAddress(outbox.proxyRoutes, route, head + length)
    }
    sent += socket.send()
    virtualSocket.sendErrorCount += socket.sendErrorCount - errors
    return sent
  }
}

/** Copies byte by byte, because a subarray would allocate an object per datagram. */
function copyBytes(source: Uint8Array, from: number, target: Uint8Array, to: number, length: number): void {
  for (let i = 0; i < length; i++) target[to + i] = source[from + i]!
}
