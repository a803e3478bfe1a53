// The TCP transport between replicas. Dials the other members, accepts their connections, and pings to detect
// dead ones. A network key is required, except in plaintext mode for benchmarks.

import type { AddressInfo, LookupFunction, Server } from 'node:net'
import { Acceptor } from './accept.ts'
import { addressText } from './dial.ts'
import { WireClock } from './frames/echo.ts'
import { clusterDigest, type Frame } from './frames/frame.ts'
import type { Rejection } from './frames/frame-body.ts'
import { PeerConnections } from './peer.ts'
import { FrameWriter } from './frame-writer.ts'
import { RejectionLog } from './rejections.ts'
import type { DialFailure, DialRoute, Security } from './auth/security.ts'
import type {
  Address,
  ClusterTransport,
  Fault,
  Peer,
  PeerStatus,
  Receiver,
  RefusedDial,
  Self,
  StreamOut,
} from './frames/types.ts'
import { StreamFailed } from './frames/types.ts'
import { identityResponse, isIdentityQuery } from './identity.ts'

export type TcpOptions = {
  readonly self: Self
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
  readonly missed: number
  /** How long an empty append is delayed in case a real append replaces it. 0 disables the delay. */
  readonly noticeMs?: number
  /** DNS resolver, called for each dial. Defaults to the system's. */
  readonly lookup?: LookupFunction
}

/** Maximum number of other members. */
export const MAX_PEERS = 64

export class TcpTransport implements ClusterTransport {
  private readonly o: TcpOptions
  private readonly clock: WireClock
  private readonly writer: FrameWriter
  private readonly acceptor: Acceptor
  private readonly connections = new Map<number, PeerConnections>()
  private readonly rejections = new RejectionLog()
  private digest: { high: number; low: number }
  private pingTimer: ReturnType<typeof setInterval> | undefined
  private lastBeatMs: number
  private closed = false
  /** Number of received frames with a wrong cluster ID. */
  strayFrames = 0

  constructor(options: TcpOptions) {
    const { self, security, receiver, now, random } = options
    if (security !== 'plain' && security.keys().length === 0) throw new Error('no network key is configured')
    this.o = options
    this.clock = new WireClock(now(), random())
    this.writer = new FrameWriter(self, this.clock, now, receiver)
    this.digest = clusterDigest(self.clusterId)
    this.lastBeatMs = now()
    this.acceptor = new Acceptor({
      ...{ security, refusals: this.rejections },
      pen: this.writer,
      now,
      countersOf: (member) => this.connections.get(member)?.counters ?? null,
      whoIs: (member) => {
        const { name = '', address } = this.connections.get(member)?.peer ?? {}
        return name === '' ? null : { name, host: address!.host }
      },
      deadMs: options.keepaliveMs * (options.missed + 1),
      admit: (hello, rival) => {
        const cut = this.connections.get(hello.from)?.fault?.cut
        if (cut === 'in' || cut === 'both')
          return { code: 'cut by a fault on request', sentence: 'cut by a fault on request' }
        const rejection = receiver.admit(hello, rival)
        if (rejection === null) this.connections.get(hello.from)?.certifies(hello.tlsPort ?? 0)
        return rejection
      },
      started: (member, incarnation, from) => {
        receiver.started(member, incarnation)
        if (from !== '') this.connections.get(member)?.meet(from)
      },
      frame: (frame) => this.frame(frame),
      received: () => receiver.received(),
      turnedAway: (from, sentence) => receiver.turnedAway(from, sentence),
      stream: (begin) => receiver.stream(begin),
      question: async (question) =>
        isIdentityQuery(question) ? identityResponse(this.writer.self) : receiver.question(question),
    })
  }

  /** Starts listening and resolves with the bound address. Rejects if a port cannot be bound. */
  async listen(): Promise<Address> {
    const { listen, security } = this.o
    const [first, second] = this.acceptor.servers
    const port = await listening(first!, listen)
    const tlsPort = security === 'plain' ? undefined : security.certificates?.port
    if (second !== undefined && tlsPort !== undefined)
      this.writer.tlsPort = await listening(second, { host: listen.host, port: tlsPort })
    this.pingTimer = setInterval(() => this.beat(), this.o.keepaliveMs)
    return { host: listen.host, port }
  }

  async close(): Promise<void> {
    if (this.closed) return
    this.closed = true
    clearInterval(this.pingTimer)
    for (const way of this.connections.values()) way.stop('this replica is shutting down')
    this.connections.clear()
    await this.acceptor.close()
  }

  /** Sets this replica's identity after bootstrap or joining. Call it before `setPeers`. */
  identify(self: Self): void {
    this.digest = clusterDigest(self.clusterId)
    this.writer.identify(self)
  }

  setPeers(peers: readonly Peer[]): void {
    if (this.closed) return
    if (peers.length > MAX_PEERS)
      throw new RangeError(`${peers.length} peers exceed the maximum of ${MAX_PEERS}`)
    this.acceptor.expect(peers.map((p) => p.address.host))
    const wanted = new Map(peers.filter((p) => p.id !== this.writer.self.id).map((p) => [p.id, p]))
    for (const [id, way] of [...this.connections]) {
      const peer = wanted.get(id)
      if (peer === undefined) {
        way.stop('the peer is no longer a member')
        this.connections.delete(id)
        this.acceptor.drop(id, 'the peer is no longer a member')
      } else if (same(peer, way.peer)) {
        way.moved(peer.elsewhere ?? null)
        wanted.delete(id)
      } else {
        way.stop('the address of the peer has changed')
        this.connections.delete(id)
      }
    }
    for (const peer of wanted.values()) {
      const way = this.way(peer)
      this.connections.set(peer.id, way)
      way.start()
    }
  }

