// The TCP transport between replicas. Dials the other members, accepts their connections, and pings to detect
// dead ones. A network key is required, except in plaintext mode for benchmarks.

import type { AddressInfo, LookupFunction, Server } from 'node:net'
import { Acceptor } from './accept.ts'
import type { DialFailure, DialRoute, Security } from './auth/security.ts'
import { formatAddress } from './dial.ts'
import { FrameWriter } from './frame-writer.ts'
import { WireClock } from './frames/echo.ts'
import { clusterDigest, type Frame } from './frames/frame.ts'
import type { Rejection } from './frames/frame-body.ts'
import type {
  Address,
  ClusterTransport,
  Fault,
  LocalIdentity,
  Peer,
  PeerStatus,
  Receiver,
  RejectedConnectionRecord,
  StreamOut,
} from './frames/types.ts'
import { StreamFailed } from './frames/types.ts'
import { identityResponse, isIdentityQuery } from './identity.ts'
import { PeerConnections } from './peer.ts'
import { RejectionLog } from './rejections.ts'

export type TcpOptions = {
  readonly self: LocalIdentity
  /** Listen address. Port 0 picks a free port. */
  readonly listen: Address
  readonly security: Security
  readonly receiver: Receiver
  /** Monotonic clock in milliseconds. */
  readonly now: () => number
  /** Returns a random number in [0, 1). */
  readonly random: () => number
  readonly keepaliveMs: number
  /** Number of unanswered pings after which a connection is closed. */
  readonly maxMissedKeepalives: number
  /** How long an empty append is delayed in case an append with entries replaces it. 0 disables the delay. */
  readonly emptyAppendDelayMs?: number
  /** DNS resolver, called for each dial. Defaults to the system's. */
  readonly lookup?: LookupFunction
}

/** Maximum number of other members. */
export const MAX_PEERS = 64

export class TcpTransport implements ClusterTransport {
  private readonly options: TcpOptions
  private readonly clock: WireClock
  private readonly writer: FrameWriter
  private readonly acceptor: Acceptor
  private readonly connections = new Map<number, PeerConnections>()
  private readonly rejections = new RejectionLog()
  private clusterIdDigest: { high: number; low: number }
  private pingTimer: ReturnType<typeof setInterval> | undefined
  private lastCheckMs: number
  private closed = false
  /** Number of received frames with a wrong cluster ID. */
  wrongClusterFrames = 0

  constructor(options: TcpOptions) {
    const { self, security, receiver, now, random } = options
    if (security !== 'plain' && security.keys().length === 0) throw new Error('no network key is configured')
    this.options = options
    this.clock = new WireClock(now(), random())
    this.writer = new FrameWriter(self, this.clock, now, receiver)
    this.clusterIdDigest = clusterDigest(self.clusterId)
    this.lastCheckMs = now()
    this.acceptor = new Acceptor({
      security,
      rejections: this.rejections,
      writer: this.writer,
      now,
      countersOf: (member) => this.connections.get(member)?.counters ?? null,
      memberNameOf: (member) => {
        const { name = '', address } = this.connections.get(member)?.peer ?? {}
        return name === '' ? null : { name, host: address!.host }
      },
      deadAfterMs: options.keepaliveMs * (options.maxMissedKeepalives + 1),
      admit: (hello, rival) => {
        const cut = this.connections.get(hello.from)?.fault?.cut
        if (cut === 'in' || cut === 'both')
          return { code: 'cut by a fault on request', message: 'blocked by an injected fault' }
        const rejection = receiver.admit(hello, rival)
        if (rejection === null) this.connections.get(hello.from)?.setTlsPort(hello.tlsPort ?? 0)
        return rejection
      },
      started: (member, incarnation, from) => {
        receiver.started(member, incarnation)
        if (from !== '') this.connections.get(member)?.redialHost(from)
      },
      frame: (frame) => this.frame(frame),
      received: () => receiver.received(),
      onIncomingRejected: (from, message) => receiver.onIncomingRejected(from, message),
      stream: (begin) => receiver.stream(begin),
      onQuery: async (query) =>
        isIdentityQuery(query) ? identityResponse(this.writer.self) : receiver.onQuery(query),
    })
  }

