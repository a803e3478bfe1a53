// The UDP port for proxies. A datagram that a load balancer or the multicast sidecar forwards is treated as
// if its client had sent it directly, and the response returns through the same proxy. The worker loop sees
// two virtual sockets: one for requests to this replica, and one for multicast requests, which only the
// leader may serve. Drops datagrams from untrusted addresses. Also drops multicast requests without an
// arrival time, because another member may already have responded to them.
//
// The route saved with each datagram (`routes` in tracker/frontend/udp/socket/slots.ts), in words:
//   0-11   the proxy's endpoint
//   12-15  the address that the client sent to
//   16     that port, and a flag for responding with an SPP header
//   18-19  arrival time (float64)

import { LOCAL, ProxyHeader, SPP, writeSpp } from '@skep/wire/net/proxy-header.ts'
import { type Counts, PROXIED, PROXIED_MALFORMED, PROXIED_UNTRUSTED } from '../socket/counters.ts'
import { type Networks, trustedProxiesFor } from '../socket/networks.ts'
import type { ProxiedListener } from '../socket/open.ts'
import {
  ADDRESS_WORDS,
  AF_INET6,
  Inbox,
  Outbox,
  RECEIVE_BYTES,
  ROUTE_ARRIVED,
  ROUTE_WORDS,
  saveEndpoint,
} from '../socket/slots.ts'
import type { UdpSocket } from '../socket/socket.ts'

const ROUTE_DESTINATION_OFFSET = 12
const ROUTE_PORT_OFFSET = 16
const WITH_SPP_HEADER = 0x10000
/** The third 32-bit word of an IPv4-mapped IPv6 address (bytes 00 00 ff ff), read as little-endian. */
const IPV4_MAPPED_WORD = -65536

export type ProxiedPortOptions = {
  /** The bound UDP socket that proxies send to. */
  readonly socket: UdpSocket
  readonly listener: ProxiedListener
  readonly counts: Counts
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
  /** Byte views of the outbox's addresses and routes. */
  readonly to: Uint8Array
  readonly routes: Uint8Array
  sendErrors = 0
  /** Number of datagrams in the inbox that `receive` has not returned yet. */
  count = 0
  private readonly owner: ProxiedPort

  constructor(owner: ProxiedPort, { socket, maxResponseBytes }: ProxiedPortOptions, toGroup: boolean) {
    this.owner = owner
    this.isMulticast = toGroup
    this.port = socket.port
    this.receiveBufferBytes = socket.receiveBufferBytes
    const { slots } = socket.inbox
    this.inbox = new Inbox(6, slots, undefined, { routeWords: ROUTE_WORDS })
    this.outbox = new Outbox(6, slots, maxResponseBytes, undefined, ROUTE_WORDS)
    const { to, routes } = this.outbox
    this.to = new Uint8Array(to.buffer, to.byteOffset, to.byteLength)
    this.routes = new Uint8Array(routes.buffer, routes.byteOffset, routes.byteLength)
  }

  receive(): number {
    if (this.count === 0 && !this.isMulticast) this.owner.receive()
    const n = this.count
    this.count = 0
    return n
  }

  send(): number {
    return this.owner.send(this)
  }

  drops(): number {
    return this.isMulticast ? 0 : this.owner.socket.drops()
  }

  close(): void {
    if (!this.isMulticast) this.owner.socket.close()
  }
}

export class ProxiedPort {
  readonly socket: UdpSocket
  /**
   * The virtual socket for unicast requests. Receiving on it also fills the multicast socket, so it must be
   * polled first.
   */
  readonly direct: UdpSocket
  readonly group: UdpSocket
  private readonly virtualSockets: readonly [VirtualSocket, VirtualSocket]
  private readonly options: ProxiedPortOptions
  private readonly proxies: Networks
  private readonly header = new ProxyHeader()

  constructor(options: ProxiedPortOptions) {
    this.options = options
    this.proxies = trustedProxiesFor(options.listener.host, options.listener.trusted)
    this.socket = options.socket
    this.virtualSockets = [new VirtualSocket(this, options, false), new VirtualSocket(this, options, true)]
    this.direct = this.virtualSockets[0]
    this.group = this.virtualSockets[1]
  }

  /**
   * Reads from the real socket and sorts the datagrams into the unicast and multicast inboxes, whose previous
   * content must have been consumed.
   */
  receive(): void {
    // The multicast inbox still has unprocessed datagrams, so there may be no space for more.
    if (this.virtualSockets[1].count > 0) return
    const n = this.socket.receive()
    if (n === 0) return
    const now = this.options.now()
    for (let i = 0; i < n; i++) this.dispatch(i, now)
  }

