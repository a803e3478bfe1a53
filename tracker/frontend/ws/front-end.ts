// The WebSocket front end. It connects the WebTorrent tracker to its sockets, to the replica thread, and to
// timers. It does not listen itself: the HTTP front end owns the port and hands over upgraded connections.

import type { Duplex } from 'node:stream'
import type { MessagePort } from 'node:worker_threads'
import { MAX_WEB_MESSAGE_BYTES } from '@skep/wire/tracker/web-tracker.ts'
import type { RequestCounts } from '../../announce/counts.ts'
import type { ShardClient } from '../../shard/forward/client.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import type { OutgoingRelayMessage, RelayEvent } from '../../threads/relay.ts'
import { monotonicMs, SharedReplicaState } from '../../threads/state.ts'
import { PeriodicClientSweeper } from '../../threads/sweeper.ts'
import type { WebSocketWorkBudget } from '../http/websocket-upgrade.ts'
import { createWebCounts } from './connection/counters.ts'
import { type Handshake, WebSockets } from './connection/server.ts'
import { PeerRegistry } from './peers/registry.ts'
import { ShardProxy } from './shard-proxy.ts'
import { SignalRelay } from './signals/relay.ts'
import { WebTracker } from './tracker.ts'

/** Interval between the checks for timed-out requests and connections, in milliseconds. */
const TIMEOUT_CHECK_INTERVAL_MS = 100
/**
 * Fraction of the rate-limiting threshold (`floodThreshold`) that applies to WebSocket announces. Each costs
 * as much as eight UDP or HTTP announces.
 */
const WS_SHARE_OF_FLOOD_THRESHOLD = 1 / 8

export type WebOptions = {
  readonly store: StoreBuffers
  readonly servingState: SharedArrayBuffer
  readonly changeRingBuffers: FrontEndRingBuffers
  /** Message port to the replica thread, for relaying to other members. */
  readonly replicaRelayPort: MessagePort
  readonly requestTimeoutMs: number
  /** Maximum number of messages that wait for a leader. */
  readonly maxAwaitingLeader: number
  /**
   * Changes per second above which the busiest senders are rate-limited. 0 or absent disables rate limiting.
   */
  readonly floodThreshold?: number
  /** Access to the other shards. If absent, this shard must own every torrent. */
  readonly shards?: ShardClient
}

export type WebFrontEnd = {
  /**
   * Takes over an HTTP connection that requests a WebSocket. `rest` holds the bytes read after the request.
   */
  upgrade(socket: Duplex, handshake: Handshake, rest: Buffer, share: WebSocketWorkBudget): void
  counters(): Record<string, number>
  readonly requestCounts: RequestCounts
  /** Closes all clients and removes their peers from the cluster. */
  stop(): Promise<void>
}

/**
 * Starts the WebSocket front end once the replica thread has sent its member ID and incarnation (the number
 * of this run of the process).
 */
export async function startWebFrontEnd(options: WebOptions): Promise<WebFrontEnd> {
  const { replicaRelayPort } = options
  const self = await new Promise<Extract<RelayEvent, { kind: 'self' }>>((resolve) => {
    replicaRelayPort.once('message', resolve)
  })
  return new FrontEnd(options, self)
}

class FrontEnd implements WebFrontEnd {
  private readonly counts = createWebCounts()
  private readonly registry = new PeerRegistry()
  private readonly servingState: SharedReplicaState
  private readonly tracker: WebTracker
  private readonly sockets: WebSockets
  private readonly replicaRelayPort: MessagePort
  private readonly requestTimeoutMs: number
  private readonly sweeper: PeriodicClientSweeper
  private readonly relay: SignalRelay
  private isFlushScheduled = false

