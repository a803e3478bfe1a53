// One iteration of a UDP worker's loop. It responds to committed announces, turns received datagrams
// into responses or pending changes, and then publishes all changes at once. worker.ts calls it until there
// is nothing left to do and then sleeps. Without a lease only connect requests are served, and the lease is
// checked again before each batch is sent. Requests that have waited past their deadline are dropped.
// protocol/packet.ts handles the individual datagrams.

import { EXPIRED, NO_LEADER } from '../../announce/outcomes.ts'
import { MAX_PREFETCH_BATCH } from '../../swarm/peers/prefetch.ts'
import { MAX_BATCH_SIZE } from '../../threads/batch-delay.ts'
import {
  APPLIED,
  type ChangeCommitResult,
  COMMIT_OUTCOME_UNKNOWN,
  type OutcomeRing,
} from '../../threads/outcome.ts'
import type { ChangeRing, WordRing } from '../../threads/ring.ts'
import { type SharedReplicaState, STOPPING } from '../../threads/state.ts'
import { HeavySenderBacklog } from './filter/backlog.ts'
import type { SenderFilter } from './filter/sender-filter.ts'
import { ACTION_ANNOUNCE, isEventAnnounce, looksLikeConnect, REQUEST } from './protocol/constants.ts'
import type { PacketHandler } from './protocol/packet.ts'
import type { PendingCommits } from './protocol/pending.ts'
import { looksLikeRequest, RequestQueue } from './protocol/request-queue.ts'
import { ArrivalTimeEstimator } from './socket/arrival-time.ts'
import {
  AWAITING_COMMIT_GAUGE,
  AWAITING_LEADER_GAUGE,
  DATAGRAMS_RECEIVED,
  DROPPED_SEND_BUFFER_FULL,
  MULTICAST_BEFORE_LEADERSHIP,
  MULTICAST_DROPPED_BY_FOLLOWER,
  MULTICAST_FOR_OTHER_SHARD,
  RECEIVE_BUFFER_DROPS,
  RECEIVED_BATCHES,
  RESPONSES,
  RESPONSES_DROPPED_LEASE_LOST,
  SEND_ERRORS,
  type UdpCounterArray,
  WAITED_FOR_LEADER,
} from './socket/counters.ts'
import type { Inbox } from './socket/slots.ts'
import type { UdpSocket } from './socket/socket.ts'

/** An announce of at least this length contains its whole info_hash. */
const INFO_HASH_END_BYTES = 4 * REQUEST.peerId
/** Number of iterations for which an empty socket is skipped while another keeps the worker busy. */
const EMPTY_SOCKET_SKIP_ITERATIONS = 8
/**
 * If a receive call returns fewer datagrams than this, the socket is assumed to be empty and the worker may
 * sleep.
 */
const MIN_BATCH_TO_KEEP_READING = 16
/** Maximum sleep between iterations, in milliseconds. */
export const MAX_SLEEP_MS = 250
/** Sleep between iterations while requests wait for this replica to get a read lease, in milliseconds. */
const NO_LEASE_SLEEP_MS = 5
/** Sleep before a retry while the replica thread is modifying a requested swarm, in milliseconds. */
const SWARM_READ_RETRY_SLEEP_MS = 1
/**
 * Maximum number of announces that wait for a retry because the replica thread was modifying their swarm.
 * Further ones go through the Raft log instead.
 */
const MAX_POSTPONED_REQUESTS = 64
/** An announce whose swarm is still being modified after this many milliseconds goes through the Raft log. */
const MAX_POSTPONE_MS = 20
/** Interval for reloading the denied networks and the kernel's counters, in milliseconds. */
const UPKEEP_INTERVAL_MS = 500

export type WorkerLoopOptions = {
  readonly sockets: readonly UdpSocket[]
  readonly packetHandler: PacketHandler
  readonly pendingCommits: PendingCommits
  readonly changeRing: ChangeRing
  readonly peerRefreshRing: WordRing
  readonly commitResultRing: OutcomeRing
  readonly servingState: SharedReplicaState
  readonly counts: UdpCounterArray
  /** Drops or defers datagrams by their sender. */
  readonly senderFilter?: SenderFilter
  /** Maximum number of requests queued per socket while there is no leader. */
  readonly maxAwaitingLeader: number
  /** Returns monotonic time in milliseconds. */
  readonly now: () => number
}

