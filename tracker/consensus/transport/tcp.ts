// The TCP transport between replicas. Dials the other members, accepts their connections, and pings to detect
// dead ones.

import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { bindHostOf } from '@skep/runtime/addresses.ts'
import type { Psk } from '@skep/runtime/tls/psk.ts'
import { type AcceptOptions, Acceptor } from './accept.ts'
import { type DialFailure, formatAddress } from './dial.ts'
import { FrameWriter } from './frame-writer.ts'
import { WireClock } from './frames/echo.ts'
import { clusterIdPrefixWords, type Frame } from './frames/frame.ts'
import type { Rejection } from './frames/frame-body.ts'
import {
  type Address,
  type Channel,
  type ClusterTransport,
  type InjectedNetworkFault,
  type LocalIdentity,
  type OutgoingStream,
  type Peer,
  type PeerStatus,
  type RejectedConnectionRecord,
  StreamFailed,
  type TransportCallbacks,
} from './frames/types.ts'
import { identityResponse, isIdentityQuery } from './identity.ts'
import { startLivenessChecks } from './link.ts'
import { PeerConnections } from './peer.ts'
import type { NetworkKeys } from './psk.ts'
import { RejectionLog } from './rejections.ts'
import type { HostResolver } from './resolver.ts'

export type TcpOptions = {
  readonly localIdentity: LocalIdentity
  /** Listen address. Port 0 picks a free port. */
  readonly listen: Address
  readonly networkKeys: NetworkKeys
  readonly callbacks: TransportCallbacks
  /** Monotonic clock in milliseconds. */
  readonly now: () => number
  /** Returns a random number in [0, 1). */
  readonly random: () => number
  readonly keepaliveMs: number
  /** Number of unanswered pings after which a connection is closed. */
  readonly maxMissedKeepalives: number
  readonly resolver?: HostResolver | undefined
}

/** Maximum number of other members. */
export const MAX_PEERS = 64

export class TcpTransport implements ClusterTransport {
  private readonly options: TcpOptions
  private readonly wireClock: WireClock
  private readonly frameWriter: FrameWriter
  private readonly acceptor: Acceptor
  private readonly connections = new Map<number, PeerConnections>()
  private readonly rejectionLog = new RejectionLog()
  private clusterIdPrefix: { high: number; low: number }
  private pingTimer: ReturnType<typeof setInterval> | undefined
  private closed = false

  /** Admits the connections from other shards. The shard layer sets it once this replica has a table. */
  acceptShardLink: AcceptOptions['acceptShardLink'] = () => ({
    code: 'no cluster yet',
    message: 'it is starting',
  })

  constructor(options: TcpOptions) {
    const { localIdentity, networkKeys, callbacks, now, random } = options
    this.options = options
    this.wireClock = new WireClock(now(), random())
    this.frameWriter = new FrameWriter(localIdentity, this.wireClock, now, callbacks)
    this.clusterIdPrefix = clusterIdPrefixWords(localIdentity.clusterId)
    this.acceptor = new Acceptor({
      networkKeys,
      rejectionLog: this.rejectionLog,
      frameWriter: this.frameWriter,
      now,
      trafficCountersOf: (member) => this.connections.get(member)?.counters ?? null,
      deadAfterSilenceMs: options.keepaliveMs * (options.maxMissedKeepalives + 1),
      rejectionForHello: (hello, rival) => {
        const cut = this.connections.get(hello.from)?.injectedFault?.cut
        if (cut === 'in' || cut === 'both')
          return { code: 'injected fault', message: 'blocked by an injected fault' }
        return callbacks.rejectionForHello(hello, rival)
      },
      onMemberStarted: (member, incarnation, from) => {
        callbacks.onMemberStarted(member, incarnation)
        if (from !== '') this.connections.get(member)?.redialDownLinksAtHost(from)
      },
      onFrame: (frame) => this.handleFrame(frame),
      callbacks,
      acceptShardLink: (hello, connection) => this.acceptShardLink(hello, connection),
      onQuery: async (query) =>
        isIdentityQuery(query) ? identityResponse(this.frameWriter.localIdentity) : callbacks.onQuery(query),
    })
  }