  send(group: number, to: number, message: Uint8Array): void {
    this.connections.get(to)?.raft(group, message)
  }

  sendBatch(group: number, to: number, incarnation: number, number: number, section: Uint8Array): boolean {
    return this.connections.get(to)?.batch(group, incarnation, number, section) ?? false
  }

  sendNotice(group: number, to: number, incarnation: number, number: number, verdict: number): void {
    this.connections.get(to)?.batchNotice(group, incarnation, number, verdict)
  }

  keepalive(group: number, to: number, body?: Uint8Array): void {
    this.connections.get(to)?.keepalive(group, body)
  }

  /** Sends a message to another member's front end. Returns false if it was dropped. */
  relay(to: number, body: Uint8Array): boolean {
    return this.connections.get(to)?.relay(body) ?? false
  }

  /** Returns the members that relay frames can currently reach. */
  relayed(): readonly number[] {
    return [...this.connections].filter(([, way]) => way.relays).map(([id]) => id)
  }

  flush(): void {
    this.writer.flush()
  }

  openStream(group: number, to: number, head: Uint8Array, totalBytes: number): StreamOut {
    const way = this.connections.get(to)
    if (way === undefined) throw new StreamFailed(`cannot open a stream to the unknown member ${to}`)
    return way.streams.open(group, head, totalBytes)
  }

  /**
   * Injects a fault between this replica and `member`, or clears it if `fault` is null. Returns false if the
   * member is unknown.
   */
  setFault(member: number, fault: Fault | null): boolean {
    const way = this.connections.get(member)
    if (way === undefined) return false
    way.setFault(fault)
    if (fault?.cut === 'in' || fault?.cut === 'both') this.acceptor.drop(member, 'cut by a fault on request')
    return true
  }

  /**
   * Closes a member's incoming connections because their incarnation was superseded. It is checked again if
   * it redials.
   */
  turnOut(member: number): void {
    this.acceptor.drop(member, 'superseded by another incarnation of this member')
  }

  /** Returns true if this incarnation of the member is connected. */
  isHere(member: number, nonce: string): boolean {
    return this.acceptor.isHere(member, nonce)
  }

  status(): readonly PeerStatus[] {
    return [...this.connections.values()].map((way) => way.status())
  }

  /** Recently rejected connections, incoming and outgoing. */
  get refusedDials(): readonly RefusedDial[] {
    return this.rejections.list
  }

  /**
   * Records an outgoing connection that failed because of a different network key or a rejected certificate.
   */
  untrusted({ sentence, wrongKey, certificate = false }: DialFailure, way: DialRoute, name: string): void {
    const identity = typeof way.by === 'string' ? '' : way.by.identity
    const dial = { from: addressText(way.address), name, identity, sentence }
    this.rejections.add({ ...dial, outgoing: true, wrongKey, certificate }, this.o.now())
  }

  private frame(frame: Frame): void {
    const { now, receiver } = this.o
    if (frame.clusterHigh !== this.digest.high || frame.clusterLow !== this.digest.low) {
      this.strayFrames++
      return
    }
    const way = this.connections.get(frame.from)
    const nowMs = now()
    if (way !== undefined) {
      way.heardMs = nowMs
      way.level = frame.level
    }
    frame.echoMs = frame.echoUs < 0 ? Number.NEGATIVE_INFINITY : this.clock.fromWire(frame.echoUs, nowMs)
    receiver.frame(frame)
  }

  private beat(): void {
    const nowMs = this.o.now()
    const wasPaused = nowMs - this.lastBeatMs > 2 * this.o.keepaliveMs
    this.lastBeatMs = nowMs
    // After a pause, this process has not yet read the frames that would keep its connections alive, so skip
    // one check.
    if (wasPaused) return
    for (const way of this.connections.values()) way.beat(nowMs)
    this.acceptor.sweep(nowMs)
    this.writer.flush()
  }

  private way(peer: Peer): PeerConnections {
    const { security, lookup, now, random, keepaliveMs, missed, noticeMs, receiver } = this.o
    const way: PeerConnections = new PeerConnections(peer, {
      pen: this.writer,
      clock: this.clock,
      security,
      lookup,
      now,
      random,
      // One extra interval, because the first ping can be up to one interval after the last frame.
      deadMs: keepaliveMs * (missed + 1),
      noticeMs: noticeMs ?? 0,
      up: (channel) => {
        this.acceptor.reached(way.reachedAt(channel))
        const { address, by } = way.wayOf(channel) ?? { address: peer.address, by: 'plain' }
        const what = by === 'certificate' ? by : 'key'
        this.rejections.settled(addressText(address), peer.name, what, true)
        receiver.up(peer.id, channel)
      },
      down: (channel, reason) => receiver.down(peer.id, channel, reason),
      refused: (rejection: Rejection) => receiver.refused(peer.id, rejection),
      untrusted: (failure, by) => this.untrusted(failure, by, peer.name),
      changed: () => receiver.changed(peer.id),
    })
    return way
  }
}

const same = (a: Peer, b: Peer): boolean =>
  a.name === b.name && a.address.host === b.address.host && a.address.port === b.address.port

/** Starts listening and resolves with the bound port. */
const listening = (server: Server, { host, port }: Address): Promise<number> =>
  new Promise((resolve, reject) => {
    server.once('error', reject)
    server.listen({ host, port }, () => {
      server.off('error', reject)
      resolve((server.address() as AddressInfo).port)
    })
  })
