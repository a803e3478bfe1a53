// A replica's links to the replicas of the other shards. It dials every address in the routing table, learns
// from pings which replicas serve requests, accepts links, and routes channels over them. Replica thread
// only.

import type { Socket } from 'node:net'
import { parseMemberAddress } from '../../replica/directory/directory.ts'
import { sendQueryFrame } from '../../replica/membership/bootstrap/probe.ts'
import { FramedConnection, newTrafficCounters } from '../../replica/transport/connection.ts'
import { dial } from '../../replica/transport/dial.ts'
import type { NetworkKeys, Psk } from '../../replica/transport/psk.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { Channel, ChannelAddress, ChannelRouter } from './channels.ts'
import { Link, type LinkHandlers, PING, PONG, REQUESTS, RESPONSES } from './link.ts'

/** The query that opens a link is this text followed by the deployment ID. */
const LINK_QUERY_PREFIX = 'skep shard link 1 '
const PING_INTERVAL_MS = 400
/** A replica gets no new requests after this long without a frame from it. */
const SUSPECT_AFTER_MS = 1500
/** A link is closed and dialed again after this long without a frame. */
const DEAD_AFTER_MS = 6000
/** Maximum time that a new channel waits for a link. */
const CHANNEL_CONNECT_TIMEOUT_MS = 3000
const READ_BUFFER_BYTES = 64 * 1024
const MAX_WAITING_CHANNELS = 16_384
/** A link to an address outside the routing table is closed after this long without channels. */
const UNUSED_LINK_TIMEOUT_MS = 30_000

export type LinksOptions = {
  readonly networkKeys: NetworkKeys
  readonly routes: {
    readonly isSharded: boolean
    readonly localShard: number
    readonly deploymentId: string
    readonly version: number
    shards(): readonly { readonly id: number; readonly addresses: readonly string[] }[]
  }
  /** True if this replica holds a lease. */
  readonly isServing: () => boolean
  readonly onChannel: ChannelRouter
  readonly onRequests: (link: Link, words: Int32Array, at: number, end: number) => void
  readonly onResponses: (words: Int32Array, at: number, end: number) => void
  /** Called when the link with this `RemoteReplica.linkNumber` has closed. */
  readonly onLinkLost: (linkNumber: number) => void
  /** Called after each round of pings. */
  readonly onLinksChecked: (nowMs: number) => void
}

