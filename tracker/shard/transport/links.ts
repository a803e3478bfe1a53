// A replica's links to the replicas of the other shards. It dials every address in the routing table, learns
// from pings which replicas serve requests, accepts links, and routes channels over them. Replica thread
// only.

import { parseMemberAddress } from '../../consensus/directory/directory.ts'
import type { AcceptOptions } from '../../consensus/transport/accept.ts'
import type { FramedConnection } from '../../consensus/transport/connection.ts'
import type { DialOptions } from '../../consensus/transport/dial.ts'
import {
  type Frame,
  PING_FRAME,
  PONG_FRAME,
  SHARD_HELLO_FRAME,
  SHARD_REQUESTS_FRAME,
  SHARD_RESPONSES_FRAME,
} from '../../consensus/transport/frames/frame.ts'
import { Link, startLivenessChecks } from '../../consensus/transport/link.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { Channel, ChannelAddress, ChannelRouter } from './channels.ts'
import { MAX_QUEUED_BYTES, ShardConnection, shardFrameWriter, wordsOf } from './connection.ts'

const PING_INTERVAL_MS = 400
/** A replica gets no new requests after this long without a frame from it. */
const SUSPECT_AFTER_MS = 1500
/** A link is closed and dialed again after this long without a frame. */
const DEAD_AFTER_MS = 6000
/** Maximum time that a new channel waits for a link. */
const CHANNEL_CONNECT_TIMEOUT_MS = 3000
const MAX_WAITING_CHANNELS = 16_384
/** A link to an address outside the routing table is closed after this long without channels. */
const UNUSED_LINK_TIMEOUT_MS = 30_000
const OTHER_DEPLOYMENT = 'the replica belongs to another deployment; check --shard-join'

export type LinksOptions = Pick<DialOptions, 'networkKeys' | 'resolver' | 'onIncompatible'> & {
  readonly routes: {
    readonly isSharded: boolean
    readonly localShard: number
    readonly deploymentId: string
    readonly version: number
    shards(): readonly { readonly id: number; readonly addresses: readonly string[] }[]
  }
  /** True if this replica holds a lease. */
  readonly isServing: () => boolean
  /** True if this replica commits slowly. Other shards then use it only if they have no better one. */
  readonly isSlow: () => boolean
  readonly onChannel: ChannelRouter
  readonly onRequests: (words: Int32Array, respond: (words: Int32Array, count: number) => void) => void
  readonly onResponses: (words: Int32Array) => void
  /** Called when the link with this `RemoteReplica.linkNumber` has closed. */
  readonly onLinkLost: (linkNumber: number) => void
  /** Called after each round of pings. */
  readonly onLinksChecked: (nowMs: number) => void
}

/** What this replica knows about one address that it dials. */
export class RemoteReplica {
  /** Null if the address is invalid. */
  link: Link | null = null
  /** Null until the replica has responded to the first ping. */
  connection: ShardConnection | null = null
  /** A positive number that is unique to the current connection. */
  linkNumber = 0
  /** The shard that the replica says it belongs to. */
  shard = -1
  isServing = false
  isSlow = false
  /** A lower bound on the replica's monotonic clock minus this replica's, in milliseconds modulo 2^32. */
  clockOffsetMs = 0
  lastHeardMs = 0
  lastUsedMs = monotonicMs()
}

type WaitingChannel = {
  readonly address: ChannelAddress
  readonly channel: Channel
  readonly sinceMs: number
}

export class ShardLinks {
  private readonly options: LinksOptions
  private readonly replicasByAddress = new Map<string, RemoteReplica>()
  private replicasByShard = new Map<number, readonly RemoteReplica[]>()
  private routesVersion = Number.NaN
  private waitingChannels: WaitingChannel[] = []
  private readonly timer = startLivenessChecks(PING_INTERVAL_MS, monotonicMs, (nowMs, wasPaused) =>
    this.maintainLinks(nowMs, wasPaused),
  ).unref()
  private lastLinkNumber = 0
  /**
   * Each process keeps to one replica per shard, so that its clients read their own writes. Processes choose
   * independently, which spreads the load.
   */
  private readonly replicaChoice = Math.floor(Math.random() * 2520)
  private isClosed = false

  constructor(options: LinksOptions) {
    this.options = options
  }

  get otherShards(): number[] {
    this.followRoutingTable()
    return [...this.replicasByShard.keys()]
  }

