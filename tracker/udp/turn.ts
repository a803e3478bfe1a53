// One turn of a UDP worker: outcomes -> answers; datagrams -> answers or parked changes; everything handed
// over at once. The driver (worker.ts) calls it until nothing is left and then sleeps, in poll or in the
// event loop. Refuses: offsets and hashing (packet.ts); to answer anything but connects while no lease holds,
// tested before every batch that is sent.

import { AHEAD_MOST } from '../swarm/read-ahead.ts'
import { APPLIED, type OutcomeRing } from '../threads/outcome.ts'
import type { ChangeRing, WordRing } from '../threads/ring.ts'
import { type Control, STOPPING } from '../threads/state.ts'
import { Backlog } from './backlog.ts'
import {
  ANSWERED,
  BATCHES,
  type Counts,
  GROUP_BEFORE,
  GROUP_ELSEWHERE,
  LEASE_LOST,
  LOCAL_REFUSED,
  PARKED_NOW,
  RECEIVED,
  SEND_DROPPED,
  SEND_ERRORS,
  SOCKET_DROPS,
  WAITED,
  WAITING_FULL,
  WAITING_LATE,
  WAITING_NOW,
} from './counters.ts'
import type { Gather } from './gather.ts'
import type { Guard } from './guard.ts'
import type { LocalPeers } from './local-peers.ts'
import type { Packets } from './packet.ts'
import type { Pending } from './pending.ts'
import type { Inbox } from './slots.ts'
import type { UdpSocket } from './socket.ts'
import { looksLikeRequest, Waiting } from './waiting.ts'
import { bearsEvent, looksLikeConnect } from './words.ts'

/** Turns between two looks at a socket that had nothing, while another one keeps the worker busy. */
const COLD_TURNS = 8
/** After a batch smaller than this the socket is taken to be empty, until poll says otherwise. */
const MORE_LEAST = 16
/** Milliseconds. */
export const LONGEST_SLEEP_MS = 250
/** While requests or outcomes wait for a lease. */
const HELD_SLEEP_MS = 5
/** While the writer is in the way of an answer: it may need this very core to get on. */
const AGAIN_SLEEP_MS = 1
/** So many announces wait until their swarm is written, and so long, milliseconds; then the log decides. */
const PUT_OFF_MOST = 64
const PUT_OFF_MS = 20
/** How often settings and the kernel's counters are read, milliseconds. */
const HOUSEKEEPING_MS = 500

export type TurnParts = {
  readonly sockets: readonly UdpSocket[]
  readonly packets: Packets
  readonly pending: Pending
  readonly ring: ChangeRing
  readonly touches: WordRing
  readonly outcomes: OutcomeRing
  readonly control: Control
  readonly counts: Counts
  readonly gather: Gather
  /** Whose datagrams are dropped, or served last. */
  readonly guard?: Guard
  /** Judges those that the sidecar speaks for; only where there is a port for proxies. */
  readonly localPeers?: LocalPeers
  readonly parkForMs: number
  /** Requests a socket keeps while there is no leader. */
  readonly waitingMost: number
  /** Milliseconds of the monotonic clock. */
  readonly now: () => number
}

/** A socket with what belongs to it. */
class Place {
  readonly number: number
  readonly socket: UdpSocket
  readonly waiting: Waiting
  /** Announces that met the writer in their swarm: most change nothing, and need no place in the log. */
  readonly putOff: Waiting
  readonly backlog = new Backlog()
  /** What comes by it was sent to a group. */
  readonly toGroup: boolean
  /** Turns in which it is not asked again after it had nothing. */
  readonly coldTurns: number
  /** Of the answer in slot o: which datagram of `from` it answers, -1 for a parked one. */
  readonly origin: Int32Array
  cold = 0
  /** Some of those that wait may be connects. */
  connectsWait = false

  constructor(number: number, socket: UdpSocket, waitingMost: number, alone: boolean) {
    this.number = number
    this.socket = socket
    this.waiting = new Waiting(socket.family, waitingMost, socket.inbox.wayWords)
    this.putOff = new Waiting(socket.family, PUT_OFF_MOST, socket.inbox.wayWords)
    this.toGroup = socket.toGroup === true
    this.coldTurns = alone || this.toGroup || socket.quickToAsk === true ? 0 : COLD_TURNS
    this.origin = new Int32Array(socket.outbox.slots)
  }
}

export class Turn {
  private readonly parts: TurnParts
  private readonly places: readonly Place[]
  private nowMs = 0
  private housekeepingMs = -Infinity
  /** A lease held in the last turn. */
  private served = false
  private publishedTail: number
  /** How long the driver may sleep when `run` has returned false, milliseconds. */
  sleepMs = LONGEST_SLEEP_MS
  /** Datagrams of the last `run`. */
  received = 0
  /** It met the writer in a swarm where it had met it before: that thread needs a core, perhaps this one. */
  writerStands = false

