// Relays one link's multicast requests to the local replica, and sends its responses to the clients by
// unicast. The replica decides whether to respond, so that at most one replica does. Datagrams from off-link
// senders are dropped. The request path does not allocate.
//
// The sidecar must not poll for the leader and decide by itself. Its information would be stale, so two
// sidecars could respond during a leadership change.

import type { SystemClocks } from '@skep/native/process.ts'
import { AF_INET, AF_INET6, SOCKADDR, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import type { Endpoint } from '@skep/runtime/options/values.ts'
import { parseNetworks } from '@skep/wire/net/network.ts'
import { NetworkSet } from '@skep/wire/net/network-set.ts'
import { isMapped, mappedAddress } from '@skep/wire/net/proxy-header.ts'
import { KeyedRateLimiter } from '@skep/wire/rate-limit.ts'
import {
  DISCOVERY_QUERY,
  DISCOVERY_QUERY_BYTES,
  datagramKindOf,
  HEADER_BYTES,
  NEIGHBOR_MESSAGE,
} from '@skep/wire/tracker/discovery.ts'
import { CONNECT, CONNECT_BYTES, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { RESPONSE } from '../frontend/udp/protocol/constants.ts'
import { looksLikeRequest } from '../frontend/udp/protocol/request-queue.ts'
import type { BatchSocket } from '../frontend/udp/socket/mmsg.ts'
import type { SidecarEventCounts } from './counters.ts'
import type { NetworkInterface } from './links.ts'
import type { ClusterMessageBuilder } from './presence.ts'
import { MAX_RESPONSE_BYTES, ReplicaUpstream } from './replica-connection.ts'
import { datagramAgeMs, openMulticastBatchSocket, SocketError, writeEndpoint } from './sockets.ts'

const { ipv4Address: IPV4_ADDRESS, ipv6Address: IPV6_ADDRESS } = SOCKADDR

/** The discovery queries that get a response: 4 per second from one address, and 64 from all. */
const DISCOVERY_LIMIT = { burst: 4, refillMs: 1000 / 4, total: { burst: 64, refillMs: 1000 / 64 } }
/** Destination port in the PROXY header that marks a connect request as sent for a discovery query. */
const PORT_MARKING_DISCOVERY_QUERY = 0
/** Byte offsets in a BEP 15 response. The action is big-endian, so its last byte holds its value. */
const ACTION_LAST_BYTE = 4 * RESPONSE.action + 3
const TRANSACTION_ID_FIRST_BYTE = 4 * RESPONSE.transactionId
/** The third 32-bit word of an IPv4-mapped IPv6 address. */
const IPV4_MAPPED_PREFIX_WORD = -65536
/** Maximum number of datagram batches that are read from each socket per loop iteration. */
const MAX_READS_PER_SOCKET_PER_LOOP = 8

export type RelayOptions = {
  readonly networkInterface: NetworkInterface
  /** The multicast groups to join, at most one per IP family. */
  readonly multicastGroups: readonly Endpoint[]
  readonly replicaEndpoint: Endpoint
  readonly eventCounts: SidecarEventCounts
  readonly systemClocks: SystemClocks
  /** Builds the announcements to other sidecars and the discovery responses for this interface. */
  readonly clusterMessageBuilder: ClusterMessageBuilder
  /** Called when a previously silent replica responds. */
  readonly onReplicaResponding: () => void
  /** Called when another sidecar does not know this one yet. */
  readonly onUnknownToOtherSidecar: () => void
}

/** A socket that has joined a multicast group, with the group's endpoint and its address as 16 bytes. */
type GroupSocket = {
  readonly socket: BatchSocket
  readonly groupEndpoint: Endpoint
  readonly groupAddressBytes: Uint8Array
}

export class Relay {
  readonly networkInterface: NetworkInterface
  readonly sockets: readonly BatchSocket[]
  private readonly options: RelayOptions
  private readonly groupSockets: readonly GroupSocket[]
  private readonly replicaConnection: ReplicaUpstream
  private readonly localSubnets = new NetworkSet()
  private readonly discoveryRateLimiter = new KeyedRateLimiter<string>(DISCOVERY_LIMIT)
  private readonly discoveryRequest = encodeRequest({ kind: 'connect', transactionId: 0 })
  /** Source address of the current datagram. */
  private readonly clientAddressBytes: Uint8Array = new Uint8Array(16)
  private readonly clientAddressWords: Int32Array = new Int32Array(this.clientAddressBytes.buffer)

  /** Joins the multicast groups. On failure, closes all sockets and throws `SocketError`. */
  constructor(options: RelayOptions) {
    this.options = options
    const { networkInterface, replicaEndpoint, multicastGroups } = options
    this.networkInterface = networkInterface
    if (multicastGroups.length === 0)
      throw new SocketError(`${networkInterface.name} has no address in the multicast group's IP family`)
    const networks = networkInterface.addresses.map(
      ({ address, prefixLength }) => `${address}/${prefixLength}`,
    )
    this.localSubnets.load(parseNetworks([...networks, 'fe80::/10']))
    this.replicaConnection = new ReplicaUpstream(replicaEndpoint)
    const groupSockets: GroupSocket[] = []
    this.groupSockets = groupSockets
    try {
      for (const groupEndpoint of multicastGroups)
        groupSockets.push({
          socket: openMulticastBatchSocket(networkInterface, groupEndpoint, MAX_RESPONSE_BYTES),
          groupEndpoint,
          groupAddressBytes: mappedAddress(groupEndpoint.host)!,
        })
    } catch (error) {
      this.close()
      throw error
    }
    this.sockets = [...groupSockets.map(({ socket }) => socket), this.replicaConnection.socket]
  }

  /** Processes a bounded number of pending datagrams. Throws if the network interface is gone. */
  processPendingDatagrams(): void {
    for (const groupSocket of this.groupSockets)
      for (let b = 0; b < MAX_READS_PER_SOCKET_PER_LOOP; b++) {
        const n = groupSocket.socket.receive()
        if (n > 0) this.handleDatagrams(groupSocket, n)
        if (n < groupSocket.socket.inbox.slotCount) break
      }
    const { socket } = this.replicaConnection
    for (let b = 0; b < MAX_READS_PER_SOCKET_PER_LOOP; b++) {
      const n = socket.receive()
      if (n > 0) this.forwardReplicaResponses(n)
      if (n < socket.inbox.slotCount) break
    }
  }

  private handleDatagrams(groupSocket: GroupSocket, n: number): void {
    const { eventCounts, systemClocks } = this.options
    eventCounts.received += n
    systemClocks.readClocks()
    for (let i = 0; i < n; i++) {
      this.readClientAddress(groupSocket.socket, i)
      const age = datagramAgeMs(groupSocket.socket, i, systemClocks)
      if (!this.localSubnets.has(true, this.clientAddressWords)) eventCounts.offLink++
      else if (age < 0) eventCounts.unknownAge++
      else this.handleDatagram(groupSocket, i, systemClocks.monotonicMs - age)
    }
    eventCounts.sendErrors += this.replicaConnection.flushAndCountFailures()
  }

  private readClientAddress({ inbox, family }: BatchSocket, i: number): void {
    const words = this.clientAddressWords
    const at = i * SOCKADDR_WORDS
    const v4 = family === 4
    words[0] = v4 ? 0 : inbox.senders[at + IPV6_ADDRESS]!
    words[1] = v4 ? 0 : inbox.senders[at + IPV6_ADDRESS + 1]!
    words[2] = v4 ? IPV4_MAPPED_PREFIX_WORD : inbox.senders[at + IPV6_ADDRESS + 2]!
    words[3] = v4 ? inbox.senders[at + IPV4_ADDRESS]! : inbox.senders[at + IPV6_ADDRESS + 3]!
  }

  private handleDatagram(groupSocket: GroupSocket, i: number, arrivedMs: number): void {
    const { eventCounts, clusterMessageBuilder } = this.options
    const { inbox } = groupSocket.socket
    const at = i * inbox.strideWords * 4
    const length = inbox.lengthOf(i)
    const kind = datagramKindOf(inbox.bytes, at, length)
    if (kind === DISCOVERY_QUERY) this.onDiscoveryQuery(groupSocket, i, length, arrivedMs)
    else if (kind === NEIGHBOR_MESSAGE) {
      if (clusterMessageBuilder.receiveAnnouncement(inbox.bytes.slice(at, at + length), arrivedMs))
        this.options.onUnknownToOtherSidecar()
    } else if (!looksLikeRequest(inbox, i)) eventCounts.malformed++
    else {
      const port = readSockaddrPort(inbox.senders, i * SOCKADDR_WORDS)
      this.replicaConnection.queueRequestForReplica(
        this.clientAddressBytes,
        port,
        groupSocket.groupAddressBytes,
        groupSocket.groupEndpoint.port,
        arrivedMs,
        inbox.bytes,
        at,
        length,
      )
      eventCounts.forwarded++
    }
  }

  /**
   * Handles a discovery query by sending the replica a connect request on the client's behalf. Only the
   * leader responds to it, so exactly one sidecar answers the query. Without a leader, the request waits in
   * the replica.
   */
  private onDiscoveryQuery(groupSocket: GroupSocket, i: number, length: number, arrivedMs: number): void {
    const { eventCounts } = this.options
    const { inbox } = groupSocket.socket
    eventCounts.queries++
    if (length < DISCOVERY_QUERY_BYTES) eventCounts.malformed++
    else if (!this.discoveryRateLimiter.tryTake(this.clientAddressWords.join(), arrivedMs))
      eventCounts.queriesRefused++
    else {
      const at = i * inbox.strideWords * 4 + HEADER_BYTES
      for (let t = 0; t < 4; t++) this.discoveryRequest[12 + t] = inbox.bytes[at + t]!
      const port = readSockaddrPort(inbox.senders, i * SOCKADDR_WORDS)
      this.replicaConnection.queueRequestForReplica(
        this.clientAddressBytes,
        port,
        groupSocket.groupAddressBytes,
        PORT_MARKING_DISCOVERY_QUERY,
        arrivedMs,
        this.discoveryRequest,
        0,
        CONNECT_BYTES,
      )
    }
  }

  private forwardReplicaResponses(n: number): void {
    const { eventCounts, systemClocks, onReplicaResponding } = this.options
    const { lastResponseProxyHeader, socket } = this.replicaConnection
    const { inbox } = socket
    systemClocks.readClocks()
    for (let i = 0; i < n; i++) {
      const silent = this.isReplicaUnresponsive
      const head = this.replicaConnection.parseResponseHeader(i, systemClocks.monotonicMs)
      const at = i * inbox.strideWords * 4
      const length = inbox.lengthOf(i)
      if (head === 0) eventCounts.unexpectedReplies++
      else if (silent) onReplicaResponding()
      if (head === 0 || !lastResponseProxyHeader.isToMulticast) continue
      if (lastResponseProxyHeader.destinationPort === PORT_MARKING_DISCOVERY_QUERY)
        this.sendDiscoveryResponse(inbox.bytes, at + head)
      else {
        this.queueDatagramForClient(inbox.bytes, at + head, length - head)
        eventCounts.responses++
      }
    }
    for (const { socket: group } of this.groupSockets)
      if (group.outbox.queuedCount > 0) eventCounts.sendErrors += group.outbox.queuedCount - group.send()
  }

  /**
   * Sends the discovery response after the replica accepted the connect. The connect response at `bytes[at]`
   * holds the query's transaction ID.
   */
  private sendDiscoveryResponse(bytes: Uint8Array, at: number): void {
    const { clusterMessageBuilder, systemClocks, eventCounts } = this.options
    const found = clusterMessageBuilder.discoveryResponse(
      !isMapped(this.replicaConnection.lastResponseProxyHeader.addresses, 0),
      systemClocks.monotonicMs,
    )
    if (found === null || bytes[at + ACTION_LAST_BYTE] !== CONNECT) return
    for (let t = 0; t < 4; t++) found[HEADER_BYTES + t] = bytes[at + TRANSACTION_ID_FIRST_BYTE + t]!
    this.queueDatagramForClient(found, 0, found.length)
    eventCounts.discovered++
  }

  /** Queues a datagram for the client named in the proxy header of the replica's last response. */
  private queueDatagramForClient(bytes: Uint8Array, from: number, length: number): void {
    const { words, clientPort, addresses } = this.replicaConnection.lastResponseProxyHeader
    const v4 = isMapped(addresses, 0)
    const socket = this.groupSocketForIpFamily(v4 ? 4 : 6)
    if (socket === null) return
    const { outbox } = socket
    if (outbox.queuedCount === outbox.slotCount)
      this.options.eventCounts.sendErrors += outbox.queuedCount - socket.send()
    const o = outbox.queuedCount++
    const to = o * SOCKADDR_WORDS
    // Address family and big-endian port, laid out as in a sockaddr.
    outbox.recipients[to] =
      (v4 ? AF_INET : AF_INET6) | ((clientPort >>> 8) << 16) | ((clientPort & 0xff) << 24)
    if (v4) outbox.recipients[to + IPV4_ADDRESS] = words[3]!
    else {
      for (let w = 0; w < 4; w++) outbox.recipients[to + IPV6_ADDRESS + w] = words[w]!
      outbox.recipients[to + SOCKADDR.scope] = this.networkInterface.index
    }
    const at = o * outbox.strideWords * 4
    for (let b = 0; b < length; b++) outbox.bytes[at + b] = bytes[from + b]!
    outbox.setLength(o, length)
  }

  private groupSocketForIpFamily(family: 4 | 6): BatchSocket | null {
    for (const { socket } of this.groupSockets) if (socket.family === family) return socket
    return null
  }

  /** Announces the local replica to the other sidecars, and sends that replica a liveness probe. */
  announceAndProbeReplica(): void {
    const { systemClocks, clusterMessageBuilder, eventCounts } = this.options
    systemClocks.readClocks()
    this.replicaConnection.sendLivenessProbe(systemClocks.monotonicMs)
    for (const { socket, groupEndpoint } of this.groupSockets) {
      const announcement = clusterMessageBuilder.encodeAnnouncement(systemClocks.monotonicMs)
      if (announcement === null) return
      const { outbox } = socket
      writeEndpoint(outbox.recipients, 0, groupEndpoint, this.networkInterface.index)
      outbox.bytes.set(announcement)
      outbox.setLength(0, announcement.length)
      outbox.queuedCount = 1
      eventCounts.sendErrors += 1 - socket.send()
    }
  }

  /** True if the replica's proxy port has not responded recently. */
  get isReplicaUnresponsive(): boolean {
    return this.replicaConnection.isReplicaUnresponsive(this.options.systemClocks.monotonicMs)
  }

  get neighborCount(): number {
    return this.options.clusterMessageBuilder.neighborCount
  }

  get droppedDatagramCount(): number {
    return this.sockets.reduce((sum, socket) => sum + socket.receiveDropCount(), 0)
  }

  close(): void {
    for (const { socket } of this.groupSockets) socket.close()
    this.replicaConnection.socket.close()
  }
}

function readSockaddrPort(from: Int32Array, at: number): number {
  const word = from[at]!
  return ((word >>> 16) & 0xff) * 256 + (word >>> 24)
}