  /**
   * Returns the replicas of another shard that serve requests, starting with this process's preferred one.
   */
  servingReplicasOf(shard: number, nowMs: number): RemoteReplica[] {
    this.followRoutingTable()
    const replicas = this.replicasByShard.get(shard) ?? []
    const serving = replicas
      .map((_, i) => replicas[(this.replicaChoice + i) % replicas.length]!)
      .filter((replica) => {
        const isAlive = replica.connection !== null && nowMs - replica.lastHeardMs < SUSPECT_AFTER_MS
        return isAlive && replica.isServing && replica.shard === shard
      })
    const fast = serving.filter(({ isSlow }) => !isSlow)
    return fast.length > 0 ? fast : serving
  }

  readonly route: ChannelRouter = (address, channel) => {
    const nowMs = monotonicMs()
    if (this.tryRoute(address, channel, nowMs)) return
    if (this.isClosed) channel.close('this replica is stopping')
    else if (this.waitingChannels.length >= MAX_WAITING_CHANNELS)
      channel.close(`${MAX_WAITING_CHANNELS} requests already wait for other shards`)
    else this.waitingChannels.push({ address, channel, sinceMs: nowMs })
  }

  private tryRoute(address: ChannelAddress, channel: Channel, nowMs: number): boolean {
    const { target } = address
    const { routes, isServing, onChannel } = this.options
    if (target === routes.localShard) {
      if (!isServing()) return false
      onChannel(address, channel)
      return true
    }
    const replica =
      typeof target === 'number' ? this.servingReplicasOf(target, nowMs)[0] : this.replicaAt(target)
    if (replica !== undefined) replica.lastUsedMs = nowMs
    replica?.connection?.multiplexer.route({ ...address, clockOffsetMs: replica.clockOffsetMs }, channel)
    return replica?.connection != null
  }

  private routeWaitingChannels(nowMs: number): void {
    for (const waiting of this.waitingChannels.splice(0)) {
      const { address, channel, sinceMs } = waiting
      if (channel.isClosed || this.tryRoute(address, channel, nowMs)) continue
      const link = typeof address.target === 'string' ? this.replicaAt(address.target).link : null
      if (nowMs - sinceMs < CHANNEL_CONNECT_TIMEOUT_MS && !link?.isWaitingToRedial)
        this.waitingChannels.push(waiting)
      else channel.close(link?.lastError || 'none of its replicas is reachable and has a leader')
    }
  }

  readonly accept: AcceptOptions['acceptShardLink'] = (hello, framed) => {
    const { routes, onRequests, onChannel, isSlow } = this.options
    // A replica of a new shard learns the deployment ID only after it has registered. Until both sides know
    // the ID, the link carries only the calls that name this replica by its address.
    let callersId = new TextDecoder().decode(hello.body)
    const isForeign = (): boolean => ![callersId, ''].includes(routes.deploymentId) && callersId !== ''
    const isSameDeployment = (): boolean => callersId !== '' && callersId === routes.deploymentId
    const isServing = (): boolean => isSameDeployment() && this.options.isServing()
    if (isForeign()) return { code: 'wrong cluster', message: OTHER_DEPLOYMENT }
    framed.raiseLimits(MAX_QUEUED_BYTES)
    // The caller chose this replica by its last PONG, and the lease may have ended since.
    const connection = new ShardConnection(framed, (address, channel) => {
      if (typeof address.target === 'number' && !isServing()) channel.close('its replica has no leader')
      else onChannel(address, channel)
    })
    const respond = (words: Int32Array, count: number): void =>
      connection.sendWords(SHARD_RESPONSES_FRAME, words, count)
    return (frame) => {
      const { kind } = frame
      if (kind === PING_FRAME) callersId ||= new TextDecoder().decode(frame.body)
      if (isForeign()) framed.close(OTHER_DEPLOYMENT)
      else if (kind === PING_FRAME)
        connection.sendWords(
          PONG_FRAME,
          Int32Array.of(routes.localShard, +isServing(), monotonicMs(), +isSlow()),
        )
      else if (kind === SHARD_REQUESTS_FRAME && isSameDeployment()) onRequests(wordsOf(frame), respond)
      else connection.receiveChannelFrame(frame)
    }
  }

  private followRoutingTable(): void {
    const { routes } = this.options
    if (routes.version === this.routesVersion) return
    this.routesVersion = routes.version
    const others = routes.isSharded ? routes.shards().filter(({ id }) => id !== routes.localShard) : []
    this.replicasByShard = new Map(
      others.map(({ id, addresses }) => [id, addresses.map((a) => this.replicaAt(a))]),
    )
  }