  /** Starts listening and resolves with the bound address. Rejects if a port cannot be bound. */
  async listen(): Promise<Address> {
    const { listen, security } = this.options
    const [first, second] = this.acceptor.servers
    const port = await listenOn(first!, listen)
    const tlsPort = security === 'plain' ? undefined : security.certificates?.port
    if (second !== undefined && tlsPort !== undefined)
      this.writer.tlsPort = await listenOn(second, { host: listen.host, port: tlsPort })
    this.pingTimer = setInterval(() => this.checkLiveness(), this.options.keepaliveMs)
    return { host: listen.host, port }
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
  identify(self: LocalIdentity): void {
    this.clusterIdDigest = clusterDigest(self.clusterId)
    this.writer.identify(self)
  }

  setPeers(peers: readonly Peer[]): void {
    if (this.closed) return
    if (peers.length > MAX_PEERS)
      throw new RangeError(`${peers.length} peers exceed the maximum of ${MAX_PEERS}`)
    this.acceptor.setMemberHosts(peers.map((p) => p.address.host))
    const wanted = new Map(peers.filter((p) => p.id !== this.writer.self.id).map((p) => [p.id, p]))
    for (const [id, connection] of [...this.connections]) {
      const peer = wanted.get(id)
      if (peer === undefined) {
        connection.stop('the peer is no longer a member')
        this.connections.delete(id)
        this.acceptor.drop(id, 'the peer is no longer a member')
      } else if (isSamePeer(peer, connection.peer)) {
        connection.setAlternativeAddress(peer.alternativeAddress ?? null)
        wanted.delete(id)
      } else {
        connection.stop('the address of the peer has changed')
        this.connections.delete(id)
      }
    }
    for (const peer of wanted.values()) {
      const connection = this.createConnections(peer)
      this.connections.set(peer.id, connection)
      connection.start()
    }
  }

  send(group: number, to: number, message: Uint8Array): void {
    this.connections.get(to)?.sendRaftMessage(group, message)
  }

  sendBatch(group: number, to: number, incarnation: number, number: number, section: Uint8Array): boolean {
    return this.connections.get(to)?.sendBatch(group, incarnation, number, section) ?? false
  }

  sendNotice(group: number, to: number, incarnation: number, number: number, verdict: number): void {
    this.connections.get(to)?.sendBatchNotice(group, incarnation, number, verdict)
  }

  keepalive(group: number, to: number, body?: Uint8Array): void {
    this.connections.get(to)?.sendKeepalive(group, body)
  }

  /** Sends a message to another member's front end. Returns false if it was dropped. */
  relay(to: number, body: Uint8Array): boolean {
    return this.connections.get(to)?.sendRelay(body) ?? false
  }

  /** Returns the members that relay frames can currently reach. */
  relayTargets(): readonly number[] {
    return [...this.connections].filter(([, connection]) => connection.canRelay).map(([id]) => id)
  }

  flush(): void {
    this.writer.flush()
  }

  openStream(group: number, to: number, head: Uint8Array, totalBytes: number): StreamOut {
    const connection = this.connections.get(to)
    if (connection === undefined) throw new StreamFailed(`cannot open a stream to the unknown member ${to}`)
    return connection.streams.open(group, head, totalBytes)
  }

  /**
   * Injects a fault between this replica and `member`, or clears it if `fault` is null. Returns false if the
   * member is unknown.
   */
  setFault(member: number, fault: Fault | null): boolean {
    const connection = this.connections.get(member)
    if (connection === undefined) return false
    connection.setFault(fault)
    if (fault?.cut === 'in' || fault?.cut === 'both')
      this.acceptor.drop(member, 'blocked by an injected fault')
    return true
  }

  /**
   * Closes a member's incoming connections because the leader has accepted another process with the same
   * member ID. The old process is checked again if it redials.
   */
  disconnectIncoming(member: number): void {
    this.acceptor.drop(member, 'superseded by another incarnation of this member')
  }

  /** Returns true if the member's process with this nonce is connected. */
  isConnected(member: number, incarnationNonce: string): boolean {
    return this.acceptor.isConnected(member, incarnationNonce)
  }

  status(): readonly PeerStatus[] {
    return [...this.connections.values()].map((connection) => connection.status())
  }

  /** Recently rejected connections, incoming and outgoing. */
  get rejectedConnections(): readonly RejectedConnectionRecord[] {
    return this.rejections.list
  }

  /**
   * Records an outgoing connection that failed because of a different network key or a rejected certificate.
   */
  onUntrusted({ message, wrongKey, certificate = false }: DialFailure, route: DialRoute, name: string): void {
    const identity = typeof route.auth === 'string' ? '' : route.auth.identity
    const dial = { from: formatAddress(route.address), name, identity, message }
    this.rejections.add({ ...dial, outgoing: true, wrongKey, certificate }, this.options.now())
  }

  private frame(frame: Frame): void {
    const { now, receiver } = this.options
    if (frame.clusterHigh !== this.clusterIdDigest.high || frame.clusterLow !== this.clusterIdDigest.low) {
      this.wrongClusterFrames++
      return
    }
    const connection = this.connections.get(frame.from)
    const nowMs = now()
    if (connection !== undefined) {
      connection.lastContactMs = nowMs
      connection.maxClusterVersion = frame.maxClusterVersion
    }
    frame.echoMs = frame.echoUs < 0 ? Number.NEGATIVE_INFINITY : this.clock.fromWire(frame.echoUs, nowMs)
    receiver.frame(frame)
  }

  private checkLiveness(): void {
    const nowMs = this.options.now()
    const wasPaused = nowMs - this.lastCheckMs > 2 * this.options.keepaliveMs
    this.lastCheckMs = nowMs
    // After a pause, this process has not yet read the frames that would keep its connections alive, so skip
    // one check.
    if (wasPaused) return
    for (const connection of this.connections.values()) connection.checkLiveness(nowMs)
    this.acceptor.sweep(nowMs)
    this.writer.flush()
  }

  private createConnections(peer: Peer): PeerConnections {
    const { security, lookup, now, random, keepaliveMs, maxMissedKeepalives, emptyAppendDelayMs, receiver } =
      this.options
    const connection: PeerConnections = new PeerConnections(peer, {
      writer: this.writer,
      clock: this.clock,
      security,
      lookup,
      now,
      random,
      // One extra interval, because the first ping can be up to one interval after the last frame.
      deadAfterMs: keepaliveMs * (maxMissedKeepalives + 1),
      emptyAppendDelayMs: emptyAppendDelayMs ?? 0,
      up: (channel) => {
        this.acceptor.recordAuthenticated(connection.remoteAddressOf(channel))
        const { address, auth } = connection.routeOf(channel) ?? { address: peer.address, auth: 'plain' }
        const what = auth === 'certificate' ? auth : 'key'
        this.rejections.clearFor(formatAddress(address), peer.name, what, true)
        receiver.up(peer.id, channel)
      },
      down: (channel, reason) => receiver.down(peer.id, channel, reason),
      rejected: (rejection: Rejection) => receiver.rejected(peer.id, rejection),
      onUntrusted: (failure, by) => this.onUntrusted(failure, by, peer.name),
      changed: () => receiver.changed(peer.id),
    })
    return connection
  }
}

const isSamePeer = (a: Peer, b: Peer): boolean =>
  a.name === b.name && a.address.host === b.address.host && a.address.port === b.address.port

/** Starts listening and resolves with the bound port. */
const listenOn = (server: Server, { host, port }: Address): Promise<number> =>
  new Promise((resolve, reject) => {
    server.once('error', reject)
    server.listen({ host, port }, () => {
      server.off('error', reject)
      resolve((server.address() as AddressInfo).port)
    })
  })