/**
 * A UDP socket with its three request queues: waiting for a read lease, waiting for a swarm to become
 * readable, and deferred because of a heavy sender.
 */
class SocketState {
  readonly socketIndex: number
  readonly socket: UdpSocket
  readonly awaitingLease: RequestQueue
  /**
   * Announces postponed because the replica thread was modifying their swarm. Most of them change nothing, so
   * a retry saves a Raft log entry.
   */
  readonly swarmBusyRetries: RequestQueue
  readonly heavySenderBacklog = new HeavySenderBacklog()
  readonly arrivalTimes: ArrivalTimeEstimator
  /** True if the socket carries multicast requests. */
  readonly isMulticast: boolean
  /** Number of iterations for which the socket is skipped after it was empty. */
  readonly iterationsToSkipWhenEmpty: number
  /** For each outbox slot, the index of the datagram that it responds to, or -1 for a deferred response. */
  readonly requestSlotByResponse: Int32Array
  iterationsLeftToSkip = 0
  /** True if the requests that wait for a leader may include BEP 15 connect requests. */
  mayHaveConnects = false

  constructor(number: number, socket: UdpSocket, maxWaiting: number, isOnlySocket: boolean, nowMs: number) {
    this.socketIndex = number
    this.socket = socket
    this.arrivalTimes = new ArrivalTimeEstimator(socket, nowMs)
    this.awaitingLease = new RequestQueue(socket.family, maxWaiting, socket.inbox.proxyRouteWords)
    this.swarmBusyRetries = new RequestQueue(
      socket.family,
      MAX_POSTPONED_REQUESTS,
      socket.inbox.proxyRouteWords,
    )
    this.isMulticast = socket.isMulticast === true
    this.iterationsToSkipWhenEmpty = isOnlySocket || this.isMulticast ? 0 : EMPTY_SOCKET_SKIP_ITERATIONS
    this.requestSlotByResponse = new Int32Array(socket.outbox.slotCount)
  }
}

export class WorkerLoop {
  private readonly options: WorkerLoopOptions
  private readonly socketStates: readonly SocketState[]
  private nowMs = 0
  private lastUpkeepMs = -Infinity
  /** True if this replica had a read lease in the previous iteration. */
  private hadLease = false
  private publishedTail: number
  /** How long the caller may sleep after `runIteration` has returned false, in milliseconds. */
  suggestedSleepMs = MAX_SLEEP_MS
  /** Number of datagrams received since the caller last reset it. */
  datagramCount = 0
  /**
   * True if a retry found the replica thread still modifying its swarm. The worker should then yield the CPU.
   */
  shouldYield = false

  constructor(options: WorkerLoopOptions) {
    this.options = options
    this.socketStates = options.sockets.map(
      (socket, i) =>
        new SocketState(i, socket, options.maxAwaitingLeader, options.sockets.length === 1, options.now()),
    )
    this.publishedTail = options.changeRing.tail
    options.packetHandler.multicastSocket = this.socketStates.findIndex(({ isMulticast }) => isMulticast)
  }

  /** Runs one iteration. Returns false if there appears to be nothing left to do. */
  runIteration(): boolean {
    const { servingState, counts, packetHandler, pendingCommits } = this.options
    const now = this.options.now()
    this.nowMs = now
    const state = servingState.state
    packetHandler.beginBatch(now)
    const serving = packetHandler.pipeline.hasLease
    // Without a read lease the denied networks may have been stale, so reload them when the lease returns.
    if (now - this.lastUpkeepMs >= UPKEEP_INTERVAL_MS || (serving && !this.hadLease)) this.runUpkeep(now)
    this.hadLease = serving
    let busy = false
    this.shouldYield = false
    this.suggestedSleepMs = state === STOPPING ? NO_LEASE_SLEEP_MS : MAX_SLEEP_MS
    if (this.hasForwardedResponse) this.sendForwardedResponses()
    if (servingState.canRespondAfterCommit(now)) busy = this.processCommitResults()
    else if (this.options.commitResultRing.hasUnreadOutcome()) this.suggestedSleepMs = NO_LEASE_SLEEP_MS
    let waiting = 0
    let retries = pendingCommits.responseRetryCount
    for (let p = 0; p < this.socketStates.length; p++) {
      const socketState = this.socketStates[p]!
      if (socketState.awaitingLease.count > 0) {
        if (!serving) this.expireQueuedAndServeConnects(socketState)
        else if (socketState.isMulticast) this.drainMulticast(socketState)
        else busy = this.serveQueuedRequests(socketState) || busy
      }
      if (socketState.swarmBusyRetries.count > 0) this.retryPostponed(socketState, serving)
      if (state !== STOPPING && this.receiveAndHandleBatch(socketState, serving)) busy = true
      if (socketState.socket.outbox.queuedCount > 0)
        this.sendIfLeaseHeld(socketState, socketState.socket.inbox)
      waiting += socketState.awaitingLease.count
      retries += socketState.swarmBusyRetries.count
    }
    if (waiting > 0) this.suggestedSleepMs = NO_LEASE_SLEEP_MS
    if (retries > 0) this.suggestedSleepMs = SWARM_READ_RETRY_SLEEP_MS
    counts[AWAITING_LEADER_GAUGE] = waiting
    counts[AWAITING_COMMIT_GAUGE] = pendingCommits.usedSlotCount
    this.publishRings()
    return busy
  }

