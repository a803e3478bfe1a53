// A replica's connection to the other replicas: the replica port, authentication, queries from joining
// replicas, snapshot streams and address changes. It is created before the member, because bootstrap needs
// it, and serves the member afterwards. Membership decisions are made elsewhere.

import { randomBytes } from 'node:crypto'
import { addressOf, type Directory, nameOf } from '../../directory/directory.ts'
import { queryIdentity, queryReplica, type ReplicaQueryOptions } from '../../membership/bootstrap/probe.ts'
import { UnknownMembers } from '../../membership/unknown-members.ts'
import {
  type AdvertisedAddress,
  AdvertisedAddresses,
  type IncarnationState,
} from '../../directory/advertised-addresses.ts'
import type { Frame, Stamp } from '../../transport/frames/frame.ts'
import type { Hello, IncarnationInfo, Rejection } from '../../transport/frames/frame-body.ts'
import type { Credentials } from '../../transport/auth/security.ts'
import { MAX_PEERS, TcpTransport } from '../../transport/tcp.ts'
import {
  APPENDS,
  type Channel,
  type CompetingIncarnation,
  type Fault,
  type Peer,
  type Receiver,
  type Self,
  type StreamBegin,
  type StreamSink,
} from '../../transport/frames/types.ts'
import { monotonicMs } from '../../../threads/state.ts'
import type { ClusterOptions } from './messages.ts'

/** Receiver of network events: first the bootstrap code, then the member. */
export type NetworkHandler = {
  frame(frame: Frame): void
  received(): void
  stamp(to: number, stamp: Stamp): void
  admit(hello: Hello, rival: CompetingIncarnation | null): Rejection | null
  connected(member: number): void
  started(member: number): void
  refused(member: number, refusal: Rejection): void
  stream(begin: StreamBegin): StreamSink | Rejection
  question(question: Uint8Array): Promise<Uint8Array>
  /** Reports that a member, possibly this one, has an address other than the one in the directory. */
  moved?(message: string): void
  /** Returns whether the incarnation that advertised an address can be trusted. */
  standing?(advertised: AdvertisedAddress): IncarnationState
  /** Returns the leader's ID, or 0 if it is unknown. */
  leader?(): number
  /** Returns true once the entries that were in the log at startup are applied. */
  settled?(): boolean
}

/** Interval between searches for disconnected members. */
const SEARCH_INTERVAL_MS = 5000

const NOT_A_MEMBER_YET: Rejection = {
  code: 'no cluster yet',
  sentence: 'this replica is not a cluster member yet',
}

export class Network {
  private readonly options: ClusterOptions
  private readonly security: Credentials
  private readonly introducers: () => readonly string[]
  private readonly self: Self
  private identified = { clusterId: '', id: 0 }
  private handler: NetworkHandler
  private incarnation = 0
  private unreported = false
  /** The last address change message reported for each member. */
  private readonly lastReported = new Map<number, string>()
  private readonly unknownMembers = new UnknownMembers()
  private readonly advertisedAddresses = new AdvertisedAddresses(
    (advertised) => this.handler.standing?.(advertised) ?? 'open',
  )
  /** The moved members at the last check, serialized to detect changes. */
  private lastMoved = ''
  private nonce = ''
  /** Addresses from the peers file at which members were found, by member ID. */
  private readonly discovered = new Map<number, string>()
  private lastSearchMs = Number.NEGATIVE_INFINITY
  private followed: { readonly directory: Directory; readonly id: number } | null = null
  readonly transport: TcpTransport

  /**
   * `security` and `introducers` (`--peers-file`) are consulted on each use, so that updates take effect.
   * `question` handles queries until there is a member.
   */
  constructor(
    options: ClusterOptions,
    security: Credentials,
    name: string,
    level: number,
    question: (bytes: Uint8Array) => Promise<Uint8Array>,
    introducers: () => readonly string[],
  ) {
    this.options = options
    this.introducers = introducers
    this.security = security
    this.self = { clusterId: '', id: 0, name, address: options.address, level, incarnation: 0 }
    this.handler = {
      frame: () => {},
      received: () => {},
      stamp: () => {},
      admit: () => NOT_A_MEMBER_YET,
      connected: () => {},
      started: () => {},
      refused: () => {},
      stream: () => NOT_A_MEMBER_YET,
      question,
    }
    this.transport = new TcpTransport({
      self: this.self,
      listen: { host: options.host, port: options.replicaPort },
      security,
      receiver: this.receiver(),
      now: monotonicMs,
      random: () => randomBytes(4).readUInt32LE() / 2 ** 32,
      keepaliveMs: options.keepaliveMs,
      missed: options.missed,
    })
  }

  private receiver(): Receiver {
    return {
      frame: (frame) => this.handler.frame(frame),
      received: () => this.handler.received(),
      stamp: (_group, to, stamp) => this.handler.stamp(to, stamp),
      admit: (hello, rival) => this.admit(hello, rival),
      up: (member, channel: Channel) => {
        if (channel === APPENDS) this.handler.connected(member)
      },
      down: () => {},
      started: (member) => this.handler.started(member),
      refused: (member, refusal) => this.handler.refused(member, refusal),
      changed: () => {},
      turnedAway: () => {},
      stream: (begin) => this.handler.stream(begin),
      question: (question) => this.handler.question(question),
    }
  }

  /** Attaches the member, which receives all network events from now on. */
  serve(clusterId: string, id: number, life: IncarnationInfo, handler: NetworkHandler): void {
    this.handler = handler
    this.incarnation = life.incarnation
    this.nonce = life.nonce
    this.identified = { clusterId, id }
    this.transport.identify({ ...this.self, clusterId, id, incarnation: life.incarnation, life })
  }