  /** Starts listening and resolves with the bound address. Rejects if the port cannot be bound. */
  async listen(): Promise<Address> {
    const { listen, keepaliveMs, now } = this.options
    const { server } = this.acceptor
    await once(server.listen(listen.port, bindHostOf(listen.host)), 'listening')
    this.pingTimer = startLivenessChecks(keepaliveMs, now, (nowMs, wasPaused) => {
      for (const connection of this.connections.values()) connection.checkLiveness(nowMs, wasPaused)
      if (!wasPaused) this.acceptor.closeIdle(nowMs)
    })
    return { host: listen.host, port: (server.address() as AddressInfo).port }
  }

  async close(): Promise<void> {
    if (this.closed) return
    this.closed = true
    clearInterval(this.pingTimer)
    for (const connection of this.connections.values()) connection.stop('this replica is shutting down')
    this.connections.clear()
    await this.acceptor.close()
  }

  /** Sets this replica's identity after bootstrap or joining. Call it before `setPeers`. */
  setLocalIdentity(self: LocalIdentity): void {
    this.clusterIdPrefix = clusterIdPrefixWords(self.clusterId)
    this.frameWriter.setLocalIdentity(self)
  }

  setPeers(peers: readonly Peer[]): void {
    if (this.closed) return
    if (peers.length > MAX_PEERS)
      throw new RangeError(`${peers.length} peers exceed the maximum of ${MAX_PEERS}`)
    this.acceptor.setMemberHosts(peers.map((p) => p.address.host))
    const wanted = new Map(
      peers.filter((p) => p.id !== this.frameWriter.localIdentity.id).map((p) => [p.id, p]),
    )
    for (const [id, connection] of [...this.connections]) {
      const peer = wanted.get(id)
      if (peer === undefined) {
        connection.stop('the peer is no longer a member')
        this.connections.delete(id)
        this.acceptor.closeConnectionsFrom(id, 'the peer is no longer a member')
      } else if (isSamePeer(peer, connection.peer)) {
        connection.setAlternativeAddress(peer.alternativeAddress ?? null)
        wanted.delete(id)
      } else {
        connection.stop('the address of the peer has changed')
        this.connections.delete(id)
      }
    }
    for (const peer of wanted.values()) {
      const connection = this.createPeerConnections(peer)
      this.connections.set(peer.id, connection)
      connection.start()
    }
  }

  send(to: number, message: Uint8Array): void {
    this.connections.get(to)?.sendRaftMessage(message)
  }

  sendBatch(to: number, incarnation: number, number: number, section: Uint8Array): boolean {
    return this.connections.get(to)?.sendBatch(incarnation, number, section) ?? false
  }

  sendBatchRejection(to: number, incarnation: number, number: number): void {
    this.connections.get(to)?.sendBatchRejection(incarnation, number)
  }

  sendKeepalive(to: number, body?: Uint8Array): void {
    this.connections.get(to)?.sendKeepalive(body)
  }

  sendProbe(to: number, channel: Channel, body: Uint8Array): void {
    this.connections.get(to)?.sendProbe(channel, body)
  }

  pingMembers(): number[] {
    return [...this.connections].flatMap(([id, connection]) => (connection.ping() ? id : []))
  }

  /** Sends a message to another member's front end. Returns false if it was dropped. */
  sendWebSocketRelay(to: number, body: Uint8Array): boolean {
    return this.connections.get(to)?.sendWebSocketRelay(body) ?? false
  }

  /** Returns the members that relay frames can currently reach. */
  relayReachableMemberIds(): readonly number[] {
    return [...this.connections]
      .filter(([, connection]) => connection.canSendWebSocketRelay)
      .map(([id]) => id)
  }

  flush(): void {
    this.frameWriter.flush()
  }