  /** True if a response from another shard is ready to be sent. */
  get hasForwardedResponse(): boolean {
    return this.options.packetHandler.forwarded?.queue.hasUnreadResponse === true
  }

  /**
   * Sends the responses from other shards, whose replicas have checked their own leases. The outboxes must be
   * empty.
   */
  private sendForwardedResponses(): void {
    const { packetHandler } = this.options
    const forwarded = packetHandler.forwarded!
    for (let index = forwarded.readNextResponse(); index >= 0; index = forwarded.readNextResponse()) {
      const { socket } = this.socketStates[index]!
      packetHandler.respondToForwardedRequest(socket.outbox, index)
      if (socket.outbox.queuedCount === socket.outbox.slotCount) this.sendOutboxAndCount(socket)
    }
    for (const { socket } of this.socketStates)
      if (socket.outbox.queuedCount > 0) this.sendOutboxAndCount(socket)
  }

  /** True if no request waits for its commit, for a retry or for another shard. */
  get hasNoPendingAnnounces(): boolean {
    return (
      this.options.pendingCommits.usedSlotCount === 0 &&
      (this.options.packetHandler.forwarded?.queue.pendingCount ?? 0) === 0 &&
      this.socketStates.every((socketState) => socketState.swarmBusyRetries.count === 0)
    )
  }

  /** Builds the responses to announces for which the replica thread has reported a commit or a failure. */
  private processCommitResults(): boolean {
    const { commitResultRing, packetHandler, pendingCommits } = this.options
    let busy = false
    const retries = pendingCommits.responseRetryCount
    pendingCommits.responseRetryCount = 0
    // Retry the responses whose swarm was being modified. Those that fail again are appended to the same
    // array, which is safe because the write position never passes the read position.
    for (let j = 0; j < retries; j++)
      busy = this.processCommitResult(pendingCommits.retrySlots[j]!, APPLIED) || busy
    this.shouldYield = pendingCommits.responseRetryCount > 0
    while (commitResultRing.readNextOutcome()) {
      busy = true
      const { firstSequenceNumber, changeCount, outcome } = commitResultRing
      for (let j = 0; j < changeCount; j++) {
        if (j % MAX_PREFETCH_BATCH === 0)
          packetHandler.prefetcher.prefetchCommitted(firstSequenceNumber + j, changeCount - j)
        const slot = pendingCommits.slotOfSequence((firstSequenceNumber + j) | 0)
        if (slot >= 0) this.processCommitResult(slot, outcome)
      }
    }
    return busy
  }

  private processCommitResult(slot: number, outcome: ChangeCommitResult): boolean {
    const { counts, pendingCommits, packetHandler } = this.options
    const socketState = this.socketStates[pendingCommits.socketIndexes[slot]!]!
    const { outbox } = socketState.socket
    // A multicast request gets a response only if this replica has been the leader ever since it arrived.
    if (socketState.isMulticast && !(this.leaderSinceMs() <= pendingCommits.arrivedMs[slot]!)) {
      counts[RESPONSES_DROPPED_LEASE_LOST]!++
      packetHandler.respondToCommitResult(slot, COMMIT_OUTCOME_UNKNOWN, outbox)
      return false
    }
    if (outbox.queuedCount === outbox.slotCount) this.sendIfLeaseHeld(socketState, socketState.socket.inbox)
    if (packetHandler.respondToCommitResult(slot, outcome, outbox) === 0) return false
    socketState.requestSlotByResponse[outbox.queuedCount - 1] = -1
    return true
  }

