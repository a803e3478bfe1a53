// A replica's connection to the other replicas: the replica port, authentication, queries from joining
// replicas, snapshot streams and address changes. It is created before the member, because bootstrap needs
// it, and serves the member afterwards. Membership decisions are made elsewhere.

import { randomBytes } from 'node:crypto'
import { monotonicMs } from '../../../threads/state.ts'
import {
  type AdvertisedAddress,
  AdvertisedAddresses,
  type IncarnationState,
} from '../../directory/advertised-addresses.ts'
import { type Directory, nameOf, parseMemberAddress } from '../../directory/directory.ts'
import { queryIdentity, queryReplica, type ReplicaQueryOptions } from '../../membership/bootstrap/probe.ts'
import { UnknownMembers } from '../../membership/unknown-members.ts'
import type { Credentials } from '../../transport/auth/security.ts'
import type { Frame, Stamp } from '../../transport/frames/frame.ts'
import type { Hello, IncarnationInfo, Rejection } from '../../transport/frames/frame-body.ts'
import {
  APPENDS,
  type Channel,
  type CompetingIncarnation,
  type Fault,
  type LocalIdentity,
  type Peer,
  type Receiver,
  type StreamBegin,
  type StreamSink,
} from '../../transport/frames/types.ts'
import { MAX_PEERS, TcpTransport } from '../../transport/tcp.ts'
import type { ClusterOptions } from './messages.ts'

/** Receiver of network events: first the bootstrap code, then the member. */
export type NetworkHandler = {
  frame(frame: Frame): void
  received(): void
  stamp(to: number, stamp: Stamp): void
  admit(hello: Hello, rival: CompetingIncarnation | null): Rejection | null
  connected(member: number): void
  started(member: number): void
  refused(member: number, rejection: Rejection): void
  stream(begin: StreamBegin): StreamSink | Rejection
  onQuery(query: Uint8Array): Promise<Uint8Array>
  /** Reports that a member, possibly this one, has an address other than the one in the directory. */
  moved?(message: string): void
  /**
   * Returns whether the process that advertised an address is the member's current one, unconfirmed or
   * superseded.
   */
  incarnationState?(advertised: AdvertisedAddress): IncarnationState
  /** Returns the leader's ID, or 0 if it is unknown. */
  leader?(): number
  /** Returns true once the entries that were in the log at startup are applied. */
  isReplayDone?(): boolean
}

/** Interval at which the addresses in the peers file are queried to find disconnected members. */
const SEARCH_INTERVAL_MS = 5000

const NOT_A_MEMBER_YET: Rejection = {
  code: 'no cluster yet',
  message: 'this replica is not a cluster member yet',
}

export class Network {
  private readonly options: ClusterOptions
  private readonly security: Credentials
  private readonly seedAddresses: () => readonly string[]
  private readonly self: LocalIdentity
  private identity = { clusterId: '', id: 0 }
  private handler: NetworkHandler
  private incarnation = 0
  private hasUnreportedMoves = false
  /** The last address change message reported for each member. */
  private readonly lastMoveMessages = new Map<number, string>()
  private readonly unknownMembers = new UnknownMembers()
  private readonly advertisedAddresses = new AdvertisedAddresses(
    (advertised) => this.handler.incarnationState?.(advertised) ?? 'unconfirmed',
  )
  /** The members' changed addresses at the last check, serialized to detect changes. */
  private lastMovedMembersKey = ''
  private nonce = ''
  /** Addresses from the peers file at which members were found, by member ID. */
  private readonly discoveredAddresses = new Map<number, string>()
  private lastSearchMs = Number.NEGATIVE_INFINITY
  private membership: { readonly directory: Directory; readonly id: number } | null = null
  readonly transport: TcpTransport