  constructor(parts: TurnParts) {
    this.parts = parts
    this.places = parts.sockets.map(
      (socket, i) => new Place(i, socket, parts.waitingMost, parts.sockets.length === 1),
    )
    this.publishedTail = parts.ring.tail
  }

  /** Does what there is to do; false when nothing is left, as far as it knows. */
  run(): boolean {
    const { control, counts, packets, pending } = this.parts
    const now = this.parts.now()
    this.nowMs = now
    const state = control.state
    const serving = control.mayAnswer(now)
    // Without a lease the table may have been behind for any time, and with it the settings that were read.
    if (now - this.housekeepingMs >= HOUSEKEEPING_MS || (serving && !this.served)) this.housekeep(now)
    this.served = serving
    packets.begin(now, control.intervalSeconds, control.idGraceWindows, control.diskFull)
    let busy = false
    this.received = 0
    this.writerStands = false
    this.sleepMs = state === STOPPING ? HELD_SLEEP_MS : LONGEST_SLEEP_MS
    if (control.mayRelease(now)) busy = this.release()
    else if (this.parts.outcomes.available()) this.sleepMs = HELD_SLEEP_MS
    let waiting = 0
    let again = pending.againCount
    for (let p = 0; p < this.places.length; p++) {
      const place = this.places[p]!
      if (place.waiting.count > 0) {
        if (!serving) this.letWait(place)
        else if (place.toGroup) this.handleWaitingGroup(place)
        else busy = this.handleWaiting(place) || busy
      }
      if (place.putOff.count > 0) this.lookAgain(place, serving)
      if (state !== STOPPING && this.receive(place, serving)) busy = true
      if (place.socket.outbox.count > 0) this.send(place, place.socket.inbox)
      waiting += place.waiting.count
      again += place.putOff.count
    }
    if (waiting > 0) this.sleepMs = HELD_SLEEP_MS
    if (again > 0) this.sleepMs = AGAIN_SLEEP_MS
    counts[WAITING_NOW] = waiting
    counts[PARKED_NOW] = pending.count
    this.publish()
    return busy
  }

  /** Nobody waits for an answer. */
  get drained(): boolean {
    return this.parts.pending.count === 0 && this.places.every((place) => place.putOff.count === 0)
  }

  /** Answers of changes whose outcome is there. */
  private release(): boolean {
    const { outcomes, packets, pending } = this.parts
    let busy = false
    const again = pending.againCount
    pending.againCount = 0
    // Written over from the front while it is read: never past the place being read.
    for (let j = 0; j < again; j++) busy = this.releaseOne(pending.again[j]!, APPLIED) || busy
    this.writerStands = pending.againCount > 0
    while (outcomes.next()) {
      busy = true
      const { first, count, outcome } = outcomes
      for (let j = 0; j < count; j++) {
        if (j % AHEAD_MOST === 0) packets.ahead.ofChanges(first + j, count - j)
        const slot = pending.slot((first + j) | 0)
        if (slot >= 0) this.releaseOne(slot, outcome)
      }
    }
    return busy
  }

  private releaseOne(slot: number, outcome: number): boolean {
    const { counts, pending, packets } = this.parts
    const place = this.places[pending.sockets[slot]!]!
    const { outbox } = place.socket
    // Parked while it led: it must do so still, in the same reign.
    if (place.toGroup && !(this.leadsSince() <= pending.arrivedMs[slot]!)) {
      counts[LEASE_LOST]!++
      pending.free(slot)
      return false
    }
    if (outbox.count === outbox.slots) this.send(place, place.socket.inbox)
    if (packets.release(slot, outcome, outbox) === 0) return false
    place.origin[outbox.count - 1] = -1
    return true
  }

  /** Datagrams of one socket: decided now, or kept until somebody can decide. */
  private receive(place: Place, serving: boolean): boolean {
    if (place.cold > 0) {
      place.cold--
      return false
    }
    const { socket, backlog } = place
    const received = socket.receive()
    if (received === 0 && backlog.count === 0) {
      place.cold = place.coldTurns
      return false
    }
    const { counts, guard } = this.parts
    counts[RECEIVED]! += received
    if (received > 0) counts[BATCHES]!++
    this.received += received
    this.parts.gather.note(received)
    const more = received === socket.inbox.slots || socket.moreWaits === true
    const n = guard?.sort(socket.inbox, received, more, backlog, this.nowMs) ?? received
    if (place.toGroup) this.receiveGroup(place, n, serving)
    else if (serving) this.decide(place, socket.inbox, 0, n)
    else this.hold(place, socket.inbox, n)
    return n >= MORE_LEAST || backlog.count > 0
  }