  /** Receives a batch from one socket, and handles it or queues it until there is a read lease. */
  private receiveAndHandleBatch(socketState: SocketState, serving: boolean): boolean {
    if (socketState.iterationsLeftToSkip > 0) {
      socketState.iterationsLeftToSkip--
      return false
    }
    const { socket, heavySenderBacklog, arrivalTimes } = socketState
    const received = socket.receive()
    const more = received === socket.inbox.slotCount || socket.hasMoreQueued === true
    arrivalTimes.recordReceive(this.nowMs, more)
    if (received === 0 && heavySenderBacklog.datagramCount === 0) {
      socketState.iterationsLeftToSkip = socketState.iterationsToSkipWhenEmpty
      return false
    }
    const { counts, senderFilter } = this.options
    counts[DATAGRAMS_RECEIVED]! += received
    if (received > 0) counts[RECEIVED_BATCHES]!++
    this.datagramCount += received
    if (this.isPastDeadline(arrivalTimes.batchArrivedMs)) this.dropExpiredRequests(socketState, received)
    const n =
      senderFilter?.filterBatch(socket.inbox, received, more, heavySenderBacklog, this.nowMs) ?? received
    if (socketState.isMulticast) this.receiveMulticast(socketState, n, serving)
    else if (serving) this.handleBatch(socketState, socket.inbox, 0, n)
    else this.handleWithoutLease(socketState, socket.inbox, n)
    return n >= MIN_BATCH_TO_KEEP_READING || heavySenderBacklog.datagramCount > 0
  }

  private isPastDeadline(arrivedMs: number): boolean {
    return this.options.packetHandler.pipeline.isExpired(arrivedMs)
  }

  /**
   * Marks the announces and scrapes among the first `n` datagrams as dropped. Connects are kept, because
   * a late response to one does no harm.
   */
  private dropExpiredRequests({ socket: { inbox }, socketIndex }: SocketState, n: number): void {
    for (let i = 0; i < n; i++) {
      if (!looksLikeRequest(inbox, i) || looksLikeConnect(inbox, i)) continue
      inbox.setLength(i, -1)
      this.options.packetHandler.countDropped(inbox, i, socketIndex, EXPIRED)
    }
  }

  private leaderSinceMs(): number {
    return this.options.servingState.leaderSinceMs(this.nowMs)
  }

  /**
   * Handles multicast requests, which every replica receives. The leader serves those that arrived during its
   * term, and followers drop them. Without a leader they are all queued, including connects.
   */
  private receiveMulticast(socketState: SocketState, n: number, serving: boolean): void {
    const { counts } = this.options
    const { inbox } = socketState.socket
    const since = this.leaderSinceMs()
    for (let i = 0; i < n; i++) {
      if (inbox.lengthOf(i) < 0) continue
      if (serving && since === Number.POSITIVE_INFINITY) counts[MULTICAST_DROPPED_BY_FOLLOWER]!++
      else if (serving) this.handleMulticast(socketState, inbox, i, since)
      else this.queueUntilLease(socketState, inbox, i, inbox.arrivedMs(i))
    }
  }

  private handleMulticast(socketState: SocketState, inbox: Inbox, i: number, since: number): void {
    const { counts, packetHandler } = this.options
    const arrivedMs = inbox.arrivedMs(i)
    if (arrivedMs < since) counts[MULTICAST_BEFORE_LEADERSHIP]!++
    else if (this.isPastDeadline(arrivedMs))
      packetHandler.countDropped(inbox, i, socketState.socketIndex, EXPIRED)
    else if (!this.isMulticastForThisShard(inbox, i)) counts[MULTICAST_FOR_OTHER_SHARD]!++
    else {
      const { outbox } = socketState.socket
      if (outbox.queuedCount === outbox.slotCount) this.sendIfLeaseHeld(socketState, null)
      this.handleDatagram(socketState, inbox, i)
    }
  }