/** What this replica knows about one address that it dials. */
export class RemoteReplica {
  /** Null until the replica has responded to the query that opens a link. */
  link: Link | null = null
  /** A positive number that is unique to the current connection attempt. */
  linkNumber = 0
  /** The shard that the replica says it belongs to. */
  shard = -1
  isServing = false
  /** A lower bound on the replica's monotonic clock minus this replica's, in milliseconds modulo 2^32. */
  clockOffsetMs = 0
  socket: Socket | null = null
  lastHeardMs = 0
  lastUsedMs = 0
  lastError = 'not connected yet'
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
  private readonly timer = setInterval(() => this.maintainLinks(), PING_INTERVAL_MS).unref()
  private lastMaintenanceMs = monotonicMs()
  private lastLinkNumber = 0
  /** All dialed links read into this buffer, so that forwarded responses create no garbage. */
  private readBuffer: Uint8Array | null = null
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
    return replicas
      .map((_, i) => replicas[(this.replicaChoice + i) % replicas.length]!)
      .filter((replica) => {
        const isAlive = replica.link !== null && nowMs - replica.lastHeardMs < SUSPECT_AFTER_MS
        return isAlive && replica.isServing && replica.shard === shard
      })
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
    replica?.link?.multiplexer.route({ ...address, clockOffsetMs: replica.clockOffsetMs }, channel)
    return replica?.link != null
  }

  private routeWaitingChannels(nowMs: number): void {
    for (const waiting of this.waitingChannels.splice(0)) {
      const { address, channel, sinceMs } = waiting
      if (channel.isClosed || this.tryRoute(address, channel, nowMs)) continue
      const replica = typeof address.target === 'string' ? this.replicaAt(address.target) : null
      if (replica?.socket === null) channel.close(replica.lastError)
      else if (nowMs - sinceMs < CHANNEL_CONNECT_TIMEOUT_MS) this.waitingChannels.push(waiting)
      else channel.close(replica?.lastError ?? 'none of its replicas is reachable and has a leader')
    }
  }

  /**
   * Takes over an accepted connection if `query` opens a link of this deployment. Returns false otherwise.
   */
  readonly tryAccept = (query: Uint8Array, connection: FramedConnection): boolean => {
    const text = new TextDecoder().decode(query)
    if (!text.startsWith(LINK_QUERY_PREFIX)) return false
    const { routes, isServing, onRequests } = this.options
    // A replica of a new shard learns the deployment ID only after it has registered. Until both sides know
    // the ID, the link carries only the calls that name this replica by its address.
    let callersId = text.slice(LINK_QUERY_PREFIX.length)
    const isForeign = (): boolean => ![callersId, ''].includes(routes.deploymentId) && callersId !== ''
    const isSameDeployment = (): boolean => callersId !== '' && callersId === routes.deploymentId
    if (isForeign()) return false
    const sendPong = (link: Link): void =>
      link.sendWords(
        PONG,
        Int32Array.of(routes.localShard, isSameDeployment() && isServing() ? 1 : 0, monotonicMs()),
      )
    const onFrame: LinkHandlers['onFrame'] = (link, kind, words, at, end) => {
      if (kind === PING) callersId ||= new TextDecoder().decode(words.subarray(at, end))
      if (isForeign()) link.close('the other replica belongs to another deployment')
      else if (kind === PING) sendPong(link)
      else if (kind === REQUESTS && isSameDeployment()) onRequests(link, words, at, end)
    }
    // The caller chose this replica by its last PONG, and the lease may have ended since.
    const onChannel: ChannelRouter = (address, channel) => {
      if (typeof address.target === 'number' && !(isSameDeployment() && isServing()))
        channel.close('its replica has no leader')
      else this.options.onChannel(address, channel)
    }
    sendPong(new Link(connection, { onFrame, onChannel }))
    return true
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
      this.connect(address, replica)
    }
    return replica
  }

  private maintainLinks(): void {
    const nowMs = monotonicMs()
    // After a pause, this process has not yet read the frames that would keep its links alive.
    const wasPaused = nowMs - this.lastMaintenanceMs > 2 * PING_INTERVAL_MS
    this.lastMaintenanceMs = nowMs
    this.followRoutingTable()
    for (const replicas of this.replicasByShard.values())
      for (const replica of replicas) replica.lastUsedMs = nowMs
    for (const [address, replica] of this.replicasByAddress) {
      if ((replica.link?.multiplexer.channelCount ?? 0) > 0) replica.lastUsedMs = nowMs
      if (nowMs - replica.lastUsedMs > UNUSED_LINK_TIMEOUT_MS) {
        replica.socket?.destroy()
        this.replicasByAddress.delete(address)
      } else if (replica.socket === null) this.connect(address, replica)
      else if (!wasPaused && nowMs - replica.lastHeardMs > DEAD_AFTER_MS) replica.socket.destroy()
      else replica.link?.send(PING, Buffer.from(this.options.routes.deploymentId))
    }
    this.routeWaitingChannels(nowMs)
    this.options.onLinksChecked(nowMs)
  }

  private connect(address: string, replica: RemoteReplica, key = this.options.networkKeys.primary): void {
    const { networkKeys, onLinkLost } = this.options
    const parsed = parseMemberAddress(address)
    if (parsed === null || this.isClosed) return
    const linkNumber = ++this.lastLinkNumber
    replica.linkNumber = linkNumber
    replica.lastHeardMs = replica.lastUsedMs = monotonicMs()
    replica.lastError = 'it belongs to another deployment, or runs a version without sharding'
    let nextKey: Psk | undefined
    let link: Link | null = null
    const buffer = (this.readBuffer ??= new Uint8Array(READ_BUFFER_BYTES))
    const callback = (length: number): boolean => {
      link?.receive(buffer.subarray(0, length))
      return true
    }
    replica.socket = dial(
      { address: parsed, key, networkKeys, onread: { buffer, callback } },
      (socket) => {
        link = this.openLink(replica, socket)
      },
      (failure) => {
        replica.lastError = failure.message
        if (failure.wrongKey) nextKey = networkKeys.after(key)
      },
    )
    replica.socket.once('close', () => {
      const wasLinked = replica.link !== null
      replica.socket = replica.link = null
      if (wasLinked) onLinkLost(linkNumber)
      else if (nextKey !== undefined) this.connect(address, replica, nextKey)
      this.routeWaitingChannels(monotonicMs())
    })
  }

  private openLink(replica: RemoteReplica, socket: Socket): Link {
    const { routes, onResponses } = this.options
    const events = { onFrame: () => undefined, onClosed: () => {} }
    const connection = new FramedConnection(socket, 4096, newTrafficCounters(), monotonicMs, events)
    sendQueryFrame(connection, Buffer.from(LINK_QUERY_PREFIX + routes.deploymentId), monotonicMs)
    const onFrame: LinkHandlers['onFrame'] = (link, kind, words, at, end) => {
      replica.lastHeardMs = monotonicMs()
      if (kind === RESPONSES) onResponses(words, at, end)
      if (kind !== PONG || end - at < 3) return
      // A pong that was delayed gives too low an offset. The old one is lowered slowly, to follow clock
      // drift.
      const offsetMs = (words[at + 2]! - Math.ceil(replica.lastHeardMs)) | 0
      const isHigher = replica.link === null || ((offsetMs - replica.clockOffsetMs) | 0) >= 0
      replica.clockOffsetMs = isHigher ? offsetMs : (replica.clockOffsetMs - 1) | 0
      replica.shard = words[at]!
      replica.isServing = words[at + 1] === 1
      replica.link = link
      this.routeWaitingChannels(replica.lastHeardMs)
    }
    return new Link(connection, { onFrame, onChannel: (_, channel) => channel.close() })
  }

  close(): void {
    this.isClosed = true
    clearInterval(this.timer)
    for (const { socket } of this.replicasByAddress.values()) socket?.destroy()
    for (const { channel } of this.waitingChannels.splice(0)) channel.close('this replica is stopping')
  }
}
