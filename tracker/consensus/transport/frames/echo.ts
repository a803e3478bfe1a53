// Tracks which timestamps to echo to each member, and which of this member's timestamps were echoed
// (docs/concepts/consistency.md, "Lease"). A follower echoes only appends and heartbeats, because the
// leader's lease depends on the promise that it makes for them (leadership/election/candidacy.ts). Granting a
// vote does not count, because the member may still vote in a later term.

import { MSG_APP, MSG_HEARTBEAT } from '@skep/raft/message.ts'
import { type Frame, RAFT_MESSAGE_FRAME } from './frame.ts'

/**
 * Returns the raftpb.MessageType of an encoded message, or -1 if it has none. The core writes the type first.
 */
export function raftMessageType(message: Uint8Array): number {
  return message.length >= 2 && message[0] === 0x08 && message[1]! < 0x80 ? message[1]! : -1
}

export class TimestampEchoes {
  private currentTerm = 0
  /** The newest timestamp received from each member that this member may send back to it. */
  private readonly timestampsToEchoUs = new Map<number, number>()
  /** The newest local time, in milliseconds, that each member has echoed in this term. */
  readonly echoedTimeMsByMember = new Map<number, number>()

  get term(): number {
    return this.currentTerm
  }

  /** Sets the current term. A new term discards all timestamps. */
  setTerm(term: number): void {
    if (term === this.currentTerm) return
    this.currentTerm = term
    this.timestampsToEchoUs.clear()
    this.echoedTimeMsByMember.clear()
  }

  /**
   * Records a frame's timestamps. For a Raft message, first pass it to the core and call `setTerm`.
   * `isLeader` is true if this member is the leader, which echoes any frame of its term. A follower echoes
   * only appends and heartbeats.
   */
  recordFrameTimestamps(frame: Frame, isLeader: boolean): void {
    if (frame.term !== this.currentTerm) return
    if (frame.echoedLocalTimeMs > (this.echoedTimeMsByMember.get(frame.from) ?? Number.NEGATIVE_INFINITY))
      this.echoedTimeMsByMember.set(frame.from, frame.echoedLocalTimeMs)
    if (!isLeader && !isEchoedByFollower(frame)) return
    if (frame.senderTimestampUs > (this.timestampsToEchoUs.get(frame.from) ?? -1))
      this.timestampsToEchoUs.set(frame.from, frame.senderTimestampUs)
  }

  /** Returns the timestamp to echo in a frame to `member`, or -1 if there is none. */
  timestampToEchoTo(member: number): number {
    return this.timestampsToEchoUs.get(member) ?? -1
  }

  /** Discards the timestamps of a member that has restarted, because its clock has a new origin. */
  forgetMemberTimestamps(member: number): void {
    this.timestampsToEchoUs.delete(member)
    this.echoedTimeMsByMember.delete(member)
  }
}

/** Returns true if a follower echoes this frame, provided that it is of the current term. */
export function isEchoedByFollower(frame: Frame): boolean {
  if (frame.kind !== RAFT_MESSAGE_FRAME || !frame.isLeader) return false
  const type = raftMessageType(frame.body)
  // The message's term must equal the frame header's, because the Raft core resets its timer based on the
  // message, while the header has the sender's term at the time of writing.
  return (type === MSG_APP || type === MSG_HEARTBEAT) && raftMessageTerm(frame.body) === frame.term
}

/**
 * Returns the term (field 4) of a raftpb.Message, or -1. The core writes the varints type, to, from and term
 * in that order.
 */
function raftMessageTerm(message: Uint8Array): number {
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
const RANDOM_CLOCK_ORIGIN_RANGE_US = 2 ** 47

/**
 * Converts between local time and wire timestamps. Each process picks a random origin, so that echoes from
 * before a restart or reboot are recognized as invalid.
 */
export class WireClock {
  private readonly localStartTimeMs: number
  private readonly randomOriginUs: number

  /** `random` is in [0, 1). */
  constructor(nowMs: number, random: number) {
    this.localStartTimeMs = nowMs
    this.randomOriginUs = Math.floor(random * RANDOM_CLOCK_ORIGIN_RANGE_US)
  }

  /** Returns the wire timestamp in microseconds. Rounds down, so that leases only get shorter. */
  toWireTimestampUs(nowMs: number): number {
    return this.randomOriginUs + Math.floor((nowMs - this.localStartTimeMs) * 1000)
  }

  /** Converts an echo to local milliseconds. Returns -Infinity if this process cannot have sent it. */
  toLocalTimeMs(us: number, nowMs: number): number {
    if (us < this.randomOriginUs || us > this.toWireTimestampUs(nowMs)) return Number.NEGATIVE_INFINITY
    return this.localStartTimeMs + (us - this.randomOriginUs) / 1000
  }
}
