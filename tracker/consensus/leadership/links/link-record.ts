// What a member knows about its link to one other member. These records are the only memory of failures that
// the choice of a leader has.
//
// Each probe echoes the other end's latest one on the same channel, so the age of an echo covers both
// directions, and both ends reach the same result. A link is *late* while any echo is too old. A *spell* of
// lateness lasts until the link has been on time for a while, so that a lossy link has one long spell.

import type { LinkCause } from '@skep/wire/tracker/links.ts'
import { BULK_CHANNEL, CHANNELS, CONTROL_CHANNEL } from '../../transport/frames/types.ts'
import type { LinkMeasurement, LinkReport, Probe } from './probe.ts'

/**
 * The longest round trips of a good and of a usable link, in keepalive intervals. A follower's lease takes
 * two round trips. It has gaps if they are longer than about 0.5, and never begins above 0.85.
 */
export const GOOD_ROUND_TRIP = 0.5
const USABLE_ROUND_TRIP = 0.7
// Durations in the unit that `timeUnitMs` returns.
/** Probes are sent as if the unit were 1 s, so that they are on time for a member with another keepalive. */
export const PROBE_INTERVAL = 0.5
const SPELL_ENDS_AFTER = 1
/** A shorter spell delays no request noticeably, and leaves no trace. */
const FAULT_AFTER = 1
/** A link is bad once a spell has lasted this long, and good once it has been on time for this long. */
export const SETTLED_AFTER = 2
/** The transport has opened or replaced a connection by then, so a channel that is still late has a fault. */
const STUCK_AFTER = 4

const FAULT_MEMORY_MS = 3_600_000
export const MAX_REMEMBERED_FAULTS = 3
const SAME_FAULT_MS = 10_000

/** True if two faults have ended so close together that they count as one. */
export function isSameFault(ageMs: number, otherAgeMs: number): boolean {
  return Math.abs(ageMs - otherAgeMs) < SAME_FAULT_MS
}

/** Returns the unit of the durations above. A keepalive below 1 s does not shorten them. */
export function timeUnitMs(keepaliveMs: number): number {
  return Math.max(1000, keepaliveMs)
}

type ChannelRecord = {
  /** The other end's latest probe, which the next one of this member echoes. */
  received: { readonly sentAtMs: number; readonly atMs: number } | null
  /** The last local time from which a probe is known to have made the round trip. */
  confirmedAtMs: number
  rttMs: number
}

type Spell = {
  readonly sinceMs: number
  /** Whether the spell has added a fault, or is excused from that. */
  fault: 'not yet' | 'added' | 'excused'
  /** True while nothing but the bulk channel of this link has been late. */
  isBulkOnly: boolean
}

type Surroundings = {
  readonly isOwnDiskUnfit: boolean
  /** True if the probes on the bulk channel wait behind a snapshot, and therefore do not count. */
  readonly isSnapshotMoving: boolean
  /**
   * True if the stream of the snapshot that the other end needs has broken. Probes can be on time on a
   * connection that never lasts long enough for a snapshot.
   */
  readonly isSnapshotBroken: boolean
  /**
   * True if any link between voters delays requests. A leader may then be losing large packets, and on its
   * link to a follower without clients, only the bulk probes show that.
   */
  readonly areRequestsDelayed: boolean
}

export class LinkRecord {
  readonly id: number
  private readonly keepaliveMs: number
  private readonly unitMs: number
  private channels = CHANNELS.map(newChannelRecord)
  private lastReport: LinkReport | null = null
  private lateAtMs: number
  private unusableAtMs: number
  /** The last time at which the link could carry requests. */
  usableAtMs = Number.NEGATIVE_INFINITY
  private delaysRequests = true
  /** The cause that is displayed. Decisions depend only on whether there is one. */
  private cause: LinkCause | '' = ''
  private lastSeenCause: { readonly cause: LinkCause | ''; readonly sinceMs: number }
  /** True if the link has been on time, and then late again, within the latest spell. */
  private hasRelapsed = false
  /** When this member's snapshot was last broken, unless one has moved or the other end was served since. */
  private snapshotBrokenAtMs = Number.NEGATIVE_INFINITY
  private spell: Spell | null = null
  /** The end of each recent fault, newest first. */
  private faultsAtMs: number[] = []
  private transfersAtMs: number[] = []
  private cleanStopAtMs = Number.NEGATIVE_INFINITY
  /** When the present pair of processes began to connect. */
  private startedAtMs = 0