  /**
   * True if this shard responds to multicast datagram `i`, which every shard receives. An announce belongs to
   * the shard that serves its torrent, and any other request to the lowest live shard.
   */
  private isMulticastForThisShard(inbox: Inbox, i: number): boolean {
    const { packetHandler } = this.options
    if (!packetHandler.pipeline.routes.isSharded) return true
    const { queue } = packetHandler.forwarded!
    const w = i * inbox.strideWords
    const hasInfoHash =
      inbox.words[w + REQUEST.action] === ACTION_ANNOUNCE && inbox.lengthOf(i) >= INFO_HASH_END_BYTES
    if (hasInfoHash) return queue.servesTorrent(inbox.words, w + REQUEST.infoHash)
    return queue.isLowestLiveShard
  }

  /** Serves or drops the queued multicast requests once there is a leader again. */
  private drainMulticast(socketState: SocketState): void {
    const { awaitingLease } = socketState
    const since = this.leaderSinceMs()
    if (since === Number.POSITIVE_INFINITY) {
      this.options.counts[MULTICAST_DROPPED_BY_FOLLOWER]! += awaitingLease.count
      awaitingLease.removeOldest(awaitingLease.count)
    }
    for (; awaitingLease.count > 0; awaitingLease.removeOldest(1))
      this.handleMulticast(
        socketState,
        awaitingLease.queuedDatagrams,
        awaitingLease.slotOfNthOldest(0),
        since,
      )
  }

  /**
   * Makes the next iteration poll every socket. Call after sleeping. `wasDelayed` is true if datagrams could
   * not end that sleep.
   */
  scheduleFullPoll(wasDelayed = false): void {
    const { senderFilter } = this.options
    if (senderFilter) senderFilter.expectedDatagramCount = wasDelayed ? 2 * MAX_BATCH_SIZE : 0
    for (const socketState of this.socketStates) socketState.iterationsLeftToSkip = 0
  }

  private handleBatch(socketState: SocketState, inbox: Inbox, from: number, n: number): void {
    const { packetHandler } = this.options
    const { outbox } = socketState.socket
    if (outbox.queuedCount + n > outbox.slotCount) this.sendIfLeaseHeld(socketState, inbox)
    packetHandler.prefetcher.prefetchDatagrams(inbox, from, n)
    for (let i = from; i < from + n; i++) this.handleDatagram(socketState, inbox, i)
  }

  private handleDatagram(socketState: SocketState, inbox: Inbox, i: number, arrivedMs = this.nowMs): void {
    const { packetHandler } = this.options
    const { outbox } = socketState.socket
    // Discard the client's postponed announces, which would otherwise be applied after this newer one.
    if (socketState.swarmBusyRetries.count > 0 && isEventAnnounce(inbox, i))
      socketState.swarmBusyRetries.discardFromSender(inbox, i)
    const length = packetHandler.handle(inbox, i, outbox, socketState.socketIndex)
    if (length === 0) {
      if (packetHandler.lastDatagramNeedsRetry) this.postponeWhileSwarmBusy(socketState, inbox, i, arrivedMs)
      return
    }
    socketState.requestSlotByResponse[outbox.queuedCount] = i
    outbox.queueReplyToSender(inbox, i, length)
  }

  private postponeWhileSwarmBusy(socketState: SocketState, inbox: Inbox, i: number, arrivedMs: number): void {
    const { packetHandler } = this.options
    packetHandler.lastDatagramNeedsRetry = false
    if (packetHandler.isRetryingDatagram) this.shouldYield = true
    const inTime = !socketState.isMulticast && this.nowMs - arrivedMs < MAX_POSTPONE_MS
    if (inTime && socketState.swarmBusyRetries.push(inbox, i, arrivedMs)) return
    const { isRetryingDatagram } = packetHandler
    packetHandler.isRetryingDatagram = packetHandler.isLastSwarmReadAttempt = true
    this.handleDatagram(socketState, inbox, i)
    packetHandler.isRetryingDatagram = isRetryingDatagram
    packetHandler.isLastSwarmReadAttempt = false
  }