  constructor(options: WebOptions, localMember: { readonly id: number; readonly incarnation: number }) {
    const { replicaRelayPort } = options
    const { counts, registry } = this
    this.servingState = new SharedReplicaState(options.servingState)
    this.replicaRelayPort = replicaRelayPort
    this.requestTimeoutMs = options.requestTimeoutMs
    this.relay = new SignalRelay((to, body) =>
      replicaRelayPort.postMessage({ to, body } satisfies OutgoingRelayMessage),
    )
    this.tracker = new WebTracker({
      ...options,
      localMember,
      counts,
      registry,
      shardProxy: options.shards && this.createShardProxy(options.shards),
      servingState: this.servingState,
      store: new Store(options.store),
      relay: this.relay,
      floodThreshold: (options.floodThreshold ?? 0) * WS_SHARE_OF_FLOOD_THRESHOLD,
      seed: (Math.random() * 2 ** 31) | 1,
    })
    this.sockets = new WebSockets({
      counts,
      maxMessageBytes: MAX_WEB_MESSAGE_BYTES,
      now: monotonicMs,
      onMessage: (client, text, nowMs, arrivedAtMs) => {
        this.tracker.handleMessage(client, text, nowMs, arrivedAtMs)
        this.scheduleFlush()
      },
      onClientClosed: (client) => this.tracker.onClientClosed(client),
    })
    replicaRelayPort.on('message', (message: RelayEvent) => {
      const { signals } = this.tracker
      if (message.kind === 'reach') this.relay.setReachableMembers(message.reachableMemberIds)
      else if (message.kind === 'relay') signals.receiveRelayed(message.body, message.from, monotonicMs())
      else if (message.kind === 'dropped') signals.countDropped(message.body)
    })
    this.sweeper = new PeriodicClientSweeper(TIMEOUT_CHECK_INTERVAL_MS, () => this.runChecks())
  }

  private createShardProxy(shards: ShardClient): ShardProxy {
    return new ShardProxy({
      shards,
      counts: this.counts,
      requestTimeoutMs: this.requestTimeoutMs,
      now: monotonicMs,
      handleRequest: (client, request, arrivedAtMs) => {
        this.sweeper.resumeNormalRate()
        this.tracker.handleRequest(client, request, monotonicMs(), arrivedAtMs)
        this.scheduleFlush()
      },
      reject: (client, request, outcome) => this.tracker.reject(client, request, outcome),
      onClientClosed: (client) => this.tracker.onClientClosed(client),
    })
  }

  readonly upgrade: WebFrontEnd['upgrade'] = (socket, handshake, rest, share) => {
    this.sweeper.resumeNormalRate()
    this.sockets.upgrade(socket, handshake, rest, share)
  }

  private runChecks(): boolean {
    const nowMs = monotonicMs()
    this.sockets.runPeriodicChecks(nowMs)
    this.tracker.runPeriodicChecks(nowMs)
    this.scheduleFlush()
    return this.sockets.size > 0 || !this.tracker.isIdle
  }

  /** Schedules passing the changes and signals of this event loop iteration to the replica thread. */
  private scheduleFlush(): void {
    const hasOutput = this.tracker.pendingChanges.hasUnpublishedChanges || this.relay.hasUnsentSignals
    if (this.isFlushScheduled || !hasOutput) return
    this.isFlushScheduled = true
    setImmediate(this.flushToReplica)
  }

  private readonly flushToReplica = (): void => {
    this.isFlushScheduled = false
    this.relay.flush()
    this.tracker.pendingChanges.publishToReplicaThread(this.servingState)
    this.tracker.pendingChanges.watchCommitResults(this.respondAfterCommits)
  }

  private readonly respondAfterCommits = (): boolean => {
    const needsRetry = this.tracker.respondAfterCommits(monotonicMs())
    this.scheduleFlush()
    return needsRetry
  }

  get requestCounts(): RequestCounts {
    return this.tracker.pipeline.requestCounts
  }

  counters(): Record<string, number> {
    return {
      ...this.counts,
      socketsNow: this.sockets.size,
      browsersNow: this.registry.size,
      pendingNow: this.tracker.pendingChanges.usedSlotCount,
      waitingNow: this.tracker.waitingRequestCount,
    }
  }

  async stop(): Promise<void> {
    const nowMs = monotonicMs()
    // Without a leader the removal of this replica's peers cannot be committed, so do not wait for it. They
    // expire instead.
    const until = this.servingState.canServeReads(nowMs) ? nowMs + this.requestTimeoutMs : nowMs
    this.tracker.stop(nowMs)
    this.flushToReplica()
    await this.sockets.stop('this tracker replica is stopping; reconnect to another one')
    while (this.tracker.pendingChanges.usedSlotCount > 0 && monotonicMs() < until)
      await new Promise((resolve) => setTimeout(resolve, TIMEOUT_CHECK_INTERVAL_MS / 10))
    this.sweeper.stop()
    this.replicaRelayPort.close()
  }
}
