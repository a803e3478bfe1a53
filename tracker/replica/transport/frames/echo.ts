// Tracks which timestamps to echo to each member, and which of this member's timestamps were echoed
// (docs/concepts/consistency.md, "Lease"). A follower echoes only appends and heartbeats, which restart its
// election timer, because the leader's lease depends on that timer. Granting a vote restarts the timer too,
// but does not count, because the member may still vote in a later term.

import { MSG_APP, MSG_HEARTBEAT } from '@skep/raft/message.ts'
import { type Frame, RAFT } from './frame.ts'

/**
 * Returns the raftpb.MessageType of an encoded message, or -1 if it has none. The core writes the type first.
 */
export const raftType = (message: Uint8Array): number =>
  message.length >= 2 && message[0] === 0x08 && message[1]! < 0x80 ? message[1]! : -1

export class Echoes {
  private currentTerm = 0
  /** The newest timestamp received from each member that this member may send back to it. */
  private readonly timestampsToEcho = new Map<number, number>()
  /** The newest local time, in milliseconds, that each member has echoed in this term. */
  readonly echoed = new Map<number, number>()

  get term(): number {
    return this.currentTerm
  }

  /** Sets the current term. A new term discards all timestamps. */
  setTerm(term: number): void {
    if (term === this.currentTerm) return
    this.currentTerm = term
    this.timestampsToEcho.clear()
    this.echoed.clear()
  }

  /**
   * Records a frame's timestamps. For a Raft message, first pass it to the core and call `setTerm`.
   * `isLeader` is true if this member is the leader, which echoes any frame of its term. A follower echoes
   * only appends and heartbeats.
   */
  recordFrame(frame: Frame, isLeader: boolean): void {
    if (frame.term !== this.currentTerm) return
    if (frame.echoMs > (this.echoed.get(frame.from) ?? Number.NEGATIVE_INFINITY))
      this.echoed.set(frame.from, frame.echoMs)
    if (!isLeader && !restartsElectionTimer(frame)) return
    if (frame.sentUs > (this.timestampsToEcho.get(frame.from) ?? -1))
      this.timestampsToEcho.set(frame.from, frame.sentUs)
  }

  /** Returns the timestamp to echo in a frame to `member`, or -1 if there is none. */
  echoFor(member: number): number {
    return this.timestampsToEcho.get(member) ?? -1
  }

  /** Discards the timestamps of a member that has restarted, because its clock has a new origin. */
  forget(member: number): void {
    this.timestampsToEcho.delete(member)
    this.echoed.delete(member)
  }
}

const restartsElectionTimer = (frame: Frame): boolean => {
  if (frame.kind !== RAFT || !frame.isLeader) return false
  const type = raftType(frame.body)
  // The header has the sender's term when it wrote the frame, but the core uses the message's term.
  return (type === MSG_APP || type === MSG_HEARTBEAT) && raftTerm(frame.body) === frame.term
}

/**
 * Returns the term (field 4) of a raftpb.Message, or -1. The core writes the varints type, to, from and term
 * in that order.
 */
const raftTerm = (message: Uint8Array): number => {
  let at = 0
  for (let field = 1; field <= 4; field++) {
    if (message[at++] !== field * 8) return -1
    let n = 0
    for (let unit = 1; ; unit *= 128) {
      const byte = message[at++]
      if (byte === undefined) return -1
      n += (byte & 0x7f) * unit
      if (byte < 0x80) break
    }
    if (field === 4) return n
  }
  return -1
}

/**
 * Range of the clock's random origin. It leaves 2^47 microseconds (4.4 years) of uptime in the 48-bit field.
 */
const BASE_RANGE_US = 2 ** 47

/**
 * Converts between local time and wire timestamps. Each process picks a random origin, so that echoes from
 * before a restart or reboot are recognized as invalid.
 */
export class WireClock {
  private readonly startMs: number
  private readonly baseUs: number

  /** `random` is in [0, 1). */
  constructor(nowMs: number, random: number) {
    this.startMs = nowMs
    this.baseUs = Math.floor(random * BASE_RANGE_US)
  }

  /** Returns the wire timestamp in microseconds. Rounds down, so that leases only get shorter. */
  toWire(nowMs: number): number {
    return this.baseUs + Math.floor((nowMs - this.startMs) * 1000)
  }

  /** Converts an echo to local milliseconds. Returns -Infinity if this process cannot have sent it. */
  fromWire(us: number, nowMs: number): number {
    if (us < this.baseUs || us > this.toWire(nowMs)) return Number.NEGATIVE_INFINITY
    return this.startMs + (us - this.baseUs) / 1000
  }
}