  openStream(to: number, head: Uint8Array, totalBytes: number): OutgoingStream {
    const connection = this.connections.get(to)
    if (connection === undefined) throw new StreamFailed(`cannot open a stream to the unknown member ${to}`)
    return connection.outgoingStreams.open(head, totalBytes)
  }

  /**
   * Injects a fault between this replica and `member`, or clears it if `fault` is null. Returns false if the
   * member is unknown.
   */
  setFault(member: number, fault: InjectedNetworkFault | null): boolean {
    const connection = this.connections.get(member)
    if (connection === undefined) return false
    connection.setFault(fault)
    if (fault?.cut === 'in' || fault?.cut === 'both')
      this.acceptor.closeConnectionsFrom(member, 'blocked by an injected fault')
    return true
  }

  /**
   * Closes a member's incoming connections because the leader has accepted another process with the same
   * member ID. The old process is checked again if it redials.
   */
  closeSuperseded(member: number): void {
    this.acceptor.closeConnectionsFrom(member, 'superseded by another incarnation of this member')
  }

  /** Returns true if the member's process with this nonce is connected. */
  isProcessConnected(member: number, incarnationNonce: string): boolean {
    return this.acceptor.isProcessConnected(member, incarnationNonce)
  }

  status(): readonly PeerStatus[] {
    return [...this.connections.values()].map((connection) => connection.status())
  }

  /** Recently rejected connections, incoming and outgoing. */
  get rejectedConnections(): readonly RejectedConnectionRecord[] {
    return this.rejectionLog.recentRejections
  }

  /** Records a dial that failed because the peer has a different network key. */
  recordIncompatible(address: Address, failure: DialFailure, { identity }: Psk, name = ''): void {
    const dial = { from: formatAddress(address), name, identity, outgoing: true }
    this.rejectionLog.add({ ...dial, ...failure }, this.options.now())
  }

  private handleFrame(frame: Frame): void {
    const { now, callbacks } = this.options
    if (
      frame.clusterIdHighWord !== this.clusterIdPrefix.high ||
      frame.clusterIdLowWord !== this.clusterIdPrefix.low
    )
      return
    const connection = this.connections.get(frame.from)
    if (connection !== undefined) connection.maxClusterVersion = frame.maxClusterVersion
    frame.echoedLocalTimeMs =
      frame.echoedTimestampUs < 0
        ? Number.NEGATIVE_INFINITY
        : this.wireClock.toLocalTimeMs(frame.echoedTimestampUs, now())
    callbacks.onFrame(frame)
  }

  private createPeerConnections(peer: Peer): PeerConnections {
    const { keepaliveMs, maxMissedKeepalives, callbacks, now } = this.options
    const connection: PeerConnections = new PeerConnections(peer, {
      ...this.options,
      frameWriter: this.frameWriter,
      // Allow one extra keepalive interval, because the first ping can be sent up to one interval after the
      // last frame.
      deadAfterSilenceMs: keepaliveMs * (maxMissedKeepalives + 1),
      onPong: (timestampUs) => {
        const sentAtMs = this.wireClock.toLocalTimeMs(timestampUs, now())
        if (Number.isFinite(sentAtMs)) callbacks.onPong(peer.id, sentAtMs)
      },
      onChannelUp: (channel) => {
        this.acceptor.recordAuthenticatedAddress(connection.remoteAddressOf(channel))
        const address = connection.dialedAddressOf(channel)
        this.rejectionLog.clearAuthFailuresOf(formatAddress(address), peer.name, true)
        callbacks.onChannelUp(peer.id, channel)
      },
      onChannelDown: (channel, reason) => callbacks.onChannelDown(peer.id, channel, reason),
      onRejectedByPeer: (rejection: Rejection) => callbacks.onRejectedByMember(peer.id, rejection),
      onIncompatible: (address, failure, key) => this.recordIncompatible(address, failure, key, peer.name),
      onStateChanged: () => callbacks.onConnectionStateChanged(peer.id),
    })
    return connection
  }
}

function isSamePeer(a: Peer, b: Peer): boolean {
  return a.name === b.name && a.address.host === b.address.host && a.address.port === b.address.port
}