  /** Retries each postponed announce once. */
  private retryPostponed(socketState: SocketState, serving: boolean): void {
    const { packetHandler } = this.options
    const { swarmBusyRetries, socket } = socketState
    const { outbox } = socket
    packetHandler.isRetryingDatagram = true
    for (let n = swarmBusyRetries.count; n > 0; n--) {
      const slot = swarmBusyRetries.slotOfNthOldest(0)
      const arrivedMs = swarmBusyRetries.oldestArrivalMs
      swarmBusyRetries.removeOldest(1)
      if (this.isPastDeadline(arrivedMs)) {
        packetHandler.countDropped(swarmBusyRetries.queuedDatagrams, slot, socketState.socketIndex, EXPIRED)
        continue
      }
      if (!serving) {
        this.queueUntilLease(socketState, swarmBusyRetries.queuedDatagrams, slot, arrivedMs)
        continue
      }
      if (outbox.queuedCount === outbox.slotCount) this.sendIfLeaseHeld(socketState, socket.inbox)
      const responsesBefore = outbox.queuedCount
      this.handleDatagram(socketState, swarmBusyRetries.queuedDatagrams, slot, arrivedMs)
      // The request has left the retry queue and cannot be queued again. With -1, its response is dropped if
      // the read lease expires before it is sent.
      if (outbox.queuedCount > responsesBefore) socketState.requestSlotByResponse[responsesBefore] = -1
    }
    packetHandler.isRetryingDatagram = false
  }

  /**
   * Handles a batch while this replica has no read lease: serves connects and queues all other requests. A
   * lost connect delays some clients by minutes, and a connection ID reveals no state that needs a lease.
   * In a sharded cluster, the other requests are forwarded instead.
   */
  private handleWithoutLease(socketState: SocketState, inbox: Inbox, n: number): void {
    const { packetHandler } = this.options
    if (socketState.socket.outbox.queuedCount > 0) this.sendIfLeaseHeld(socketState, inbox)
    const canForward = packetHandler.pipeline.routes.isSharded && packetHandler.hasConnectionIdKey
    for (let i = 0; i < n; i++) {
      if (canForward || packetHandler.canServeAsConnectRequest(inbox, i))
        this.handleDatagram(socketState, inbox, i)
      else this.queueUntilLease(socketState, inbox, i)
    }
    this.sendConnectResponses(socketState)
  }

  /** Sends the outbox without checking the read lease. It must contain nothing that was read from a swarm. */
  private sendConnectResponses(socketState: SocketState): void {
    if (socketState.socket.outbox.queuedCount === 0) return
    this.options.packetHandler.noteIdsIssuedWithoutLease()
    this.sendOutboxAndCount(socketState.socket)
  }

  private queueUntilLease(
    socketState: SocketState,
    inbox: Inbox,
    i: number,
    arrivedMs = socketState.arrivalTimes.batchArrivedMs,
  ): void {
    const { counts, packetHandler } = this.options
    if (!looksLikeRequest(inbox, i)) return
    if (!socketState.awaitingLease.push(inbox, i, arrivedMs))
      return void packetHandler.countDropped(inbox, i, socketState.socketIndex, NO_LEADER)
    counts[WAITED_FOR_LEADER]!++
    // Only the leader responds to multicast requests.
    if (!socketState.isMulticast && looksLikeConnect(inbox, i)) socketState.mayHaveConnects = true
  }

  /**
   * Maintains the queue of waiting requests while there is no read lease. Drops expired requests, and serves
   * queued connects once the connection ID key is known.
   */
  private expireQueuedAndServeConnects(socketState: SocketState): void {
    this.dropTimedOutRequests(socketState)
    const { packetHandler } = this.options
    const { awaitingLease, socket } = socketState
    if (!socketState.mayHaveConnects || !packetHandler.hasConnectionIdKey) return
    socketState.mayHaveConnects = false
    if (socket.outbox.queuedCount > 0) this.sendIfLeaseHeld(socketState, socket.inbox)
    awaitingLease.removeWhere((slot) => {
      if (!packetHandler.canServeAsConnectRequest(awaitingLease.queuedDatagrams, slot)) return false
      if (socket.outbox.queuedCount === socket.outbox.slotCount) this.sendConnectResponses(socketState)
      this.handleDatagram(socketState, awaitingLease.queuedDatagrams, slot)
      return true
    })
    this.sendConnectResponses(socketState)
  }

  private dropTimedOutRequests({ awaitingLease, socketIndex }: SocketState): void {
    for (; this.isPastDeadline(awaitingLease.oldestArrivalMs); awaitingLease.removeOldest(1)) {
      const slot = awaitingLease.slotOfNthOldest(0)
      this.options.packetHandler.countDropped(awaitingLease.queuedDatagrams, slot, socketIndex, NO_LEADER)
    }
  }