  private leadsSince(): number {
    return this.parts.control.leadsSince(this.nowMs)
  }

  /**
   * Sent to a group, so others have the same: the leader answers what has arrived since it leads, the others
   * drop it; while nobody leads it waits, connects too.
   */
  private receiveGroup(place: Place, n: number, serving: boolean): void {
    const { counts } = this.parts
    const { inbox } = place.socket
    const since = this.leadsSince()
    for (let i = 0; i < n; i++) {
      if (inbox.lengths[i * 16 + 14]! < 0) continue
      if (serving && since === Number.POSITIVE_INFINITY) counts[GROUP_ELSEWHERE]!++
      else if (serving) this.decideGroup(place, inbox, i, since)
      else if (looksLikeRequest(inbox, i))
        counts[place.waiting.push(inbox, i, inbox.arrivedMs(i)) ? WAITED : WAITING_FULL]!++
    }
  }

  private decideGroup(place: Place, inbox: Inbox, i: number, since: number): void {
    const { counts, parkForMs, localPeers } = this.parts
    const arrivedMs = inbox.arrivedMs(i)
    if (arrivedMs < since) counts[GROUP_BEFORE]!++
    else if (this.nowMs - arrivedMs > parkForMs) counts[WAITING_LATE]!++
    else if (localPeers?.refuses(inbox, i) === true) counts[LOCAL_REFUSED]!++
    else {
      const { outbox } = place.socket
      if (outbox.count === outbox.slots) this.send(place, null)
      this.answer(place, inbox, i)
    }
  }

  /** Somebody leads again: this member, or another one. */
  private handleWaitingGroup(place: Place): void {
    const { waiting } = place
    const since = this.leadsSince()
    if (since === Number.POSITIVE_INFINITY) {
      this.parts.counts[GROUP_ELSEWHERE]! += waiting.count
      waiting.shift(waiting.count)
    }
    for (; waiting.count > 0; waiting.shift(1)) this.decideGroup(place, waiting.inbox, waiting.slot(0), since)
  }

  /** Every socket is looked at in the next turn: the driver has slept. */
  warm(): void {
    for (const place of this.places) place.cold = 0
  }

  private decide(place: Place, inbox: Inbox, from: number, n: number): void {
    const { packets } = this.parts
    const { outbox } = place.socket
    if (outbox.count + n > outbox.slots) this.send(place, inbox)
    packets.ahead.ofDatagrams(inbox, from, n)
    for (let i = from; i < from + n; i++) this.answer(place, inbox, i)
  }

  private answer(place: Place, inbox: Inbox, i: number, arrivedMs = this.nowMs): void {
    const { packets } = this.parts
    const { outbox } = place.socket
    // What a client says next must not be overtaken by what it has said before.
    if (place.putOff.count > 0 && bearsEvent(inbox, i)) place.putOff.forget(inbox, i)
    const length = packets.handle(inbox, i, outbox, place.number)
    if (length === 0) {
      if (packets.putOff) this.putOff(place, inbox, i, arrivedMs)
      return
    }
    place.origin[outbox.count] = i
    outbox.reply(inbox, i, length)
  }

  private putOff(place: Place, inbox: Inbox, i: number, arrivedMs: number): void {
    const { packets } = this.parts
    packets.putOff = false
    if (packets.again) this.writerStands = true
    const inTime = !place.toGroup && this.nowMs - arrivedMs < PUT_OFF_MS
    if (inTime && place.putOff.push(inbox, i, arrivedMs)) return
    const { again } = packets
    packets.again = packets.insists = true
    this.answer(place, inbox, i)
    packets.again = again
    packets.insists = false
  }

  /** Each of those that were put off once. */
  private lookAgain(place: Place, serving: boolean): void {
    const { packets } = this.parts
    const { putOff, socket } = place
    const { outbox } = socket
    packets.again = true
    for (let n = putOff.count; n > 0; n--) {
      const slot = putOff.slot(0)
      const arrivedMs = putOff.oldestMs
      putOff.shift(1)
      if (!serving) {
        this.keep(place, putOff.inbox, slot)
        continue
      }
      if (outbox.count === outbox.slots) this.send(place, socket.inbox)
      const answers = outbox.count
      this.answer(place, putOff.inbox, slot, arrivedMs)
      // Should the lease end before it leaves, it is gone, as answers of parked ones are.
      if (outbox.count > answers) place.origin[answers] = -1
    }
    packets.again = false
  }