  constructor(id: number, keepaliveMs: number, nowMs: number) {
    this.id = id
    this.keepaliveMs = keepaliveMs
    this.unitMs = timeUnitMs(keepaliveMs)
    this.lateAtMs = this.unusableAtMs = nowMs
    this.lastSeenCause = { cause: 'silent', sinceMs: nowMs }
    this.startConnecting(nowMs)
  }

  /** Returns the echo for the next probe on a channel. */
  echoOn(channel: number, nowMs: number): Probe['echo'] {
    const { received } = this.channels[channel]!
    return received ? [received.sentAtMs, nowMs - received.atMs] : undefined
  }

  /** Records a probe from the other end. Returns true if it ends a silence of its channel. */
  receive({ channel, sentAtMs, echo, report }: Probe, nowMs: number): boolean {
    const record = this.channels[channel]!
    const endsSilence = nowMs - (record.received?.atMs ?? -Infinity) > this.maxEchoAgeMs
    record.received = { sentAtMs, atMs: nowMs }
    if (report) this.lastReport = report
    // Any other echo is one of an earlier process, whose clock may also have had another origin.
    if (echo && echo[0] >= this.startedAtMs && echo[0] <= nowMs) {
      const [echoedMs, heldMs] = echo
      record.rttMs = Math.max(0, nowMs - echoedMs - heldMs)
      // The other end holds an echo for longer than an interval only if this member's probes do not arrive.
      record.confirmedAtMs = echoedMs + Math.min(heldMs, PROBE_INTERVAL * this.unitMs)
    }
    return endsSilence
  }

  /** Returns the other end's latest report, or null if it may be outdated. */
  report(nowMs: number): LinkReport | null {
    const isFresh = nowMs - this.channels[CONTROL_CHANNEL]!.confirmedAtMs < SETTLED_AFTER * this.unitMs
    return isFresh ? this.lastReport : null
  }

  /** Judges the link. Call it several times per second. */
  update(nowMs: number, surroundings: Surroundings): void {
    const { isOwnDiskUnfit, isSnapshotMoving, isSnapshotBroken, areRequestsDelayed } = surroundings
    const judged = CHANNELS.filter((channel) => channel !== BULK_CHANNEL || !isSnapshotMoving)
    const late = judged.filter((channel) => this.isLate(channel, nowMs))
    const isDiskUnfit = isOwnDiskUnfit || this.lastReport?.isDiskUnfit === true
    const obstacle = isDiskUnfit ? 'disk' : isSnapshotBroken ? 'intermittent' : ''
    // A clean stop breaks the stream too. After any restart, a retry needs time to reach the new process.
    const isRestarting = this.lastReport?.isStopping || nowMs < this.startedAtMs + SETTLED_AFTER * this.unitMs
    if (isSnapshotBroken && !isRestarting) this.snapshotBrokenAtMs = nowMs
    else if (isSnapshotMoving || this.lastReport?.isServed) this.snapshotBrokenAtMs = Number.NEGATIVE_INFINITY
    // Only a leader can try its snapshot again. If a former leader's link looked good, a fault of the
    // receiver would make the leadership circulate.
    const isUnproven = nowMs - this.snapshotBrokenAtMs < FAULT_MEMORY_MS
    const cause =
      this.networkCause(late, judged.length, nowMs) || obstacle || (isUnproven ? 'intermittent' : '')
    this.nameCause(cause, nowMs)
    if (obstacle || late.some((channel) => this.isUnusable(channel, nowMs))) this.unusableAtMs = nowMs
    else this.usableAtMs = nowMs
    this.delaysRequests = obstacle !== '' || late.some((channel) => channel !== BULK_CHANNEL)
    if (this.isConnecting && nowMs < this.startedAtMs + STUCK_AFTER * this.unitMs) this.lateAtMs = nowMs
    else if (cause !== '') {
      const spell = this.recordLateness(nowMs, false)
      spell.isBulkOnly &&= !this.delaysRequests && !areRequestsDelayed
    } else {
      // A lossy link is often on time for a second. Its leader would be heard again before any election.
      const endsAfter = this.badMs >= 0 ? SETTLED_AFTER : SPELL_ENDS_AFTER
      if (nowMs - this.lateAtMs >= endsAfter * this.unitMs) this.spell = null
    }
    for (const times of [this.faultsAtMs, this.transfersAtMs])
      if (nowMs - (times.at(-1) ?? nowMs) > FAULT_MEMORY_MS) times.pop()
  }

