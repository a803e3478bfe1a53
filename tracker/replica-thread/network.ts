// A replica's connection to the other replicas: the replica port, authentication, queries from joining
// replicas, snapshot streams and address changes. It is created before the member, because bootstrap needs
// it, and serves the member afterwards. Membership decisions are made elsewhere.

import {
  type AdvertisedAddress,
  AdvertisedAddresses,
  type IncarnationState,
} from '../consensus/directory/advertised-addresses.ts'
import { type Directory, memberDisplayName, parseMemberAddress } from '../consensus/directory/directory.ts'
import { queryIdentity } from '../consensus/membership/bootstrap/probe.ts'
import { MembersNotInDirectory } from '../consensus/membership/unknown-members.ts'
import type { DialOptions } from '../consensus/transport/dial.ts'
import type { Hello, IncarnationInfo, Rejection } from '../consensus/transport/frames/frame-body.ts'
import {
  APPENDS_CHANNEL,
  type InjectedNetworkFault,
  type LocalIdentity,
  type Peer,
  type ProcessWithSameMemberId,
  type TransportCallbacks,
} from '../consensus/transport/frames/types.ts'
import type { NetworkKeys } from '../consensus/transport/psk.ts'
import { MAX_PEERS } from '../consensus/transport/tcp.ts'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import type { ReplicaHost, ReplicaTransport } from './host.ts'
import type { ClusterOptions } from './messages.ts'

/** Handles events from other replicas once this replica is a cluster member. */
type NetworkEventHandler = Pick<
  TransportCallbacks,
  | 'onFrame'
  | 'onReadFinished'
  | 'fillRaftHeaderFields'
  | 'rejectionForHello'
  | 'onMemberStarted'
  | 'onRejectedByMember'
  | 'onPong'
  | 'onStreamBegin'
  | 'onQuery'
> & {
  onMemberConnected(member: number): void
  /** Reports that a member, possibly this one, has changed its network address. */
  onMemberAddressChanged(message: string): void
  /**
   * Returns whether the process that advertised an address is the member's current one, unconfirmed or
   * superseded.
   */
  incarnationState(advertised: AdvertisedAddress): IncarnationState
  /** Returns the leader's ID, or 0 if it is unknown. */
  currentLeaderId(): number
  /** Returns true once the entries that were in the log at startup are applied. */
  isLogReplayDone(): boolean
}

/** Interval at which the addresses in the peers file are queried to find disconnected members. */
const LOST_MEMBER_SEARCH_INTERVAL_MS = 5000

const NOT_A_MEMBER_YET_REJECTION: Rejection = {
  code: 'no cluster yet',
  message: 'this replica is not a cluster member yet',
}

export class Network {
  private readonly host: ReplicaHost
  private readonly options: ClusterOptions
  readonly networkKeys: NetworkKeys
  private readonly seedAddresses: () => readonly string[]
  private localIdentity: LocalIdentity
  /** Null during bootstrap. */
  private handler: NetworkEventHandler | null = null
  private hasUnreportedMoves = false
  /** The last address change message reported for each member. */
  private readonly lastMoveMessages = new Map<number, string>()
  private readonly unknownMembers = new MembersNotInDirectory()
  private readonly advertisedAddresses = new AdvertisedAddresses(
    (advertised) => this.handler?.incarnationState(advertised) ?? 'unconfirmed',
  )
  /** The members' changed addresses at the last check, serialized to detect changes. */
  private lastChangedAddressesText = ''
  /** Addresses from the peers file at which members were found, by member ID. */
  private readonly discoveredAddresses = new Map<number, string>()
  private lastMemberSearchAtMs = Number.NEGATIVE_INFINITY
  /** The replicated list of members. Null during bootstrap. */
  private directory: Directory | null = null
  readonly transport: ReplicaTransport

