// One iteration of a UDP worker's loop. It responds to committed announces, turns received datagrams
// into responses or pending changes, and then publishes all changes at once. worker.ts calls it until there
// is nothing left to do and then sleeps. Without a lease only connect requests are served, and the lease is
// checked again before each batch is sent. protocol/packet.ts handles the individual datagrams.

import { MAX_PREFETCH_BATCH } from '../../swarm/machine/prefetch.ts'
import { APPLIED, type OutcomeRing } from '../../threads/outcome.ts'
import type { ChangeRing, WordRing } from '../../threads/ring.ts'
import { type Control, STOPPING } from '../../threads/state.ts'
import { Backlog } from './filter/backlog.ts'
import type { LocalPeers } from './filter/local-peers.ts'
import type { SenderFilter } from './filter/sender-filter.ts'
import type { WakeupCoalescer } from './poll-delay.ts'
import { isEventAnnounce, looksLikeConnect } from './protocol/constants.ts'
import type { PacketHandler } from './protocol/packet.ts'
import type { PendingCommits } from './protocol/pending.ts'
import { looksLikeRequest, RequestQueue } from './protocol/request-queue.ts'
import {
  BATCHES,
  type Counts,
  LEASE_LOST,
  LSD_REFUSED,
  MULTICAST_NOT_LEADER,
  MULTICAST_STALE,
  PENDING_NOW,
  RECEIVED,
  RESPONSES,
  SEND_DROPPED,
  SEND_ERRORS,
  SOCKET_DROPS,
  WAITED,
  WAITING_FULL,
  WAITING_NOW,
  WAITING_TIMEOUTS,
} from './socket/counters.ts'
import type { Inbox } from './socket/slots.ts'
import type { UdpSocket } from './socket/socket.ts'

/** Number of iterations for which an empty socket is skipped while another keeps the worker busy. */
const IDLE_SKIP_ITERATIONS = 8
/** After a batch smaller than this, the socket is assumed to be empty until poll reports otherwise. */
const MIN_BUSY_BATCH = 16
/** Maximum sleep between iterations, in milliseconds. */
export const MAX_SLEEP_MS = 250
/** Sleep between iterations while requests wait for this replica to get a read lease, in milliseconds. */
const NO_LEASE_SLEEP_MS = 5
/** Sleep before a retry while the replica thread is modifying a requested swarm, in milliseconds. */
const RETRY_SLEEP_MS = 1
/**
 * Maximum number of announces postponed because their swarm is being modified, and their maximum delay in
 * milliseconds. Beyond either limit they go through the Raft log.
 */
const MAX_POSTPONED_REQUESTS = 64
const MAX_POSTPONE_MS = 20
/** Interval for reloading settings and the kernel's counters, in milliseconds. */
const HOUSEKEEPING_MS = 500

export type WorkerLoopOptions = {
  readonly sockets: readonly UdpSocket[]
  readonly packets: PacketHandler
  readonly pending: PendingCommits
  readonly ring: ChangeRing
  readonly refreshes: WordRing
  readonly outcomes: OutcomeRing
  readonly control: Control
  readonly counts: Counts
  readonly coalescer: WakeupCoalescer
  /** Drops or defers datagrams by their sender. */
  readonly senderFilter?: SenderFilter
  /** Admission check for peers found by Local Service Discovery. Needed only with a port for proxies. */
  readonly localPeers?: LocalPeers
  readonly requestTimeoutMs: number
  /** Maximum number of requests queued per socket while there is no leader. */
  readonly maxWaiting: number
  /** Returns monotonic time in milliseconds. */
  readonly now: () => number
}

/** A UDP socket with its queues of waiting, postponed and deferred requests. */
class SocketState {
  readonly number: number
  readonly socket: UdpSocket
  readonly waiting: RequestQueue
  /**
   * Announces postponed because the replica thread was modifying their swarm. Most of them change nothing, so
   * a retry saves a Raft log entry.
   */
  readonly postponed: RequestQueue
  readonly backlog = new Backlog()
  /** True if the socket carries multicast requests. */
  readonly isMulticast: boolean
  /** Number of iterations for which the socket is skipped after it was empty. */
  readonly idleSkipIterations: number
  /** For each outbox slot, the index of the datagram that it responds to, or -1 for a deferred response. */
  readonly origin: Int32Array
  skipIterations = 0
  /** True if the requests that wait for a leader may include BEP 15 connect requests. */
  hasWaitingConnects = false