  /** Records a fault that the probes may not show, such as a failed transfer. A spell adds at most one. */
  recordFault(nowMs: number): void {
    this.recordLateness(nowMs, true)
  }

  /** Records that this member has tried to give up the leadership because of this link. */
  recordTransfer(nowMs: number): void {
    this.transfersAtMs = [nowMs, ...this.transfersAtMs].slice(0, MAX_REMEMBERED_FAULTS)
  }

  /** Records that the other end has restarted, which is a fault however brief it was. */
  recordRestart(nowMs: number): void {
    this.recordFault(nowMs)
    this.startConnecting(nowMs)
  }

  /** Forgets the probes and the silence so far, which say nothing about the link from now on. */
  startConnecting(nowMs: number): void {
    this.channels = CHANNELS.map(newChannelRecord)
    this.lastReport = null
    this.spell = null
    this.startedAtMs = nowMs
    this.hasRelapsed = false
  }

  /** True until the first probe of the other end's process arrives. */
  get isUnheard(): boolean {
    return this.channels.every(({ received }) => received === null)
  }

  /** True until a probe has made the round trip on each channel. */
  private get isConnecting(): boolean {
    return this.channels.some(({ confirmedAtMs }) => confirmedAtMs === Number.NEGATIVE_INFINITY)
  }

  /** The round trip of the path itself. A lost packet delays only one of the connections. */
  get pathRoundTripMs(): number {
    const measured = this.channels.filter(({ confirmedAtMs }) => Number.isFinite(confirmedAtMs))
    return measured.length === 0 ? 0 : Math.min(...measured.map(({ rttMs }) => rttMs))
  }

  /** True if the latest probe on the bulk channel was still waiting when the next one was sent. */
  get hasBulkBacklog(): boolean {
    return this.channels[BULK_CHANNEL]!.rttMs - this.pathRoundTripMs > 1000 * PROBE_INTERVAL
  }

  measure(nowMs: number): LinkMeasurement {
    const settledMs = SETTLED_AFTER * this.unitMs
    const goodMs = Math.floor(nowMs - this.lateAtMs - settledMs)
    const badMs = Math.floor(this.badMs)
    const state = badMs >= 0 ? 'bad' : goodMs >= 0 ? 'good' : 'unsteady'
    const usableMs = nowMs - this.unusableAtMs
    const isUnusable = state === 'bad' && usableMs < settledMs
    return {
      id: this.id,
      state,
      // Packet loss also spares a link for some seconds, so a link that is not good must prove itself for
      // longer.
      usability: state === 'good' || usableMs >= 2 * settledMs ? 'good' : isUnusable ? 'bad' : 'unsteady',
      delaysRequests: this.delaysRequests,
      cause: state === 'good' ? '' : this.cause,
      rttMs: this.isSilent(CONTROL_CHANNEL, nowMs)
        ? null
        : Math.round(1000 * this.channels[CONTROL_CHANNEL]!.rttMs) / 1000,
      badMs: Math.max(0, badMs),
      goodMs: state === 'good' ? goodMs : 0,
      faultAgesMs: this.faultsAtMs.map((atMs) => Math.max(0, Math.floor(nowMs - atMs))),
      transferCount: this.transfersAtMs.length,
    }
  }

  /** How long the link has been bad, or a negative number if it is not. */
  private get badMs(): number {
    // No request waits for a stuck bulk connection, so the transport gets the time to replace it.
    const badAfter = SETTLED_AFTER + (this.spell?.isBulkOnly ? STUCK_AFTER : 0)
    return this.lateAtMs - (this.spell?.sinceMs ?? Infinity) - badAfter * this.unitMs
  }