  /**
   * `networkKeys` and `seedAddresses` (`--peers-file`) are read on each use, so that updates take effect.
   * `query` handles queries until there is a member.
   */
  constructor(
    host: ReplicaHost,
    options: ClusterOptions,
    networkKeys: NetworkKeys,
    name: string,
    query: (bytes: Uint8Array) => Promise<Uint8Array>,
    seedAddresses: () => readonly string[],
  ) {
    this.host = host
    this.options = options
    this.seedAddresses = seedAddresses
    this.networkKeys = networkKeys
    this.localIdentity = {
      clusterId: '',
      id: 0,
      name,
      address: options.address,
      maxClusterVersion: host.maxClusterVersion,
      keepaliveMs: options.keepaliveMs,
      incarnation: 0,
    }
    this.transport = host.createTransport({
      localIdentity: this.localIdentity,
      listen: { host: options.replicaHost, port: options.replicaPort },
      networkKeys,
      resolver: host.resolver,
      callbacks: this.createTransportCallbacks(query),
      now: host.clock.now,
      random: () => host.randomBytes(4).readUInt32LE() / 2 ** 32,
      keepaliveMs: options.keepaliveMs,
      maxMissedKeepalives: MAX_MISSED_KEEPALIVES,
    })
  }

  private createTransportCallbacks(handleBootstrapQuery: TransportCallbacks['onQuery']): TransportCallbacks {
    return {
      onFrame: (frame) => this.handler?.onFrame(frame),
      onReadFinished: () => this.handler?.onReadFinished(),
      fillRaftHeaderFields: (to, stamp) => this.handler?.fillRaftHeaderFields(to, stamp),
      rejectionForHello: (hello, rival) => this.rejectionForHello(hello, rival),
      onChannelUp: (member, channel) => {
        if (channel === APPENDS_CHANNEL) this.handler?.onMemberConnected(member)
      },
      onChannelDown: () => {},
      onMemberStarted: (member, incarnation) => this.handler?.onMemberStarted(member, incarnation),
      onRejectedByMember: (member, rejection) => this.handler?.onRejectedByMember(member, rejection),
      onConnectionStateChanged: () => {},
      onPong: (member, sentAtMs) => this.handler?.onPong(member, sentAtMs),
      onIncomingRejected: () => {},
      onStreamBegin: (begin) => this.handler?.onStreamBegin(begin) ?? NOT_A_MEMBER_YET_REJECTION,
      onQuery: (query) => this.handler?.onQuery(query) ?? handleBootstrapQuery(query),
    }
  }

  /** Routes all network events to `handler`, now that this replica is a cluster member. */
  attachMember(
    clusterId: string,
    id: number,
    incarnationInfo: IncarnationInfo,
    handler: NetworkEventHandler,
  ): void {
    this.handler = handler
    const { incarnation } = incarnationInfo
    this.localIdentity = { ...this.localIdentity, clusterId, id, incarnation, incarnationInfo }
    this.transport.setLocalIdentity(this.localIdentity)
  }

  /** Updates the replicas to connect to from the replicated list of members and their addresses. */
  setMemberDirectory(directory: Directory): void {
    const before = this.directory
    this.directory = directory
    if (before !== null && this.handler!.isLogReplayDone()) this.reportCommittedMoves(before, directory)
    const { id, incarnation, incarnationInfo } = this.localIdentity
    this.recordAdvertisedAddress({
      id,
      address: this.options.address,
      incarnation,
      nonce: incarnationInfo!.nonce,
    })
    this.updateTransportPeers()
  }

  /** Reports address changes that have been committed to the log. */
  private reportCommittedMoves(before: Directory, now: Directory): void {
    for (const { id, address } of now.members) {
      const was = before.members.find((m) => m.id === id)?.address ?? address
      if (was !== address)
        this.handler?.onMemberAddressChanged(
          `the cluster recorded the new address ${address} for ${memberDisplayName(now, id)} (was ${was})`,
        )
    }
  }

  private updateTransportPeers(): void {
    const { directory, localIdentity } = this
    if (directory === null) return
    const moved = new Map(this.addressesToDial().map((m) => [m.id, m.address]))
    const named = new Map(this.options.initialMembers.map((m) => [m.name, m.address]))
    const peers = this.unknownMembers.peersToDial(directory, localIdentity.id).map((peer): Peer => {
      const alternativeAddress = parseMemberAddress(
        moved.get(peer.id) ?? this.discoveredAddresses.get(peer.id) ?? named.get(peer.name) ?? '',
      )
      return alternativeAddress === null ? peer : { ...peer, alternativeAddress }
    })
    this.transport.setPeers(peers.slice(0, MAX_PEERS))
  }

  /** Returns the members whose advertised or observed address differs from the one in the Raft log. */
  changedMemberAddresses(): readonly AdvertisedAddress[] {
    const { directory, handler } = this
    return directory === null
      ? []
      : this.advertisedAddresses.changedAddressesToReport(directory, handler!.currentLeaderId())
  }

