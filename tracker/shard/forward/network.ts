// Connects the links, the forwarder and the executor on the replica thread, and schedules them.

import type { MessagePort } from 'node:worker_threads'
import { SHARD_REQUESTS_FRAME } from '../../consensus/transport/frames/frame.ts'
import type { NetworkKeys } from '../../consensus/transport/psk.ts'
import type { HostResolver } from '../../consensus/transport/resolver.ts'
import type { TcpTransport } from '../../consensus/transport/tcp.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { allocateChangeRingBuffer, allocateWordRingBuffer } from '../../threads/ring.ts'
import { monotonicMs, type SharedReplicaState } from '../../threads/state.ts'
import { Multiplexer, ShardChannels } from '../transport/channels.ts'
import { ShardLinks } from '../transport/links.ts'
import { Executor, type ResponseSink } from './executor.ts'
import { Forwarder, type Recipient } from './forwarder.ts'
import { FORWARDER_SLEEPING_WORD, type ForwardQueueBuffers, IS_LOWEST_LIVE_SHARD_WORD } from './queue.ts'

const MAX_UNCOMMITTED_CHANGES = 32_768
const MAX_QUEUED_REFRESH_WORDS = 131_072
/**
 * A batch has a fixed cost on both replicas, so the forwarder pauses for this long per small batch that it
 * has sent. A request that finds it idle is sent at once.
 */
const PAUSE_PER_BATCH_MS = 6
const MAX_PAUSE_MS = 12
const DEADLINE_CHECK_INTERVAL_MS = 100
const HOLD_CHECK_INTERVAL_MS = 10
/** A replica that has just started assumes for this long that the shards with lower numbers are live. */
const STARTUP_GRACE_MS = 3000
const LOCAL_LINK_NUMBER = -1

/** What the main thread passes to the replica thread for forwarding. */
export type ShardFrontEnds = {
  readonly queues: readonly ForwardQueueBuffers[]
  /** Carries the main thread's channels. */
  readonly channelPort: MessagePort
  readonly floodThreshold: number
}

export type ShardNetworkOptions = ShardFrontEnds & {
  readonly store: Store
  readonly servingState: SharedReplicaState
  readonly appliedIndex: () => number
  readonly isSlow: () => boolean
  /** The rings through which the executor's changes enter the log. */
  readonly rings: FrontEndRingBuffers
  readonly transport: Pick<TcpTransport, 'acceptShardLink' | 'recordIncompatible'>
  readonly networkKeys: NetworkKeys
  readonly resolver?: HostResolver | undefined
  readonly requestTimeoutMs: number
}

/** Allocates the executor's rings. They take no RAM until there is a second shard. */
export function allocateExecutorRings(): FrontEndRingBuffers {
  return {
    changeRingBuffer: allocateChangeRingBuffer(MAX_UNCOMMITTED_CHANGES),
    peerRefreshRingBuffer: allocateWordRingBuffer(MAX_QUEUED_REFRESH_WORDS),
    commitResultRingBuffer: allocateWordRingBuffer(MAX_UNCOMMITTED_CHANGES * 4),
    wakeupEventFd: -1,
  }
}

export class ShardNetwork {
  /** The replica thread's channels. Those for services that it does not offer go on to the main thread. */
  readonly channels: ShardChannels
  private readonly options: ShardNetworkOptions
  private readonly routes: ShardRoutes
  private readonly links: ShardLinks
  private readonly forwarder: Forwarder
  private readonly commonWords: Int32Array<SharedArrayBuffer>
  private readonly startedMs = monotonicMs()
  private executor: Executor | null = null
  private holdTimer: NodeJS.Timeout | undefined
  private nextDeadlineCheckMs = 0
  private isClosed = false

  constructor(options: ShardNetworkOptions) {
    const { queues, networkKeys } = options
    const routes = new ShardRoutes(options.store)
    this.options = options
    this.routes = routes
    this.commonWords = new Int32Array(queues[0]!.common)
    this.links = new ShardLinks({
      networkKeys,
      resolver: options.resolver,
      routes,
      isServing: () => options.servingState.canServeReads(monotonicMs()),
      isSlow: options.isSlow,
      onChannel: (address, channel) => this.channels.accept(address, channel),
      onIncompatible: (address, failure, key) => options.transport.recordIncompatible(address, failure, key),
      onRequests: (words, sink) => this.execute(words, words.length, sink),
      onResponses: this.receiveResponses,
      onLinkLost: (linkNumber) => {
        this.forwarder.checkRequestsInFlight(monotonicMs(), linkNumber)
        this.wakeForwarder()
      },
      onLinksChecked: (nowMs) => this.publishWhetherLowestLiveShard(nowMs),
    })
    options.transport.acceptShardLink = this.links.accept
    const toMainThread = Multiplexer.overPort(options.channelPort, this.links.route)
    this.channels = new ShardChannels(this.links.route, toMainThread.route)
    this.forwarder = new Forwarder({
      queues,
      routes,
      recipientsOf: (shard, nowMs) => this.recipientsOf(shard, nowMs),
    })
    this.runForwarder()
  }