  private dispatch(i: number, now: number): void {
    const { counts } = this.options
    const { header, proxies } = this
    const { inbox } = this.socket
    const f = i * ADDRESS_WORDS
    const v4 = inbox.family === 4
    const p0 = v4 ? 0 : inbox.from[f + 2]!
    const p1 = v4 ? 0 : inbox.from[f + 3]!
    const p2 = v4 ? IPV4_MAPPED_WORD : inbox.from[f + 4]!
    const p3 = v4 ? inbox.from[f + 1]! : inbox.from[f + 5]!
    if (!proxies.has(p0, p1, p2, p3)) {
      counts[PROXIED_UNTRUSTED]!++
      return
    }
    const from = i * inbox.strideWords * 4
    const length = inbox.lengths[i * 16 + 14]!
    const head = header.read(inbox.bytes, from, length)
    const { isToMulticast } = header
    if (head === 0 || (isToMulticast && header.arrivedMs < 0)) {
      counts[PROXIED_MALFORMED]!++
      return
    }
    counts[PROXIED]!++
    const virtualSocket = this.virtualSockets[isToMulticast ? 1 : 0]
    const j = virtualSocket.count++
    const to = virtualSocket.inbox
    const t = j * ADDRESS_WORDS
    const local = header.kind === LOCAL
    const { words, clientPort, destinationPort } = header
    // Store the family and the network-order port as in a sockaddr.
    to.from[t] = local
      ? (inbox.from[f]! & 0xffff0000) | AF_INET6
      : AF_INET6 | ((clientPort >>> 8) << 16) | ((clientPort & 0xff) << 24)
    to.from[t + 2] = local ? p0 : words[0]!
    to.from[t + 3] = local ? p1 : words[1]!
    to.from[t + 4] = local ? p2 : words[2]!
    to.from[t + 5] = local ? p3 : words[3]!
    const route = j * ROUTE_WORDS
    saveEndpoint(inbox, i, to.routes, route)
    for (let w = 0; w < 4; w++) to.routes[route + ROUTE_DESTINATION_OFFSET + w] = words[4 + w]!
    const withHeader = !local && (header.kind === SPP || header.arrivedMs >= 0)
    to.routes[route + ROUTE_PORT_OFFSET] = destinationPort | (withHeader ? WITH_SPP_HEADER : 0)
    const hasArrivalTime = header.arrivedMs >= 0 && header.arrivedMs < now
    to.routeTimes[(route + ROUTE_ARRIVED) >> 1] = hasArrivalTime ? header.arrivedMs : now
    copyBytes(
      inbox.bytes,
      from + head,
      to.bytes,
      j * to.strideWords * 4,
      Math.min(length - head, RECEIVE_BYTES),
    )
    to.lengths[j * 16 + 14] = Math.min(length - head, RECEIVE_BYTES)
  }

  /**
   * Sends a virtual socket's responses, with headers where needed, to the proxies that forwarded the
   * requests.
   */
  send(virtualSocket: VirtualSocket): number {
    const { socket } = this
    const { outbox, to, routes } = virtualSocket
    const errors = socket.sendErrors
    const n = outbox.count
    outbox.count = 0
    let sent = 0
    for (let o = 0; o < n; o++) {
      if (socket.outbox.count === socket.outbox.slots) sent += socket.send()
      const out = socket.outbox
      const at = out.count * out.strideWords * 4
      const route = o * ROUTE_WORDS
      const portWord = outbox.routes[route + ROUTE_PORT_OFFSET]!
      const a = o * ADDRESS_WORDS * 4
      const head =
        (portWord & WITH_SPP_HEADER) === 0
          ? 0
          : writeSpp(
              out.bytes,
              at,
              to,
              a + 8,
              (to[a + 2]! << 8) | to[a + 3]!,
              routes,
              (route + ROUTE_DESTINATION_OFFSET) * 4,
              portWord & 0xffff,
            )
      const length = outbox.lengths[o * 4 + 2]!
      copyBytes(outbox.bytes, o * outbox.strideWords * 4, out.bytes, at + head, length)
      out.replyTo(outbox.routes, route, head + length)
    }
    sent += socket.send()
    virtualSocket.sendErrors += socket.sendErrors - errors
    return sent
  }
}

/**
 * True if the client of datagram `i` sent it to this address (four words) and port. The inbox must have
 * routes.
 */
export function wasSentTo(inbox: Inbox, i: number, address: Int32Array, port: number): boolean {
  const route = i * ROUTE_WORDS
  if ((inbox.routes[route + ROUTE_PORT_OFFSET]! & 0xffff) !== port) return false
  for (let w = 0; w < 4; w++)
    if (inbox.routes[route + ROUTE_DESTINATION_OFFSET + w] !== address[w]) return false
  return true
}

/** Copies byte by byte, because a subarray would allocate an object per datagram. */
function copyBytes(source: Uint8Array, from: number, target: Uint8Array, to: number, length: number): void {
  for (let i = 0; i < length; i++) target[to + i] = source[from + i]!
}