  constructor(number: number, socket: UdpSocket, maxWaiting: number, isOnlySocket: boolean) {
    this.number = number
    this.socket = socket
    this.waiting = new RequestQueue(socket.family, maxWaiting, socket.inbox.routeWords)
    this.postponed = new RequestQueue(socket.family, MAX_POSTPONED_REQUESTS, socket.inbox.routeWords)
    this.isMulticast = socket.isMulticast === true
    this.idleSkipIterations =
      isOnlySocket || this.isMulticast || socket.pollsWithoutSyscall === true ? 0 : IDLE_SKIP_ITERATIONS
    this.origin = new Int32Array(socket.outbox.slots)
  }
}

export class WorkerLoop {
  private readonly options: WorkerLoopOptions
  private readonly socketStates: readonly SocketState[]
  private nowMs = 0
  private lastHousekeepingMs = -Infinity
  /** True if this replica had a read lease in the previous iteration. */
  private hadReadLease = false
  private publishedTail: number
  /** How long the caller may sleep after `run` has returned false, in milliseconds. */
  sleepMs = MAX_SLEEP_MS
  /** Number of datagrams received in the last `run`. */
  received = 0
  /**
   * True if a retry found the replica thread still modifying its swarm. The worker should then yield the CPU.
   */
  writerBlocked = false

  constructor(options: WorkerLoopOptions) {
    this.options = options
    this.socketStates = options.sockets.map(
      (socket, i) => new SocketState(i, socket, options.maxWaiting, options.sockets.length === 1),
    )
    this.publishedTail = options.ring.tail
  }

  /** Runs one iteration. Returns false if there appears to be nothing left to do. */
  run(): boolean {
    const { control, counts, packets, pending } = this.options
    const now = this.options.now()
    this.nowMs = now
    const state = control.state
    const serving = control.canServeReads(now)
    // Without a read lease the replicated settings may have been stale, so reload them when the lease
    // returns.
    if (now - this.lastHousekeepingMs >= HOUSEKEEPING_MS || (serving && !this.hadReadLease))
      this.reloadSettingsAndCounters(now)
    this.hadReadLease = serving
    packets.begin(now, control.intervalSeconds, control.idGraceWindows, control.diskFull)
    let busy = false
    this.received = 0
    this.writerBlocked = false
    this.sleepMs = state === STOPPING ? NO_LEASE_SLEEP_MS : MAX_SLEEP_MS
    if (control.canSendCommitted(now)) busy = this.processCommitResults()
    else if (this.options.outcomes.available()) this.sleepMs = NO_LEASE_SLEEP_MS
    let waiting = 0
    let retries = pending.retryCount
    for (let p = 0; p < this.socketStates.length; p++) {
      const socketState = this.socketStates[p]!
      if (socketState.waiting.count > 0) {
        if (!serving) this.maintainWaiting(socketState)
        else if (socketState.isMulticast) this.handleWaitingMulticast(socketState)
        else busy = this.handleWaiting(socketState) || busy
      }
      if (socketState.postponed.count > 0) this.retryPostponed(socketState, serving)
      if (state !== STOPPING && this.receive(socketState, serving)) busy = true
      if (socketState.socket.outbox.count > 0) this.send(socketState, socketState.socket.inbox)
      waiting += socketState.waiting.count
      retries += socketState.postponed.count
    }
    if (waiting > 0) this.sleepMs = NO_LEASE_SLEEP_MS
    if (retries > 0) this.sleepMs = RETRY_SLEEP_MS
    counts[WAITING_NOW] = waiting
    counts[PENDING_NOW] = pending.count
    this.publishRings()
    return busy
  }

  /** True if no request waits for its commit or for a retry. */
  get isDrained(): boolean {
    return (
      this.options.pending.count === 0 &&
      this.socketStates.every((socketState) => socketState.postponed.count === 0)
    )
  }

