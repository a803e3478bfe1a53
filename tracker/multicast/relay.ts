// Relays one link's multicast requests to the local replica, and sends its responses to the clients by
// unicast. The replica decides whether to respond, so that at most one replica does. Datagrams from off-link
// senders are dropped. The request path does not allocate.

import type { Endpoint } from '@skep/cli/options/values.ts'
import { isMapped, mappedAddress } from '@skep/wire/net/proxy-header.ts'
import {
  DISCOVERY_QUERY,
  DISCOVERY_QUERY_BYTES,
  datagramKindOf,
  HEADER_BYTES,
  NEIGHBOR_MESSAGE,
} from '@skep/wire/tracker/discovery.ts'
import { CONNECT, CONNECT_BYTES, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { looksLikeRequest } from '../frontend/udp/protocol/request-queue.ts'
import type { BatchSocket } from '../frontend/udp/socket/mmsg.ts'
import { Networks } from '../frontend/udp/socket/networks.ts'
import { ADDRESS_WORDS, AF_INET, AF_INET6 } from '../frontend/udp/socket/slots.ts'
import type { Counts } from './common/counters.ts'
import type { Link } from './common/links.ts'
import type { Presence } from './common/presence.ts'
import { QueryRateLimiter } from './common/rate-limit.ts'
import { MAX_RESPONSE_BYTES, ReplicaUpstream } from './common/replica-connection.ts'
import { ageMs, type Clocks, openGroupSocket, putEndpoint, SocketError } from './common/sockets.ts'

/** Destination port that marks a connect request sent on behalf of a discovery query. */
const DISCOVERY_MARKER_PORT = 0
/** The third 32-bit word of an IPv4-mapped IPv6 address. */
const IPV4_MAPPED_WORD = -65536
/** Maximum number of datagram batches that one `processPending` call reads from each socket. */
const MAX_BATCHES_PER_SOCKET = 8

export type RelayOptions = {
  readonly link: Link
  /** The multicast groups to join, at most one per IP family. */
  readonly groups: readonly Endpoint[]
  readonly replica: Endpoint
  readonly counts: Counts
  readonly clocks: Clocks
  /** Builds this link's neighbor and discovery messages. */
  readonly presence: Presence
  /** Called when a previously silent replica responds. */
  readonly onReplicaResponding: () => void
  /** Called when another sidecar does not know this one yet. */
  readonly onUnknownNeighbor: (relay: Relay) => void
}

/** A socket that has joined a multicast group, with the group's endpoint and its address as 16 bytes. */
type GroupSocket = { readonly socket: BatchSocket; readonly at: Endpoint; readonly group: Uint8Array }

export class Relay {
  readonly link: Link
  readonly sockets: readonly BatchSocket[]
  private readonly options: RelayOptions
  private readonly groupSockets: readonly GroupSocket[]
  private readonly upstream: ReplicaUpstream
  private readonly onLinkNetworks: Networks
  private readonly queryLimit = new QueryRateLimiter()
  private readonly connectRequest = encodeRequest({ kind: 'connect', transactionId: 0 })
  /** Source address of the current datagram. */
  private readonly client: Uint8Array = new Uint8Array(16)
  private readonly clientWords: Int32Array = new Int32Array(this.client.buffer)

  /** Joins the groups. On failure, closes all sockets and throws `SocketError`. */
  constructor(options: RelayOptions) {
    this.options = options
    const { link, replica, groups } = options
    this.link = link
    if (groups.length === 0)
      throw new SocketError(`${link.name} has no address in the multicast group's IP family`)
    const networks = link.addresses.map(({ address, prefix }) => `${address}/${prefix}`)
    this.onLinkNetworks = new Networks([...networks, 'fe80::/10'])
    this.upstream = new ReplicaUpstream(replica)
    const groupSockets: GroupSocket[] = []
    this.groupSockets = groupSockets
    try {
      for (const at of groups)
        groupSockets.push({
          socket: openGroupSocket(link, at, MAX_RESPONSE_BYTES),
          at,
          group: mappedAddress(at.host)!,
        })
    } catch (error) {
      this.close()
      throw error
    }
    this.sockets = [...groupSockets.map(({ socket }) => socket), this.upstream.socket]
  }

  /** Processes a bounded number of pending datagrams. Throws if the link is gone. */
  processPending(): void {
    for (const groupSocket of this.groupSockets)
      for (let b = 0; b < MAX_BATCHES_PER_SOCKET; b++) {
        const n = groupSocket.socket.receive()
        if (n > 0) this.handleBatch(groupSocket, n)
        if (n < groupSocket.socket.inbox.slots) break
      }
    const { socket } = this.upstream
    for (let b = 0; b < MAX_BATCHES_PER_SOCKET; b++) {
      const n = socket.receive()
      if (n > 0) this.onResponses(n)
      if (n < socket.inbox.slots) break
    }
  }

  private handleBatch(groupSocket: GroupSocket, n: number): void {
    const { counts, clocks } = this.options
    counts.received += n
    clocks.read()
    for (let i = 0; i < n; i++) {
      this.readClient(groupSocket.socket, i)
      const words = this.clientWords
      const age = ageMs(groupSocket.socket, i, clocks)
      if (!this.onLinkNetworks.has(words[0]!, words[1]!, words[2]!, words[3]!)) counts.offLink++
      else if (age < 0) counts.unknownAge++
      else this.handleDatagram(groupSocket, i, clocks.monotonicMs - age)
    }
    counts.sendErrors += this.upstream.send()
  }

  private readClient({ inbox, family }: BatchSocket, i: number): void {
    const words = this.clientWords
    const at = i * ADDRESS_WORDS
    const v4 = family === 4
    words[0] = v4 ? 0 : inbox.from[at + 2]!
    words[1] = v4 ? 0 : inbox.from[at + 3]!
    words[2] = v4 ? IPV4_MAPPED_WORD : inbox.from[at + 4]!
    words[3] = v4 ? inbox.from[at + 1]! : inbox.from[at + 5]!
  }

  private handleDatagram(groupSocket: GroupSocket, i: number, arrivedMs: number): void {
    const { counts, presence } = this.options
    const { inbox } = groupSocket.socket
    const at = i * inbox.strideWords * 4
    const length = inbox.lengths[i * 16 + 14]!
    const kind = datagramKindOf(inbox.bytes, at, length)
    if (kind === DISCOVERY_QUERY) this.onQuery(groupSocket, i, length, arrivedMs)
    else if (kind === NEIGHBOR_MESSAGE) {
      if (presence.receive(inbox.bytes.slice(at, at + length), arrivedMs))
        this.options.onUnknownNeighbor(this)
    } else if (!looksLikeRequest(inbox, i)) counts.malformed++
    else {
      const port = portAt(inbox.from, i * ADDRESS_WORDS)
      this.upstream.enqueue(
        this.client,
        port,
        groupSocket.group,
        groupSocket.at.port,
        arrivedMs,
        inbox.bytes,
        at,
        length,
      )
      counts.forwarded++
    }
  }

  /**
   * Handles a discovery query by sending the replica a connect request on the client's behalf. Only the
   * leader responds to it, so exactly one sidecar answers the query. Without a leader, the request waits in
   * the replica.
   */
  private onQuery(groupSocket: GroupSocket, i: number, length: number, arrivedMs: number): void {
    const { counts } = this.options
    const { inbox } = groupSocket.socket
    const words = this.clientWords
    counts.queries++
    if (length < DISCOVERY_QUERY_BYTES) counts.malformed++
    else if (!this.queryLimit.allow(words[0]!, words[1]!, words[2]!, words[3]!, arrivedMs))
      counts.queriesRefused++
    else {
      const at = i * inbox.strideWords * 4 + HEADER_BYTES
      for (let t = 0; t < 4; t++) this.connectRequest[12 + t] = inbox.bytes[at + t]!
      const port = portAt(inbox.from, i * ADDRESS_WORDS)
      this.upstream.enqueue(
        this.client,
        port,
        groupSocket.group,
        DISCOVERY_MARKER_PORT,
        arrivedMs,
        this.connectRequest,
        0,
        CONNECT_BYTES,
      )
    }
  }

  private onResponses(n: number): void {
    const { counts, clocks, onReplicaResponding } = this.options
    const { header, socket } = this.upstream
    const { inbox } = socket
    clocks.read()
    for (let i = 0; i < n; i++) {
      const silent = this.isReplicaSilent
      const head = this.upstream.read(i, clocks.monotonicMs)
      const at = i * inbox.strideWords * 4
      const length = inbox.lengths[i * 16 + 14]!
      if (head === 0) counts.unexpectedReplies++
      else if (silent) onReplicaResponding()
      if (head === 0 || !header.isToMulticast) continue
      if (header.destinationPort === DISCOVERY_MARKER_PORT) this.sendDiscovery(inbox.bytes, at + head)
      else {
        this.reply(inbox.bytes, at + head, length - head)
        counts.responses++
      }
    }
    for (const { socket: group } of this.groupSockets)
      if (group.outbox.count > 0) counts.sendErrors += group.outbox.count - group.send()
  }

  /**
   * Sends the discovery response after the replica accepted the connect. The connect response at `bytes[at]`
   * holds the query's transaction ID.
   */
  private sendDiscovery(bytes: Uint8Array, at: number): void {
    const { presence, clocks, counts } = this.options
    const found = presence.discoveryResponse(!isMapped(this.header.addresses, 0), clocks.monotonicMs)
    if (found === null || bytes[at + 3] !== CONNECT) return
    for (let t = 0; t < 4; t++) found[HEADER_BYTES + t] = bytes[at + 4 + t]!
    this.reply(found, 0, found.length)
    counts.discovered++
  }

  /** Queues a datagram for the client named in the proxy header of the replica's last response. */
  private reply(bytes: Uint8Array, from: number, length: number): void {
    const { words, clientPort, addresses } = this.header
    const v4 = isMapped(addresses, 0)
    const socket = this.socketOf(v4 ? 4 : 6)
    if (socket === null) return
    const { outbox } = socket
    if (outbox.count === outbox.slots) this.options.counts.sendErrors += outbox.count - socket.send()
    const o = outbox.count++
    const to = o * ADDRESS_WORDS
    // Address family and big-endian port, laid out as in a sockaddr.
    outbox.to[to] = (v4 ? AF_INET : AF_INET6) | ((clientPort >>> 8) << 16) | ((clientPort & 0xff) << 24)
    if (v4) outbox.to[to + 1] = words[3]!
    else {
      for (let w = 0; w < 4; w++) outbox.to[to + 2 + w] = words[w]!
      outbox.to[to + 6] = this.link.index
    }
    const at = o * outbox.strideWords * 4
    for (let b = 0; b < length; b++) outbox.bytes[at + b] = bytes[from + b]!
    outbox.lengths[o * 4 + 2] = length
  }

  private get header(): ReplicaUpstream['header'] {
    return this.upstream.header
  }

  private socketOf(family: 4 | 6): BatchSocket | null {
    for (const { socket } of this.groupSockets) if (socket.family === family) return socket
    return null
  }

  /** Announces this replica to the other sidecars and probes the replica. */
  announce(): void {
    const { clocks, presence, counts } = this.options
    clocks.read()
    this.upstream.probe(clocks.monotonicMs)
    for (const { socket, at } of this.groupSockets) {
      const announcement = presence.announcement(clocks.monotonicMs)
      if (announcement === null) return
      const { outbox } = socket
      putEndpoint(outbox.to, 0, at, this.link.index)
      outbox.bytes.set(announcement)
      outbox.lengths[2] = announcement.length
      outbox.count = 1
      counts.sendErrors += 1 - socket.send()
    }
  }

  /** True if the replica's proxy port has not responded recently. */
  get isReplicaSilent(): boolean {
    return this.upstream.isSilent(this.options.clocks.monotonicMs)
  }

  get neighborCount(): number {
    return this.options.presence.neighborCount
  }

  get drops(): number {
    return this.sockets.reduce((sum, socket) => sum + socket.drops(), 0)
  }

  close(): void {
    for (const { socket } of this.groupSockets) socket.close()
    this.upstream.socket.close()
  }
}

const portAt = (from: Int32Array, at: number): number => {
  const word = from[at]!
  return ((word >>> 16) & 0xff) * 256 + (word >>> 24)
}