  /** The age at which an echo is overdue. It uses the time unit, which allows for late timers. */
  private get maxEchoAgeMs(): number {
    return (PROBE_INTERVAL + GOOD_ROUND_TRIP) * this.unitMs
  }

  private isLate(channel: number, nowMs: number): boolean {
    return this.isSilent(channel, nowMs) || this.isSlowerThan(GOOD_ROUND_TRIP, channel)
  }

  private isUnusable(channel: number, nowMs: number): boolean {
    return this.isSilent(channel, nowMs) || this.isSlowerThan(USABLE_ROUND_TRIP, channel)
  }

  /** Returns true if the next echo is overdue even for the path's round trip and a retransmission. */
  private isSilent(channel: number, nowMs: number): boolean {
    return nowMs - this.channels[channel]!.confirmedAtMs > this.maxEchoAgeMs + 2 * this.pathRoundTripMs
  }

  /** TCP takes a little more than a round trip to repair a loss, which can happen in both directions. */
  private isSlowerThan(keepalives: number, channel: number): boolean {
    const pathMs = this.pathRoundTripMs
    return Math.max(pathMs, this.channels[channel]!.rttMs - 2 * pathMs) > keepalives * this.keepaliveMs
  }

  private networkCause(late: readonly number[], judgedCount: number, nowMs: number): LinkCause | '' {
    if (late.length === 0) return ''
    if (late.length === judgedCount) return this.isSilent(CONTROL_CHANNEL, nowMs) ? 'silent' : 'slow'
    return late.includes(BULK_CHANNEL) && !late.includes(CONTROL_CHANNEL) ? 'large packets' : 'connection'
  }

  /**
   * Names a cause once it has lasted. Packet loss shows the symptoms of the others, each for a short time.
   * A link that is on time has no cause, even before it is good, unless it has relapsed. After a clean
   * stop, lateness is silence at once.
   */
  private nameCause(cause: LinkCause | '', nowMs: number): void {
    const last = this.lastSeenCause
    if (cause !== last.cause) this.lastSeenCause = { cause, sinceMs: nowMs }
    const duration = cause === 'connection' || cause === 'large packets' ? STUCK_AFTER : FAULT_AFTER
    if (cause === '') this.cause = this.hasRelapsed ? 'intermittent' : ''
    else if (this.lastReport?.isStopping && cause !== 'disk') this.cause = 'silent'
    else if (last.cause === '') {
      this.cause = 'intermittent'
      this.hasRelapsed = this.spell !== null
    } else if (nowMs - this.lastSeenCause.sinceMs >= duration * this.unitMs) this.cause = cause
    // A new link has become bad before any one cause has lasted.
    else if (this.badMs >= 0) this.cause ||= 'intermittent'
  }

  private recordLateness(nowMs: number, isFault: boolean): Spell {
    this.lateAtMs = nowMs
    // Members start at different times, so a link that has not worked yet has not failed.
    const fault = this.isConnecting ? 'excused' : 'not yet'
    const spell = (this.spell ??= { sinceMs: nowMs, fault, isBulkOnly: true })
    if (spell.fault === 'added') this.faultsAtMs[0] = nowMs
    if (spell.fault === 'not yet' && (isFault || nowMs - spell.sinceMs >= FAULT_AFTER * this.unitMs))
      this.addFault(spell, nowMs)
    return spell
  }

  private addFault(spell: Spell, nowMs: number): void {
    // One clean stop is an upgrade. More of them are a restart loop, which would cause two elections each
    // time.
    const isStop = this.lastReport?.isStopping === true
    spell.fault = isStop && nowMs - this.cleanStopAtMs > FAULT_MEMORY_MS ? 'excused' : 'added'
    if (isStop) this.cleanStopAtMs = nowMs
    if (spell.fault === 'added') this.faultsAtMs = [nowMs, ...this.faultsAtMs].slice(0, MAX_REMEMBERED_FAULTS)
  }
}

function newChannelRecord(): ChannelRecord {
  return { received: null, confirmedAtMs: Number.NEGATIVE_INFINITY, rttMs: 0 }
}