  /** Builds the responses to announces for which the replica thread has reported a commit or a failure. */
  private processCommitResults(): boolean {
    const { outcomes, packets, pending } = this.options
    let busy = false
    const retries = pending.retryCount
    pending.retryCount = 0
    // `retrySlots` is refilled from the front during this loop, but never ahead of the read position.
    for (let j = 0; j < retries; j++) busy = this.processCommitResult(pending.retrySlots[j]!, APPLIED) || busy
    this.writerBlocked = pending.retryCount > 0
    while (outcomes.next()) {
      busy = true
      const { first, count, outcome } = outcomes
      for (let j = 0; j < count; j++) {
        if (j % MAX_PREFETCH_BATCH === 0) packets.prefetcher.prefetchChanges(first + j, count - j)
        const slot = pending.slot((first + j) | 0)
        if (slot >= 0) this.processCommitResult(slot, outcome)
      }
    }
    return busy
  }

  private processCommitResult(slot: number, outcome: number): boolean {
    const { counts, pending, packets } = this.options
    const socketState = this.socketStates[pending.sockets[slot]!]!
    const { outbox } = socketState.socket
    // A multicast request gets a response only if this replica has been the leader ever since it arrived.
    if (socketState.isMulticast && !(this.leaderSinceMs() <= pending.arrivedMs[slot]!)) {
      counts[LEASE_LOST]!++
      pending.free(slot)
      return false
    }
    if (outbox.count === outbox.slots) this.send(socketState, socketState.socket.inbox)
    if (packets.completePending(slot, outcome, outbox) === 0) return false
    socketState.origin[outbox.count - 1] = -1
    return true
  }

  /** Receives a batch from one socket, and handles it or queues it until there is a read lease. */
  private receive(socketState: SocketState, serving: boolean): boolean {
    if (socketState.skipIterations > 0) {
      socketState.skipIterations--
      return false
    }
    const { socket, backlog } = socketState
    const received = socket.receive()
    if (received === 0 && backlog.count === 0) {
      socketState.skipIterations = socketState.idleSkipIterations
      return false
    }
    const { counts, senderFilter } = this.options
    counts[RECEIVED]! += received
    if (received > 0) counts[BATCHES]!++
    this.received += received
    this.options.coalescer.recordReceived(received)
    const more = received === socket.inbox.slots || socket.hasMoreQueued === true
    const n = senderFilter?.filterBatch(socket.inbox, received, more, backlog, this.nowMs) ?? received
    if (socketState.isMulticast) this.receiveMulticast(socketState, n, serving)
    else if (serving) this.handleBatch(socketState, socket.inbox, 0, n)
    else this.handleWithoutLease(socketState, socket.inbox, n)
    return n >= MIN_BUSY_BATCH || backlog.count > 0
  }