  private addressesToDial(): readonly AdvertisedAddress[] {
    return this.advertisedAddresses.addressesToDial(this.directory!, this.handler!.currentLeaderId())
  }

  /** Records a member's address, as advertised by itself or observed by another member. */
  recordAdvertisedAddress(advertised: AdvertisedAddress): void {
    const { directory } = this
    if (directory === null) return
    this.advertisedAddresses.recordAddress(directory, advertised)
    this.checkForAddressChanges()
  }

  /**
   * Checks for members with a changed address and dials them there. Also called periodically, because an
   * address becomes usable when the leader confirms its sender or when the leader is lost.
   */
  checkForAddressChanges(): void {
    const now = [this.changedMemberAddresses(), this.addressesToDial()]
      .map((some) => some.map((m) => `${m.id} ${m.address}`).join())
      .join(';')
    if (now === this.lastChangedAddressesText) return
    this.lastChangedAddressesText = now
    this.hasUnreportedMoves = true
    this.reportAddressChanges()
    this.updateTransportPeers()
  }

  /** Looks for disconnected members by asking each address in the peers file for its identity. */
  async findLostMembers(nowMs: number): Promise<void> {
    if (
      nowMs < this.lastMemberSearchAtMs + LOST_MEMBER_SEARCH_INTERVAL_MS ||
      this.seedAddresses().length === 0
    )
      return
    this.lastMemberSearchAtMs = nowMs
    if (this.transport.status().every((peer) => peer.state === 'connected' || peer.state === 'cut')) return
    const { clusterId, id: self } = this.localIdentity
    const queryOptions = this.queryOptions()
    const found = this.seedAddresses().map(async (address) => {
      const to = parseMemberAddress(address)
      if (to === null || address === this.options.address) return
      const response = await queryIdentity(to, queryOptions)
      if (response.kind === 'member' && response.clusterId === clusterId && response.id !== self)
        this.discoveredAddresses.set(response.id, address)
    })
    await Promise.all(found)
    if (found.length > 0) this.updateTransportPeers()
  }

  private queryOptions(): DialOptions {
    return {
      networkKeys: this.networkKeys,
      resolver: this.host.resolver,
      now: this.host.clock.now,
      name: this.localIdentity.name,
      onIncompatible: (address, failure, key) => this.transport.recordIncompatible(address, failure, key),
    }
  }

  private rejectionForHello(hello: Hello, rival: ProcessWithSameMemberId | null): Rejection | null {
    const { directory, handler } = this
    if (directory === null) return NOT_A_MEMBER_YET_REJECTION
    const rejection = handler!.rejectionForHello(hello, rival)
    if (rejection !== null) return rejection
    if (this.unknownMembers.recordConnection(directory, hello)) this.updateTransportPeers()
    const { from: id, address = '', incarnation, incarnationInfo } = hello
    this.recordAdvertisedAddress({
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
  reportAddressChanges(): void {
    const { directory } = this
    if (!this.hasUnreportedMoves || directory === null || !this.handler!.isLogReplayDone()) return
    this.hasUnreportedMoves = false
    for (const { id, address } of this.changedMemberAddresses()) {
      const was = directory.members.find((m) => m.id === id)!.address
      const message = `${memberDisplayName(directory, id)} moved to ${address}; its recorded address is still ${was || 'unknown'}`
      if (this.lastMoveMessages.get(id) !== message) this.handler?.onMemberAddressChanged(message)
      this.lastMoveMessages.set(id, message)
    }
  }

  /** A hash that identifies the active network key. */
  get networkKeyFingerprint(): string {
    return this.networkKeys.primary.identity.replace(/^skep-/, '')
  }

  /** Sends one query to the replica at `address` (`host:port`) and returns the response. */
  queryReplicaAt(address: string, query: Uint8Array): Promise<Uint8Array> {
    const to = parseMemberAddress(address)
    if (to === null)
      return Promise.reject(new Error(`invalid replica address "${address}": expected host:port`))
    return this.host.queryReplica(to, query, this.queryOptions())
  }

  /** Injects a network fault. Returns false if the member is unknown or fault injection is disabled. */
  injectFault(member: number, fault: InjectedNetworkFault | null): boolean {
    return this.options.allowFaults && this.transport.setFault(member, fault)
  }
}