  /** Handles the queued requests in order of arrival once this replica has a read lease again. */
  private serveQueuedRequests(socketState: SocketState): boolean {
    this.dropTimedOutRequests(socketState)
    const { awaitingLease, socket } = socketState
    while (awaitingLease.count > 0) {
      if (socket.outbox.queuedCount > 0) this.sendIfLeaseHeld(socketState, socket.inbox)
      // Stop where the circular queue wraps around, so that the batch is contiguous.
      const first = awaitingLease.slotOfNthOldest(0)
      const n = Math.min(
        awaitingLease.count,
        socket.outbox.slotCount,
        awaitingLease.queuedDatagrams.slotCount - first,
      )
      this.handleBatch(socketState, awaitingLease.queuedDatagrams, first, n)
      const replies = socket.outbox.queuedCount
      if (replies > 0 && !this.sendIfLeaseHeld(socketState, null)) {
        // The read lease expired, so keep the requests whose responses were not sent. Remove the rest, which
        // already wait for a commit and would otherwise be applied twice.
        awaitingLease.removeOldestExcept(n, socketState.requestSlotByResponse, replies)
        return false
      }
      awaitingLease.removeOldest(n)
    }
    return true
  }

  /**
   * If the read lease is still held, sends the outbox and returns true. Otherwise sends only connect
   * responses, drops the responses to committed announces, and queues the other requests again from `inbox`,
   * which is null if they are still queued.
   */
  private sendIfLeaseHeld(socketState: SocketState, inbox: Inbox | null): boolean {
    const { servingState, counts, packetHandler } = this.options
    const { outbox } = socketState.socket
    const now = this.options.now()
    // Send only while the read lease is valid. Responses to multicast requests also require that this replica
    // has been the leader since this iteration began.
    if (
      servingState.canRespondAfterCommit(now) &&
      !(socketState.isMulticast && servingState.leaderSinceMs(now) > this.nowMs)
    ) {
      this.sendOutboxAndCount(socketState.socket)
      return true
    }
    const n = outbox.queuedCount
    outbox.queuedCount = 0
    if (socketState.isMulticast) {
      counts[RESPONSES_DROPPED_LEASE_LOST]! += n
      return false
    }
    for (let o = 0; o < n; o++) {
      const i = socketState.requestSlotByResponse[o]!
      if (i < 0) counts[RESPONSES_DROPPED_LEASE_LOST]!++
      else if (inbox === null) continue
      else if (packetHandler.canServeAsConnectRequest(inbox, i)) this.handleDatagram(socketState, inbox, i)
      else this.queueUntilLease(socketState, inbox, i)
    }
    this.sendConnectResponses(socketState)
    return false
  }

  private sendOutboxAndCount(socket: UdpSocket): void {
    const { counts } = this.options
    const n = socket.outbox.queuedCount
    const errors = socket.sendErrorCount
    const sent = socket.send()
    counts[RESPONSES]! += sent
    if (sent < n) counts[DROPPED_SEND_BUFFER_FULL]! += n - sent - (socket.sendErrorCount - errors)
  }

  /**
   * Makes the queued swarm changes and peer expiry refreshes visible to the replica thread. Wakes that thread
   * if there are swarm changes or the refresh ring is half full.
   */
  private publishRings(): void {
    const { changeRing, peerRefreshRing, servingState } = this.options
    this.options.packetHandler.forwarded?.queue.publish()
    peerRefreshRing.publishToConsumer()
    if (changeRing.tail !== this.publishedTail) {
      this.publishedTail = changeRing.tail
      changeRing.publishToConsumer()
      servingState.wakeReplicaThread(this.options.pendingCommits.usedSlotCount)
    } else if (
      peerRefreshRing.freeWordCount(peerRefreshRing.words.length >> 1) <
      peerRefreshRing.words.length >> 1
    )
      servingState.wakeReplicaThread()
  }

  private runUpkeep(now: number): void {
    const { counts, sockets } = this.options
    this.lastUpkeepMs = now
    this.options.senderFilter?.runUpkeep(now)
    let drops = 0
    let errors = 0
    for (const socket of sockets) {
      drops += socket.receiveDropCount()
      errors += socket.sendErrorCount
    }
    counts[RECEIVE_BUFFER_DROPS] = drops
    counts[SEND_ERRORS] = errors
  }
}