  private leaderSinceMs(): number {
    return this.options.control.leaderSinceMs(this.nowMs)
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
      if (inbox.lengths[i * 16 + 14]! < 0) continue
      if (serving && since === Number.POSITIVE_INFINITY) counts[MULTICAST_NOT_LEADER]!++
      else if (serving) this.handleMulticast(socketState, inbox, i, since)
      else if (looksLikeRequest(inbox, i))
        counts[socketState.waiting.push(inbox, i, inbox.arrivedMs(i)) ? WAITED : WAITING_FULL]!++
    }
  }

  private handleMulticast(socketState: SocketState, inbox: Inbox, i: number, since: number): void {
    const { counts, requestTimeoutMs, localPeers } = this.options
    const arrivedMs = inbox.arrivedMs(i)
    if (arrivedMs < since) counts[MULTICAST_STALE]!++
    else if (this.nowMs - arrivedMs > requestTimeoutMs) counts[WAITING_TIMEOUTS]!++
    else if (localPeers?.shouldReject(inbox, i) === true) counts[LSD_REFUSED]!++
    else {
      const { outbox } = socketState.socket
      if (outbox.count === outbox.slots) this.send(socketState, null)
      this.handleDatagram(socketState, inbox, i)
    }
  }

  /** Serves or drops the queued multicast requests once there is a leader again. */
  private handleWaitingMulticast(socketState: SocketState): void {
    const { waiting } = socketState
    const since = this.leaderSinceMs()
    if (since === Number.POSITIVE_INFINITY) {
      this.options.counts[MULTICAST_NOT_LEADER]! += waiting.count
      waiting.shift(waiting.count)
    }
    for (; waiting.count > 0; waiting.shift(1))
      this.handleMulticast(socketState, waiting.inbox, waiting.slot(0), since)
  }

  /** Makes the next iteration poll every socket. Call after sleeping. */
  resetIdleSkips(): void {
    for (const socketState of this.socketStates) socketState.skipIterations = 0
  }

  private handleBatch(socketState: SocketState, inbox: Inbox, from: number, n: number): void {
    const { packets } = this.options
    const { outbox } = socketState.socket
    if (outbox.count + n > outbox.slots) this.send(socketState, inbox)
    packets.prefetcher.prefetchDatagrams(inbox, from, n)
    for (let i = from; i < from + n; i++) this.handleDatagram(socketState, inbox, i)
  }

  private handleDatagram(socketState: SocketState, inbox: Inbox, i: number, arrivedMs = this.nowMs): void {
    const { packets } = this.options
    const { outbox } = socketState.socket
    // Discard the client's postponed announces, which would otherwise be applied after this newer one.
    if (socketState.postponed.count > 0 && isEventAnnounce(inbox, i))
      socketState.postponed.discardFromSender(inbox, i)
    const length = packets.handle(inbox, i, outbox, socketState.number)
    if (length === 0) {
      if (packets.postponed) this.postpone(socketState, inbox, i, arrivedMs)
      return
    }
    socketState.origin[outbox.count] = i
    outbox.reply(inbox, i, length)
  }

  private postpone(socketState: SocketState, inbox: Inbox, i: number, arrivedMs: number): void {
    const { packets } = this.options
    packets.postponed = false
    if (packets.isRetry) this.writerBlocked = true
    const inTime = !socketState.isMulticast && this.nowMs - arrivedMs < MAX_POSTPONE_MS
    if (inTime && socketState.postponed.push(inbox, i, arrivedMs)) return
    const { isRetry } = packets
    packets.isRetry = packets.isLastRetry = true
    this.handleDatagram(socketState, inbox, i)
    packets.isRetry = isRetry
    packets.isLastRetry = false
  }

  /** Retries each postponed announce once. */
  private retryPostponed(socketState: SocketState, serving: boolean): void {
    const { packets } = this.options
    const { postponed, socket } = socketState
    const { outbox } = socket
    packets.isRetry = true
    for (let n = postponed.count; n > 0; n--) {
      const slot = postponed.slot(0)
      const arrivedMs = postponed.oldestMs
      postponed.shift(1)
      if (!serving) {
        this.queueUntilLease(socketState, postponed.inbox, slot)
        continue
      }
      if (outbox.count === outbox.slots) this.send(socketState, socket.inbox)
      const responsesBefore = outbox.count
      this.handleDatagram(socketState, postponed.inbox, slot, arrivedMs)
      // Mark the response as having no request to queue again, so that it is dropped if the read lease
      // expires.
      if (outbox.count > responsesBefore) socketState.origin[responsesBefore] = -1
    }
    packets.isRetry = false
  }

  /**
   * Handles a batch while this replica has no read lease: serves connects and queues all other requests. A
   * lost connect delays some clients by minutes, and a connection ID reveals no state that needs a lease.
   */
  private handleWithoutLease(socketState: SocketState, inbox: Inbox, n: number): void {
    const { packets } = this.options
    if (socketState.socket.outbox.count > 0) this.send(socketState, inbox)
    for (let i = 0; i < n; i++) {
      if (packets.isConnect(inbox, i)) this.handleDatagram(socketState, inbox, i)
      else this.queueUntilLease(socketState, inbox, i)
    }
    this.sendConnects(socketState)
  }

  /** Sends the outbox without checking the read lease. It must contain only connect responses. */
  private sendConnects(socketState: SocketState): void {
    if (socketState.socket.outbox.count === 0) return
    this.options.packets.noteUnleasedConnects()
    this.transmit(socketState.socket)
  }

  private queueUntilLease(socketState: SocketState, inbox: Inbox, i: number): void {
    const { counts } = this.options
    if (!looksLikeRequest(inbox, i)) return
    const queued = socketState.waiting.push(inbox, i, this.nowMs)
    counts[queued ? WAITED : WAITING_FULL]!++
    if (queued && looksLikeConnect(inbox, i)) socketState.hasWaitingConnects = true
  }

  /**
   * Maintains the queue of waiting requests while there is no read lease. Drops expired requests, and serves
   * queued connects once the connection ID key is known.
   */
  private maintainWaiting(socketState: SocketState): void {
    this.dropExpired(socketState)
    const { packets } = this.options
    const { waiting, socket } = socketState
    if (!socketState.hasWaitingConnects || !packets.idsKnown) return
    socketState.hasWaitingConnects = false
    if (socket.outbox.count > 0) this.send(socketState, socket.inbox)
    waiting.removeWhere((slot) => {
      if (!packets.isConnect(waiting.inbox, slot)) return false
      if (socket.outbox.count === socket.outbox.slots) this.sendConnects(socketState)
      this.handleDatagram(socketState, waiting.inbox, slot)
      return true
    })
    this.sendConnects(socketState)
  }

  private dropExpired(socketState: SocketState): void {
    const { counts, requestTimeoutMs } = this.options
    while (this.nowMs - socketState.waiting.oldestMs > requestTimeoutMs) {
      socketState.waiting.shift(1)
      counts[WAITING_TIMEOUTS]!++
    }
  }

  /** Handles the queued requests in order of arrival once this replica has a read lease again. */
  private handleWaiting(socketState: SocketState): boolean {
    this.dropExpired(socketState)
    const { waiting, socket } = socketState
    while (waiting.count > 0) {
      if (socket.outbox.count > 0) this.send(socketState, socket.inbox)
      // Stop where the circular queue wraps around, so that the batch is contiguous.
      const first = waiting.slot(0)
      const n = Math.min(waiting.count, socket.outbox.slots, waiting.inbox.slots - first)
      this.handleBatch(socketState, waiting.inbox, first, n)
      const replies = socket.outbox.count
      if (replies > 0 && !this.send(socketState, null)) {
        // Requeue only the requests whose response could not be sent. The changes among the others are
        // already pending and would be duplicated.
        waiting.shiftExcept(n, socketState.origin, replies)
        return false
      }
      waiting.shift(n)
    }
    return true
  }

  /**
   * Sends the outbox and returns true if the read lease is still held. Otherwise sends only connect responses
   * and queues the other requests again from `inbox`, which is null if they are still queued. Deferred
   * responses are then dropped, because their records are already freed.
   */
  private send(socketState: SocketState, inbox: Inbox | null): boolean {
    const { control, counts, packets } = this.options
    const { outbox } = socketState.socket
    const now = this.options.now()
    // Multicast responses were built in this iteration, so the leadership term must have started before it.
    if (
      control.canSendCommitted(now) &&
      !(socketState.isMulticast && control.leaderSinceMs(now) > this.nowMs)
    ) {
      this.transmit(socketState.socket)
      return true
    }
    const n = outbox.count
    outbox.count = 0
    if (socketState.isMulticast) {
      counts[LEASE_LOST]! += n
      return false
    }
    for (let o = 0; o < n; o++) {
      const i = socketState.origin[o]!
      if (i < 0) counts[LEASE_LOST]!++
      else if (inbox === null) continue
      else if (packets.isConnect(inbox, i)) this.handleDatagram(socketState, inbox, i)
      else this.queueUntilLease(socketState, inbox, i)
    }
    this.sendConnects(socketState)
    return false
  }

  private transmit(socket: UdpSocket): void {
    const { counts } = this.options
    const n = socket.outbox.count
    const errors = socket.sendErrors
    const sent = socket.send()
    counts[RESPONSES]! += sent
    if (sent < n) counts[SEND_DROPPED]! += n - sent - (socket.sendErrors - errors)
  }

  /**
   * Makes the queued changes and refreshes visible to the replica thread. Wakes it if there are changes or
   * the refresh ring is half full.
   */
  private publishRings(): void {
    const { ring, refreshes, control } = this.options
    refreshes.publish()
    if (ring.tail !== this.publishedTail) {
      this.publishedTail = ring.tail
      ring.publish()
      control.wakeReplica()
    } else if (refreshes.freeWords(refreshes.words.length >> 1) < refreshes.words.length >> 1)
      control.wakeReplica()
  }

  private reloadSettingsAndCounters(now: number): void {
    const { counts, packets, sockets } = this.options
    this.lastHousekeepingMs = now
    packets.readSettings()
    this.options.senderFilter?.refresh(now)
    let drops = 0
    let errors = 0
    for (const socket of sockets) {
      drops += socket.drops()
      errors += socket.sendErrors
    }
    counts[SOCKET_DROPS] = drops
    counts[SEND_ERRORS] = errors
  }
}