  /**
   * `security` and `seedAddresses` (`--peers-file`) are consulted on each use, so that updates take effect.
   * `query` handles queries until there is a member.
   */
  constructor(
    options: ClusterOptions,
    security: Credentials,
    name: string,
    clusterVersion: number,
    query: (bytes: Uint8Array) => Promise<Uint8Array>,
    seedAddresses: () => readonly string[],
  ) {
    this.options = options
    this.seedAddresses = seedAddresses
    this.security = security
    this.self = {
      clusterId: '',
      id: 0,
      name,
      address: options.address,
      maxClusterVersion: clusterVersion,
      incarnation: 0,
    }
    this.handler = {
      frame: () => {},
      received: () => {},
      stamp: () => {},
      admit: () => NOT_A_MEMBER_YET,
      connected: () => {},
      started: () => {},
      refused: () => {},
      stream: () => NOT_A_MEMBER_YET,
      onQuery: query,
    }
    this.transport = new TcpTransport({
      self: this.self,
      listen: { host: options.host, port: options.replicaPort },
      security,
      receiver: this.createReceiver(),
      now: monotonicMs,
      random: () => randomBytes(4).readUInt32LE() / 2 ** 32,
      keepaliveMs: options.keepaliveMs,
      maxMissedKeepalives: options.maxMissedKeepalives,
    })
  }