  private readonly runForwarder = (): void => {
    if (this.isClosed) return
    const { forwarder, commonWords } = this
    const nowMs = monotonicMs()
    if (nowMs >= this.nextDeadlineCheckMs) {
      this.nextDeadlineCheckMs = nowMs + DEADLINE_CHECK_INTERVAL_MS
      forwarder.checkRequestsInFlight(nowMs)
    }
    const batchCount = forwarder.forward(nowMs)
    if (batchCount > 0 || forwarder.hasParkedRequests) {
      setTimeout(this.runForwarder, Math.min(MAX_PAUSE_MS, Math.max(1, batchCount) * PAUSE_PER_BATCH_MS))
      return
    }
    Atomics.store(commonWords, FORWARDER_SLEEPING_WORD, 1)
    // A front end that published a request before the flag was set has sent no wakeup.
    if (forwarder.hasNewRequests) Atomics.store(commonWords, FORWARDER_SLEEPING_WORD, 0)
    const timeoutMs = forwarder.pendingCount > 0 ? DEADLINE_CHECK_INTERVAL_MS : Number.POSITIVE_INFINITY
    const sleep = Atomics.waitAsync(commonWords, FORWARDER_SLEEPING_WORD, 1, timeoutMs)
    if (sleep.async) void sleep.value.then(this.runForwarder)
    else setImmediate(this.runForwarder)
  }

  private wakeForwarder(): void {
    if (Atomics.exchange(this.commonWords, FORWARDER_SLEEPING_WORD, 0) === 1)
      Atomics.notify(this.commonWords, FORWARDER_SLEEPING_WORD)
  }

  private readonly receiveResponses = (words: Int32Array, count = words.length): void => {
    if (this.forwarder.receiveResponses(words, 0, count, monotonicMs())) this.wakeForwarder()
  }

  /**
   * Returns one replica of the shard, which keeps batches large. A shard with a hot torrent needs all its
   * replicas, so its clients are divided among them.
   */
  private recipientsOf(shard: number, nowMs: number): Recipient[] {
    if (shard === this.routes.localShard)
      return this.options.servingState.canServeReads(nowMs) ? [this.localRecipient] : []
    const isHot = (findShard(this.routes.topology(), shard)?.readReplicas ?? 0) > 0
    return this.links
      .servingReplicasOf(shard, nowMs)
      .slice(0, isHot ? undefined : 1)
      .map(({ connection, linkNumber, clockOffsetMs }) => ({
        linkNumber,
        clockOffsetMs,
        send: (words, count) => connection!.sendWords(SHARD_REQUESTS_FRAME, words, count),
      }))
  }

  private readonly localRecipient: Recipient = {
    linkNumber: LOCAL_LINK_NUMBER,
    clockOffsetMs: 0,
    send: (words, count) => this.execute(words, count, this.receiveResponses),
  }

  private execute(words: Int32Array, count: number, sink: ResponseSink): void {
    this.executor ??= new Executor({ ...this.options, seed: (Math.random() * 2 ** 31) | 1 })
    this.executor.execute(words, 0, count, sink, monotonicMs())
    this.watchUnanswered(this.executor)
  }

  private watchUnanswered(executor: Executor): void {
    executor.pendingChanges.watchCommitResults(this.respondAfterCommits)
    if (!executor.hasHeldRequests) return
    this.holdTimer ??= setTimeout(() => {
      this.holdTimer = undefined
      executor.releaseHeldRequests(monotonicMs())
      this.watchUnanswered(executor)
    }, HOLD_CHECK_INTERVAL_MS)
  }

  private readonly respondAfterCommits = (): boolean => {
    this.executor?.respondAfterCommits(monotonicMs())
    return false
  }

  private publishWhetherLowestLiveShard(nowMs: number): void {
    const { links, routes } = this
    const isLowest =
      nowMs - this.startedMs > STARTUP_GRACE_MS &&
      links.otherShards.every(
        (id) => id > routes.localShard || links.servingReplicasOf(id, nowMs).length === 0,
      )
    Atomics.store(this.commonWords, IS_LOWEST_LIVE_SHARD_WORD, isLowest ? 1 : 0)
  }

  close(): void {
    this.isClosed = true
    clearTimeout(this.holdTimer)
    this.respondAfterCommits()
    this.wakeForwarder()
    this.links.close()
    this.options.channelPort.close()
  }
}
