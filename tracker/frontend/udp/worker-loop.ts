// One iteration of a UDP worker's loop. It turns commit outcomes into responses, turns received datagrams
// into responses or pending changes, and then publishes all changes at once. worker.ts calls it until there
// is nothing left to do and then sleeps. Without a lease only connect requests are served, and the lease is
// checked again before each batch is sent. protocol/packet.ts handles the individual datagrams.

import { MAX_PREFETCH_BATCH } from '../../swarm/machine/prefetch.ts'
import { APPLIED, type OutcomeRing } from '../../threads/outcome.ts'
import type { ChangeRing, WordRing } from '../../threads/ring.ts'
import { type Control, STOPPING } from '../../threads/state.ts'
import { Backlog } from './filter/backlog.ts'
import {
  BATCHES,
  type Counts,
  GROUP_BEFORE,
  GROUP_ELSEWHERE,
  LEASE_LOST,
  LOCAL_REFUSED,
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
import type { WakeupCoalescer } from './poll-delay.ts'
import type { Guard } from './filter/sender-filter.ts'
import type { LocalPeers } from './filter/local-peers.ts'
import type { Packets } from './protocol/packet.ts'
import type { Pending } from './protocol/pending.ts'
import type { Inbox } from './socket/slots.ts'
import type { UdpSocket } from './socket/socket.ts'
import { looksLikeRequest, Waiting } from './protocol/request-queue.ts'
import { isEventAnnounce, looksLikeConnect } from './protocol/constants.ts'

/** Number of iterations for which an empty socket is skipped while another keeps the worker busy. */
const IDLE_SKIP_ITERATIONS = 8
/** After a batch smaller than this, the socket is assumed to be empty until poll reports otherwise. */
const MIN_BUSY_BATCH = 16
/** Maximum sleep between iterations, in milliseconds. */
export const LONGEST_SLEEP_MS = 250
/** Sleep while requests or outcomes wait for a lease, in milliseconds. */
const NO_LEASE_SLEEP_MS = 5
/** Sleep while a response waits for the writer, which may need this core to finish, in milliseconds. */
const RETRY_SLEEP_MS = 1
/**
 * Maximum number of announces postponed because their swarm is being written, and their maximum delay in
 * milliseconds. Beyond either limit they are committed as changes.
 */
const MAX_POSTPONED = 64
const MAX_POSTPONE_MS = 20
/** Interval for reloading settings and the kernel's counters, in milliseconds. */
const HOUSEKEEPING_MS = 500

export type WorkerLoopParts = {
  readonly sockets: readonly UdpSocket[]
  readonly packets: Packets
  readonly pending: Pending
  readonly ring: ChangeRing
  readonly touches: WordRing
  readonly outcomes: OutcomeRing
  readonly control: Control
  readonly counts: Counts
  readonly gather: WakeupCoalescer
  /** Drops or defers datagrams by their sender. */
  readonly guard?: Guard
  /** Admission check for peers that the sidecar announces. Needed only with a port for proxies. */
  readonly localPeers?: LocalPeers
  readonly requestTimeoutMs: number
  /** Maximum number of requests queued per socket while there is no leader. */
  readonly maxWaiting: number
  /** Returns monotonic time in milliseconds. */
  readonly now: () => number
}

/** A socket with its queues. */
class SocketState {
  readonly number: number
  readonly socket: UdpSocket
  readonly waiting: Waiting
  /**
   * Announces postponed because their swarm was being written. Most of them change nothing and need not be
   * logged.
   */
  readonly putOff: Waiting
  readonly backlog = new Backlog()
  /** True if the socket carries multicast requests. */
  readonly toGroup: boolean
  /** Number of iterations for which the socket is skipped after it was empty. */
  readonly coldTurns: number
  /** For each outbox slot, the index of the datagram that it responds to, or -1 for a deferred response. */
  readonly origin: Int32Array
  cold = 0
  /** True if the waiting requests may include connects. */
  connectsWait = false

  constructor(number: number, socket: UdpSocket, maxWaiting: number, alone: boolean) {
    this.number = number
    this.socket = socket
    this.waiting = new Waiting(socket.family, maxWaiting, socket.inbox.routeWords)
    this.putOff = new Waiting(socket.family, MAX_POSTPONED, socket.inbox.routeWords)
    this.toGroup = socket.toGroup === true
    this.coldTurns = alone || this.toGroup || socket.quickToAsk === true ? 0 : IDLE_SKIP_ITERATIONS
    this.origin = new Int32Array(socket.outbox.slots)
  }
}

export class WorkerLoop {
  private readonly parts: WorkerLoopParts
  private readonly lanes: readonly SocketState[]
  private nowMs = 0
  private housekeepingMs = -Infinity
  /** True if a lease was held in the previous iteration. */
  private hadLease = false
  private publishedTail: number
  /** How long the caller may sleep after `run` has returned false, in milliseconds. */
  sleepMs = LONGEST_SLEEP_MS
  /** Number of datagrams received in the last `run`. */
  received = 0
  /** True if a retry found its swarm still being written. The writer then needs a core, possibly this one. */
  writerStands = false

  constructor(parts: WorkerLoopParts) {
    this.parts = parts
    this.lanes = parts.sockets.map(
      (socket, i) => new SocketState(i, socket, parts.maxWaiting, parts.sockets.length === 1),
    )
    this.publishedTail = parts.ring.tail
  }

  /** Runs one iteration. Returns false if there appears to be nothing left to do. */
  run(): boolean {
    const { control, counts, packets, pending } = this.parts
    const now = this.parts.now()
    this.nowMs = now
    const state = control.state
    const serving = control.canServeReads(now)
    // Without a lease the table may have been arbitrarily stale, so reload the settings when the lease
    // returns.
    if (now - this.housekeepingMs >= HOUSEKEEPING_MS || (serving && !this.hadLease)) this.housekeep(now)
    this.hadLease = serving
    packets.begin(now, control.intervalSeconds, control.idGraceWindows, control.diskFull)
    let busy = false
    this.received = 0
    this.writerStands = false
    this.sleepMs = state === STOPPING ? NO_LEASE_SLEEP_MS : LONGEST_SLEEP_MS
    if (control.canSendCommitted(now)) busy = this.release()
    else if (this.parts.outcomes.available()) this.sleepMs = NO_LEASE_SLEEP_MS
    let waiting = 0
    let again = pending.againCount
    for (let p = 0; p < this.lanes.length; p++) {
      const lane = this.lanes[p]!
      if (lane.waiting.count > 0) {
        if (!serving) this.maintainWaiting(lane)
        else if (lane.toGroup) this.handleWaitingGroup(lane)
        else busy = this.handleWaiting(lane) || busy
      }
      if (lane.putOff.count > 0) this.retryPostponed(lane, serving)
      if (state !== STOPPING && this.receive(lane, serving)) busy = true
      if (lane.socket.outbox.count > 0) this.send(lane, lane.socket.inbox)
      waiting += lane.waiting.count
      again += lane.putOff.count
    }
    if (waiting > 0) this.sleepMs = NO_LEASE_SLEEP_MS
    if (again > 0) this.sleepMs = RETRY_SLEEP_MS
    counts[WAITING_NOW] = waiting
    counts[PENDING_NOW] = pending.count
    this.publish()
    return busy
  }

  /** True if no request waits for its commit or for a retry. */
  get drained(): boolean {
    return this.parts.pending.count === 0 && this.lanes.every((lane) => lane.putOff.count === 0)
  }

  /** Builds the responses for changes whose outcome has arrived. */
  private release(): boolean {
    const { outcomes, packets, pending } = this.parts
    let busy = false
    const again = pending.againCount
    pending.againCount = 0
    // `again` is refilled from the front during this loop, but never ahead of the read position.
    for (let j = 0; j < again; j++) busy = this.releaseOne(pending.again[j]!, APPLIED) || busy
    this.writerStands = pending.againCount > 0
    while (outcomes.next()) {
      busy = true
      const { first, count, outcome } = outcomes
      for (let j = 0; j < count; j++) {
        if (j % MAX_PREFETCH_BATCH === 0) packets.ahead.ofChanges(first + j, count - j)
        const slot = pending.slot((first + j) | 0)
        if (slot >= 0) this.releaseOne(slot, outcome)
      }
    }
    return busy
  }

  private releaseOne(slot: number, outcome: number): boolean {
    const { counts, pending, packets } = this.parts
    const lane = this.lanes[pending.sockets[slot]!]!
    const { outbox } = lane.socket
    // A multicast request gets a response only if this replica has been the leader ever since it arrived.
    if (lane.toGroup && !(this.leadsSince() <= pending.arrivedMs[slot]!)) {
      counts[LEASE_LOST]!++
      pending.free(slot)
      return false
    }
    if (outbox.count === outbox.slots) this.send(lane, lane.socket.inbox)
    if (packets.release(slot, outcome, outbox) === 0) return false
    lane.origin[outbox.count - 1] = -1
    return true
  }

  /** Receives a batch from one socket, and handles it or queues it until there is a lease. */
  private receive(lane: SocketState, serving: boolean): boolean {
    if (lane.cold > 0) {
      lane.cold--
      return false
    }
    const { socket, backlog } = lane
    const received = socket.receive()
    if (received === 0 && backlog.count === 0) {
      lane.cold = lane.coldTurns
      return false
    }
    const { counts, guard } = this.parts
    counts[RECEIVED]! += received
    if (received > 0) counts[BATCHES]!++
    this.received += received
    this.parts.gather.note(received)
    const more = received === socket.inbox.slots || socket.moreWaits === true
    const n = guard?.sort(socket.inbox, received, more, backlog, this.nowMs) ?? received
    if (lane.toGroup) this.receiveGroup(lane, n, serving)
    else if (serving) this.decide(lane, socket.inbox, 0, n)
    else this.handleWithoutLease(lane, socket.inbox, n)
    return n >= MIN_BUSY_BATCH || backlog.count > 0
  }

  private leadsSince(): number {
    return this.parts.control.leaderSinceMs(this.nowMs)
  }

  /**
   * Handles multicast requests, which every replica receives. The leader serves those that arrived during its
   * term, and followers drop them. Without a leader they are all queued, including connects.
   */
  private receiveGroup(lane: SocketState, n: number, serving: boolean): void {
    const { counts } = this.parts
    const { inbox } = lane.socket
    const since = this.leadsSince()
    for (let i = 0; i < n; i++) {
      if (inbox.lengths[i * 16 + 14]! < 0) continue
      if (serving && since === Number.POSITIVE_INFINITY) counts[GROUP_ELSEWHERE]!++
      else if (serving) this.decideGroup(lane, inbox, i, since)
      else if (looksLikeRequest(inbox, i))
        counts[lane.waiting.push(inbox, i, inbox.arrivedMs(i)) ? WAITED : WAITING_FULL]!++
    }
  }

  private decideGroup(lane: SocketState, inbox: Inbox, i: number, since: number): void {
    const { counts, requestTimeoutMs, localPeers } = this.parts
    const arrivedMs = inbox.arrivedMs(i)
    if (arrivedMs < since) counts[GROUP_BEFORE]!++
    else if (this.nowMs - arrivedMs > requestTimeoutMs) counts[WAITING_TIMEOUTS]!++
    else if (localPeers?.refuses(inbox, i) === true) counts[LOCAL_REFUSED]!++
    else {
      const { outbox } = lane.socket
      if (outbox.count === outbox.slots) this.send(lane, null)
      this.handleDatagram(lane, inbox, i)
    }
  }

  /** Serves or drops the queued multicast requests once there is a leader again. */
  private handleWaitingGroup(lane: SocketState): void {
    const { waiting } = lane
    const since = this.leadsSince()
    if (since === Number.POSITIVE_INFINITY) {
      this.parts.counts[GROUP_ELSEWHERE]! += waiting.count
      waiting.shift(waiting.count)
    }
    for (; waiting.count > 0; waiting.shift(1)) this.decideGroup(lane, waiting.inbox, waiting.slot(0), since)
  }

  /** Makes the next iteration poll every socket. Call after sleeping. */
  warm(): void {
    for (const lane of this.lanes) lane.cold = 0
  }

  private decide(lane: SocketState, inbox: Inbox, from: number, n: number): void {
    const { packets } = this.parts
    const { outbox } = lane.socket
    if (outbox.count + n > outbox.slots) this.send(lane, inbox)
    packets.ahead.ofDatagrams(inbox, from, n)
    for (let i = from; i < from + n; i++) this.handleDatagram(lane, inbox, i)
  }

  private handleDatagram(lane: SocketState, inbox: Inbox, i: number, arrivedMs = this.nowMs): void {
    const { packets } = this.parts
    const { outbox } = lane.socket
    // Discard the client's postponed announces, which would otherwise be applied after this newer one.
    if (lane.putOff.count > 0 && isEventAnnounce(inbox, i)) lane.putOff.forget(inbox, i)
    const length = packets.handle(inbox, i, outbox, lane.number)
    if (length === 0) {
      if (packets.putOff) this.putOff(lane, inbox, i, arrivedMs)
      return
    }
    lane.origin[outbox.count] = i
    outbox.reply(inbox, i, length)
  }

  private putOff(lane: SocketState, inbox: Inbox, i: number, arrivedMs: number): void {
    const { packets } = this.parts
    packets.putOff = false
    if (packets.again) this.writerStands = true
    const inTime = !lane.toGroup && this.nowMs - arrivedMs < MAX_POSTPONE_MS
    if (inTime && lane.putOff.push(inbox, i, arrivedMs)) return
    const { again } = packets
    packets.again = packets.insists = true
    this.handleDatagram(lane, inbox, i)
    packets.again = again
    packets.insists = false
  }

  /** Retries each postponed announce once. */
  private retryPostponed(lane: SocketState, serving: boolean): void {
    const { packets } = this.parts
    const { putOff, socket } = lane
    const { outbox } = socket
    packets.again = true
    for (let n = putOff.count; n > 0; n--) {
      const slot = putOff.slot(0)
      const arrivedMs = putOff.oldestMs
      putOff.shift(1)
      if (!serving) {
        this.enqueue(lane, putOff.inbox, slot)
        continue
      }
      if (outbox.count === outbox.slots) this.send(lane, socket.inbox)
      const responsesBefore = outbox.count
      this.handleDatagram(lane, putOff.inbox, slot, arrivedMs)
      // If the lease expires before sending, drop this response like a deferred one.
      if (outbox.count > responsesBefore) lane.origin[responsesBefore] = -1
    }
    packets.again = false
  }

  /**
   * Handles a batch without a lease: serves connects and queues all other requests. A lost connect delays
   * some clients by minutes, and a connection ID reveals no state that needs a lease.
   */
  private handleWithoutLease(lane: SocketState, inbox: Inbox, n: number): void {
    const { packets } = this.parts
    if (lane.socket.outbox.count > 0) this.send(lane, inbox)
    for (let i = 0; i < n; i++) {
      if (packets.isConnect(inbox, i)) this.handleDatagram(lane, inbox, i)
      else this.enqueue(lane, inbox, i)
    }
    this.sendConnects(lane)
  }

  /** Sends the outbox, which must contain only connect responses, without a lease. */
  private sendConnects(lane: SocketState): void {
    if (lane.socket.outbox.count === 0) return
    this.parts.packets.lend()
    this.transmit(lane.socket)
  }

  private enqueue(lane: SocketState, inbox: Inbox, i: number): void {
    const { counts } = this.parts
    if (!looksLikeRequest(inbox, i)) return
    const kept = lane.waiting.push(inbox, i, this.nowMs)
    counts[kept ? WAITED : WAITING_FULL]!++
    if (kept && looksLikeConnect(inbox, i)) lane.connectsWait = true
  }

  /**
   * Maintains the queue while there is still no lease. Drops expired requests, and serves queued connects
   * once the connection ID key is known.
   */
  private maintainWaiting(lane: SocketState): void {
    this.dropOld(lane)
    const { packets } = this.parts
    const { waiting, socket } = lane
    if (!lane.connectsWait || !packets.idsKnown) return
    lane.connectsWait = false
    if (socket.outbox.count > 0) this.send(lane, socket.inbox)
    waiting.sift((slot) => {
      if (!packets.isConnect(waiting.inbox, slot)) return false
      if (socket.outbox.count === socket.outbox.slots) this.sendConnects(lane)
      this.handleDatagram(lane, waiting.inbox, slot)
      return true
    })
    this.sendConnects(lane)
  }

  private dropOld(lane: SocketState): void {
    const { counts, requestTimeoutMs } = this.parts
    while (this.nowMs - lane.waiting.oldestMs > requestTimeoutMs) {
      lane.waiting.shift(1)
      counts[WAITING_TIMEOUTS]!++
    }
  }

  /** Handles the queued requests in order of arrival once a lease is held again. */
  private handleWaiting(lane: SocketState): boolean {
    this.dropOld(lane)
    const { waiting, socket } = lane
    while (waiting.count > 0) {
      if (socket.outbox.count > 0) this.send(lane, socket.inbox)
      // Stop at the end of the ring, so that the batch is contiguous.
      const first = waiting.slot(0)
      const n = Math.min(waiting.count, socket.outbox.slots, waiting.inbox.slots - first)
      this.decide(lane, waiting.inbox, first, n)
      const replies = socket.outbox.count
      if (replies > 0 && !this.send(lane, null)) {
        // Requeue only the requests whose response could not be sent. The changes among the others are
        // already pending and would be duplicated.
        waiting.shiftBut(n, lane.origin, replies)
        return false
      }
      waiting.shift(n)
    }
    return true
  }

  /**
   * Sends the outbox and returns true if the lease is still held. Otherwise sends only connect responses and
   * queues the other requests again from `inbox`, which is null if they are still queued. Deferred responses
   * are then dropped, because their records are already freed.
   */
  private send(lane: SocketState, inbox: Inbox | null): boolean {
    const { control, counts, packets } = this.parts
    const { outbox } = lane.socket
    const now = this.parts.now()
    // Multicast responses were built in this iteration, so the leadership term must have started before it.
    if (control.canSendCommitted(now) && !(lane.toGroup && control.leaderSinceMs(now) > this.nowMs)) {
      this.transmit(lane.socket)
      return true
    }
    const n = outbox.count
    outbox.count = 0
    if (lane.toGroup) {
      counts[LEASE_LOST]! += n
      return false
    }
    for (let o = 0; o < n; o++) {
      const i = lane.origin[o]!
      if (i < 0) counts[LEASE_LOST]!++
      else if (inbox === null) continue
      else if (packets.isConnect(inbox, i)) this.handleDatagram(lane, inbox, i)
      else this.enqueue(lane, inbox, i)
    }
    this.sendConnects(lane)
    return false
  }

  private transmit(socket: UdpSocket): void {
    const { counts } = this.parts
    const n = socket.outbox.count
    const errors = socket.sendErrors
    const sent = socket.send()
    counts[RESPONSES]! += sent
    if (sent < n) counts[SEND_DROPPED]! += n - sent - (socket.sendErrors - errors)
  }

  /** Publishes the rings. Wakes the replica thread if there are changes or the refresh ring is half full. */
  private publish(): void {
    const { ring, touches, control } = this.parts
    touches.publish()
    if (ring.tail !== this.publishedTail) {
      this.publishedTail = ring.tail
      ring.publish()
      control.wakeReplica()
    } else if (touches.freeWords(touches.words.length >> 1) < touches.words.length >> 1) control.wakeReplica()
  }

  private housekeep(now: number): void {
    const { counts, packets, sockets } = this.parts
    this.housekeepingMs = now
    packets.readSettings()
    this.parts.guard?.refresh(now)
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