  private createReceiver(): Receiver {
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
      rejected: (member, rejection) => this.handler.refused(member, rejection),
      changed: () => {},
      onIncomingRejected: () => {},
      stream: (begin) => this.handler.stream(begin),
      onQuery: (query) => this.handler.onQuery(query),
    }
  }

  /** Attaches the member, which receives all network events from now on. */
  attach(clusterId: string, id: number, incarnationInfo: IncarnationInfo, handler: NetworkHandler): void {
    this.handler = handler
    this.incarnation = incarnationInfo.incarnation
    this.nonce = incarnationInfo.nonce
    this.identity = { clusterId, id }
    this.transport.identify({
      ...this.self,
      clusterId,
      id,
      incarnation: incarnationInfo.incarnation,
      incarnationInfo,
    })
  }

  /** Updates the peers to connect to from the member directory. */
  setDirectory(directory: Directory, id: number): void {
    const before = this.membership?.directory
    this.membership = { directory, id }
    if (before !== undefined && this.handler.isReplayDone?.() === true)
      this.reportCommittedMoves(before, directory)
    const { incarnation, nonce } = this
    this.recordAddress({ id, address: this.options.address, incarnation, nonce })
    this.updateDialedPeers()
  }

  /** Reports address changes that have been committed to the log. */
  private reportCommittedMoves(before: Directory, now: Directory): void {
    for (const { id, address } of now.members) {
      const was = before.members.find((m) => m.id === id)?.address ?? address
      if (was !== address)
        this.handler.moved?.(
          `the cluster recorded the new address ${address} for ${nameOf(now, id)} (was ${was})`,
        )
    }
  }

  private updateDialedPeers(): void {
    if (this.membership === null) return
    const { directory, id } = this.membership
    const moved = new Map(this.addressesToDial().map((m) => [m.id, m.address]))
    const named = new Map(this.options.initialMembers.map((m) => [m.name, m.address]))
    const peers = this.unknownMembers.peers(directory, id).map((peer): Peer => {
      const alternativeAddress = parseMemberAddress(
        moved.get(peer.id) ?? this.discoveredAddresses.get(peer.id) ?? named.get(peer.name) ?? '',
      )
      return alternativeAddress === null ? peer : { ...peer, alternativeAddress }
    })
    this.transport.setPeers(peers.slice(0, MAX_PEERS))
  }

  /** Returns the members whose advertised or observed address differs from the directory. */
  changedMemberAddresses(): readonly AdvertisedAddress[] {
    const { membership, handler } = this
    return membership === null
      ? []
      : this.advertisedAddresses.changedAddresses(membership.directory, handler.leader?.() ?? 0)
  }

  private addressesToDial(): readonly AdvertisedAddress[] {
    const { membership, handler } = this
    return membership === null
      ? []
      : this.advertisedAddresses.addressesToDial(membership.directory, handler.leader?.() ?? 0)
  }

  /** Records a member's address, as advertised by itself or observed by another member. */
  recordAddress(advertised: AdvertisedAddress): void {
    const { membership } = this
    if (membership === null) return
    this.advertisedAddresses.record(membership.directory, advertised)
    this.checkForChanges()
  }

  /**
   * Checks for members with a changed address and dials them there. Also called periodically, because an
   * address becomes usable when the leader confirms its sender or when the leader is lost.
   */
  checkForChanges(): void {
    const now = [this.changedMemberAddresses(), this.addressesToDial()]
      .map((some) => some.map((m) => `${m.id} ${m.address}`).join())
      .join(';')
    if (now === this.lastMovedMembersKey) return
    this.lastMovedMembersKey = now
    this.hasUnreportedMoves = true
    this.reportMoves()
    this.updateDialedPeers()
  }

  /** Looks for disconnected members by asking each address in the peers file for its identity. */
  async searchForMembers(nowMs: number): Promise<void> {
    if (nowMs < this.lastSearchMs + SEARCH_INTERVAL_MS || this.seedAddresses().length === 0) return
    this.lastSearchMs = nowMs
    if (this.transport.status().every((peer) => peer.state === 'connected' || peer.state === 'cut')) return
    const { clusterId, id: self } = this.identity
    const queryOptions = this.queryOptions()
    const found = this.seedAddresses().map(async (address) => {
      const to = parseMemberAddress(address)
      if (to === null || address === this.options.address) return
      const response = await queryIdentity(to, queryOptions)
      if (response.kind === 'member' && response.clusterId === clusterId && response.id !== self)
        this.discoveredAddresses.set(response.id, address)
    })
    await Promise.all(found)
    if (found.length > 0) this.updateDialedPeers()
  }

  private queryOptions(): ReplicaQueryOptions {
    const { security, self } = this
    const onUntrusted: ReplicaQueryOptions['onUntrusted'] = (failure, route) =>
      this.transport.onUntrusted(failure, route, '')
    return { security, now: monotonicMs, name: self.name, onUntrusted }
  }

  private admit(hello: Hello, rival: CompetingIncarnation | null): Rejection | null {
    const rejection = this.handler.admit(hello, rival)
    const { membership } = this
    if (rejection !== null || membership === null) return rejection
    if (this.unknownMembers.recordConnection(membership.directory, hello)) this.updateDialedPeers()
    const { from: id, address = '', incarnation, life: incarnationInfo } = hello
    this.recordAddress({
      id,
      address,
      incarnation,
      seen: true,
      ...(incarnationInfo === undefined ? {} : { nonce: incarnationInfo.nonce }),
    })
    return null
  }

  /**
   * Reports the members whose address has changed, once the log has been replayed and the directory is
   * current.
   */
  reportMoves(): void {
    const { membership } = this
    if (!this.hasUnreportedMoves || membership === null || this.handler.isReplayDone?.() !== true) return
    this.hasUnreportedMoves = false
    for (const { id, address } of this.changedMemberAddresses()) {
      const was = membership.directory.members.find((m) => m.id === id)!.address
      const message = `${nameOf(membership.directory, id)} moved to ${address}; its recorded address is still ${was || 'unknown'}`
      if (this.lastMoveMessages.get(id) !== message) this.handler.moved?.(message)
      this.lastMoveMessages.set(id, message)
    }
  }

  /** Name of the active network key, which is a hash of it. */
  get keyName(): string {
    return this.security.keys()[0]?.identity.replace(/^skep-/, '') ?? ''
  }

  /** Sends one query to the replica at `address` (`host:port`) and returns the response. */
  query(address: string, query: Uint8Array): Promise<Uint8Array> {
    const to = parseMemberAddress(address)
    if (to === null)
      return Promise.reject(new Error(`invalid replica address "${address}": expected host:port`))
    return queryReplica(to, query, this.queryOptions())
  }

  /** Injects a network fault. Returns false if the member is unknown or fault injection is disabled. */
  injectFault(member: number, fault: Fault | null): boolean {
    return this.options.allowFaults && this.transport.setFault(member, fault)
  }
}