  private replicaAt(address: string): RemoteReplica {
    let replica = this.replicasByAddress.get(address)
    if (replica === undefined) {
      replica = new RemoteReplica()
      this.replicasByAddress.set(address, replica)
      this.startLink(address, replica)
    }
    return replica
  }

  private maintainLinks(nowMs: number, wasPaused: boolean): void {
    this.followRoutingTable()
    for (const replicas of this.replicasByShard.values())
      for (const replica of replicas) replica.lastUsedMs = nowMs
    for (const [address, replica] of this.replicasByAddress) {
      if ((replica.connection?.multiplexer.channelCount ?? 0) > 0) replica.lastUsedMs = nowMs
      if (nowMs - replica.lastUsedMs > UNUSED_LINK_TIMEOUT_MS) {
        replica.link?.stop('the link is unused')
        this.replicasByAddress.delete(address)
      } else if (replica.link !== null) {
        this.closeIfMoved(replica.link)
        replica.link.checkLiveness(nowMs, wasPaused)
      }
    }
    this.routeWaitingChannels(nowMs)
    this.options.onLinksChecked(nowMs)
  }

  /**
   * While a name does not resolve, its last IP address may pass to another replica of the deployment. That
   * replica accepts the link, because the hello names no recipient. Only DNS can then correct the link.
   */
  private closeIfMoved({ connection, currentAddress: { host } }: Link): void {
    const address = connection?.socket.remoteAddress
    if (address !== undefined && this.options.resolver?.isContradictedByDns(host, address))
      connection!.close(`${host} no longer resolves to ${address}`)
  }

  private startLink(addressText: string, replica: RemoteReplica): void {
    const { options } = this
    const address = parseMemberAddress(addressText)
    if (address === null || this.isClosed) return
    const senderOf = (kind: number) => (framed: FramedConnection) =>
      shardFrameWriter.writeWithoutRaftState(framed, kind, 0, Buffer.from(options.routes.deploymentId))
    const sendPing = senderOf(PING_FRAME)
    replica.link = new Link({
      ...options,
      address,
      now: monotonicMs,
      random: Math.random,
      maxQueuedBytes: MAX_QUEUED_BYTES,
      maxBackoffMs: PING_INTERVAL_MS,
      deadAfterSilenceMs: DEAD_AFTER_MS,
      sendHello: senderOf(SHARD_HELLO_FRAME),
      sendPing,
      onUp: sendPing,
      // A link can close while the forwarder or a channel sends on it, and they are not reentrant.
      onDown: () => {
        replica.connection = null
        process.nextTick(options.onLinkLost, replica.linkNumber)
      },
      onStateChanged: () => process.nextTick(() => this.routeWaitingChannels(monotonicMs())),
      onReplyFrame: (frame, framed) => this.receiveReply(replica, frame, framed),
    })
    replica.link.start()
  }

  private receiveReply(replica: RemoteReplica, frame: Frame, framed: FramedConnection): void {
    const nowMs = (replica.lastHeardMs = framed.lastReceivedAtMs)
    if (frame.kind === SHARD_RESPONSES_FRAME) return void this.options.onResponses(wordsOf(frame))
    if (frame.kind !== PONG_FRAME) return void replica.connection?.receiveChannelFrame(frame)
    const [shard = -1, isServing, clockMs = 0, isSlow] = wordsOf(frame)
    // A pong that was delayed gives too low an offset. The old one is lowered slowly, to follow clock drift.
    const offsetMs = (clockMs - Math.ceil(nowMs)) | 0
    const isHigher = replica.connection === null || ((offsetMs - replica.clockOffsetMs) | 0) >= 0
    replica.clockOffsetMs = isHigher ? offsetMs : (replica.clockOffsetMs - 1) | 0
    replica.shard = shard
    replica.isServing = isServing === 1
    replica.isSlow = isSlow === 1
    if (replica.connection === null) {
      replica.connection = new ShardConnection(framed, (_, channel) => channel.close())
      replica.linkNumber = ++this.lastLinkNumber
    }
    this.routeWaitingChannels(nowMs)
  }

  close(): void {
    this.isClosed = true
    clearInterval(this.timer)
    for (const { link } of this.replicasByAddress.values()) link?.stop('this replica is stopping')
    for (const { channel } of this.waitingChannels.splice(0)) channel.close('this replica is stopping')
  }
}