  /** Updates the peers to connect to from the member directory. */
  follow(directory: Directory, id: number): void {
    const before = this.followed?.directory
    this.followed = { directory, id }
    if (before !== undefined && this.handler.settled?.() === true)
      this.reportCommittedMoves(before, directory)
    const { incarnation, nonce } = this
    this.hear({ id, address: this.options.address, incarnation, nonce })
    this.dial()
  }

  /** Reports address changes that have been committed to the log. */
  private reportCommittedMoves(before: Directory, now: Directory): void {
    for (const { id, address } of now.members) {
      const was = before.members.find((m) => m.id === id)?.address ?? address
      if (was !== address)
        this.handler.moved?.(`the cluster recorded the new address ${address} for ${nameOf(now, id)} (was ${was})`)
    }
  }

  private dial(): void {
    if (this.followed === null) return
    const { directory, id } = this.followed
    const moved = new Map(this.dialled().map((m) => [m.id, m.address]))
    const named = new Map(this.options.initialMembers.map((m) => [m.name, m.address]))
    const peers = this.unknownMembers.peers(directory, id).map((peer): Peer => {
      const elsewhere = addressOf(
        moved.get(peer.id) ?? this.discovered.get(peer.id) ?? named.get(peer.name) ?? '',
      )
      return elsewhere === null ? peer : { ...peer, elsewhere }
    })
    this.transport.setPeers(peers.slice(0, MAX_PEERS))
  }

  /** Returns the members whose advertised or observed address differs from the directory. */
  moved(): readonly AdvertisedAddress[] {
    const { followed, handler: behind } = this
    return followed === null ? [] : this.advertisedAddresses.moved(followed.directory, behind.leader?.() ?? 0)
  }

  private dialled(): readonly AdvertisedAddress[] {
    const { followed, handler: behind } = this
    return followed === null
      ? []
      : this.advertisedAddresses.dialled(followed.directory, behind.leader?.() ?? 0)
  }

  /** Records a member's address, as advertised by itself or observed by another member. */
  hear(advertised: AdvertisedAddress): void {
    const { followed } = this
    if (followed === null) return
    this.advertisedAddresses.hear(followed.directory, advertised)
    this.look()
  }

  /**
   * Checks for moved members and redials them. Also called periodically, because an incarnation may have been
   * confirmed or the leader lost.
   */
  look(): void {
    const now = [this.moved(), this.dialled()]
      .map((some) => some.map((m) => `${m.id} ${m.address}`).join())
      .join(';')
    if (now === this.lastMoved) return
    this.lastMoved = now
    this.unreported = true
    this.note()
    this.dial()
  }

  /** Looks for disconnected members by asking each address in the peers file for its identity. */
  async seek(nowMs: number): Promise<void> {
    if (nowMs < this.lastSearchMs + SEARCH_INTERVAL_MS || this.introducers().length === 0) return
    this.lastSearchMs = nowMs
    if (this.transport.status().every((way) => way.state === 'connected' || way.state === 'cut')) return
    const { clusterId, id: self } = this.identified
    const queryOptions = this.queryOptions()
    const found = this.introducers().map(async (address) => {
      const to = addressOf(address)
      if (to === null || address === this.options.address) return
      const response = await queryIdentity(to, queryOptions)
      if (response.kind === 'member' && response.clusterId === clusterId && response.id !== self)
        this.discovered.set(response.id, address)
    })
    await Promise.all(found)
    if (found.length > 0) this.dial()
  }

  private queryOptions(): ReplicaQueryOptions {
    const { security, self } = this
    const untrusted: ReplicaQueryOptions['untrusted'] = (failure, way) =>
      this.transport.untrusted(failure, way, '')
    return { security, now: monotonicMs, name: self.name, untrusted }
  }

  private admit(hello: Hello, rival: CompetingIncarnation | null): Rejection | null {
    const refusal = this.handler.admit(hello, rival)
    const { followed } = this
    if (refusal !== null || followed === null) return refusal
    if (this.unknownMembers.came(followed.directory, hello)) this.dial()
    const { from: id, address = '', incarnation, life } = hello
    this.hear({ id, address, incarnation, seen: true, ...(life === undefined ? {} : { nonce: life.nonce }) })
    return null
  }

  /** Reports moved members, once the log has been replayed and the directory is current. */
  note(): void {
    const { followed } = this
    if (!this.unreported || followed === null || this.handler.settled?.() !== true) return
    this.unreported = false
    for (const { id, address } of this.moved()) {
      const was = followed.directory.members.find((m) => m.id === id)!.address
      const message = `${nameOf(followed.directory, id)} moved to ${address}; its recorded address is still ${was || 'unknown'}`
      if (this.lastReported.get(id) !== message) this.handler.moved?.(message)
      this.lastReported.set(id, message)
    }
  }

  /** Name of the active network key, which is a hash of it. */
  get keyName(): string {
    return this.security.keys()[0]?.identity.replace(/^skep-/, '') ?? ''
  }

  /** Sends one query to the replica at `address` (`host:port`) and returns the response. */
  ask(address: string, question: Uint8Array): Promise<Uint8Array> {
    const to = addressOf(address)
    if (to === null) return Promise.reject(new Error(`invalid replica address "${address}": expected host:port`))
    return queryReplica(to, question, this.queryOptions())
  }

  /** Injects a network fault. Returns false if the member is unknown or fault injection is disabled. */
  fault(member: number, fault: Fault | null): boolean {
    return this.options.allowFaults && this.transport.setFault(member, fault)
  }
}