  /**
   * Nobody can decide: connects are answered all the same, the others wait. A lost connect costs some clients
   * minutes, and an ID shows nothing that a lease is for.
   */
  private hold(place: Place, inbox: Inbox, n: number): void {
    const { packets } = this.parts
    if (place.socket.outbox.count > 0) this.send(place, inbox)
    for (let i = 0; i < n; i++) {
      if (packets.isConnect(inbox, i)) this.answer(place, inbox, i)
      else this.keep(place, inbox, i)
    }
    this.sendConnects(place)
  }

  /** All that lies in the outbox are answers to connects. */
  private sendConnects(place: Place): void {
    if (place.socket.outbox.count === 0) return
    this.parts.packets.lend()
    this.transmit(place.socket)
  }

  private keep(place: Place, inbox: Inbox, i: number): void {
    const { counts } = this.parts
    if (!looksLikeRequest(inbox, i)) return
    const kept = place.waiting.push(inbox, i, this.nowMs)
    counts[kept ? WAITED : WAITING_FULL]!++
    if (kept && looksLikeConnect(inbox, i)) place.connectsWait = true
  }

  /** Still nobody can decide; connects that came before there was a key are answered once there is one. */
  private letWait(place: Place): void {
    this.dropOld(place)
    const { packets } = this.parts
    const { waiting, socket } = place
    if (!place.connectsWait || !packets.idsKnown) return
    place.connectsWait = false
    if (socket.outbox.count > 0) this.send(place, socket.inbox)
    waiting.sift((slot) => {
      if (!packets.isConnect(waiting.inbox, slot)) return false
      if (socket.outbox.count === socket.outbox.slots) this.sendConnects(place)
      this.answer(place, waiting.inbox, slot)
      return true
    })
    this.sendConnects(place)
  }

  private dropOld(place: Place): void {
    const { counts, parkForMs } = this.parts
    while (this.nowMs - place.waiting.oldestMs > parkForMs) {
      place.waiting.shift(1)
      counts[WAITING_LATE]!++
    }
  }

  /** A lease holds again: what waited is handled as if it had come just now, in order of arrival. */
  private handleWaiting(place: Place): boolean {
    this.dropOld(place)
    const { waiting, socket } = place
    while (waiting.count > 0) {
      if (socket.outbox.count > 0) this.send(place, socket.inbox)
      // Up to the end of the ring of slots, so that it is one run.
      const first = waiting.slot(0)
      const n = Math.min(waiting.count, socket.outbox.slots, waiting.inbox.slots - first)
      this.decide(place, waiting.inbox, first, n)
      const replies = socket.outbox.count
      if (replies > 0 && !this.send(place, null)) {
        // Only what could not be sent waits again: changes among them are parked, and would be made and
        // answered twice.
        waiting.shiftBut(n, place.origin, replies)
        return false
      }
      waiting.shift(n)
    }
    return true
  }

  /**
   * Sends what is in the outbox if a lease holds still. If it does not, the requests answered go to wait
   * (`inbox` holds them; null: they wait already), all but connects, and answers of parked ones are dropped,
   * since their records are free by now.
   */
  private send(place: Place, inbox: Inbox | null): boolean {
    const { control, counts, packets } = this.parts
    const { outbox } = place.socket
    const now = this.parts.now()
    // To a group: decided in this turn, so in the reign that lasts.
    if (control.mayRelease(now) && !(place.toGroup && control.leadsSince(now) > this.nowMs)) {
      this.transmit(place.socket)
      return true
    }
    const n = outbox.count
    outbox.count = 0
    if (place.toGroup) {
      counts[LEASE_LOST]! += n
      return false
    }
    for (let o = 0; o < n; o++) {
      const i = place.origin[o]!
      if (i < 0) counts[LEASE_LOST]!++
      else if (inbox === null) continue
      else if (packets.isConnect(inbox, i)) this.answer(place, inbox, i)
      else this.keep(place, inbox, i)
    }
    this.sendConnects(place)
    return false
  }

  private transmit(socket: UdpSocket): void {
    const { counts } = this.parts
    const n = socket.outbox.count
    const errors = socket.sendErrors
    const sent = socket.send()
    counts[ANSWERED]! += sent
    if (sent < n) counts[SEND_DROPPED]! += n - sent - (socket.sendErrors - errors)
  }

  /** What was written becomes visible; the replica thread is woken for changes, and for many touches. */
  private publish(): void {
    const { ring, touches, control } = this.parts
    touches.publish()
    if (ring.tail !== this.publishedTail) {
      this.publishedTail = ring.tail
      ring.publish()
      control.wakeReplica()
    } else if (touches.room(touches.words.length >> 1) < touches.words.length >> 1) control.wakeReplica()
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
