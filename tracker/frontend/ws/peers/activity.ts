// Decides from a browser's messages whether it is still in a swarm. Many pages leave a swarm without
// `stopped`, and keep their socket for other swarms. Such a peer first becomes *late*, and then gets offers
// only if no other peer can. Later it *expires*. The caller supplies the time, in milliseconds.

import { MAX_WEB_INTERVAL_SECONDS } from '@skep/wire/tracker/web-tracker.ts'

const MAX_INTERVAL_MS = 1000 * MAX_WEB_INTERVAL_SECONDS
/** A peer is late when its announce is overdue by this long. */
const GRACE_MS = 2000
/** Gathering ICE candidates can delay an announce by this long. */
const MAX_ANNOUNCE_DELAY_MS = 15_000
/** A peer expires after this many of its usual gaps between announces without any message. */
const LIFETIME_GAPS = 3
/** A background tab may run its timers only once per minute, so no peer expires sooner. */
const MIN_LIFETIME_MS = 75_000
/**
 * A peer expires this long after its last announce, even if it answers offers. It covers the longest
 * interval, and a background tab that delays the timers for its announce and its offers by one minute each.
 */
const MAX_LIFETIME_MS = 300_000

export class PeerActivity {
  /** The interval that the peer was last given, or 0 before its first response. */
  intervalMs = 0
  /**
   * The time by which the next announce is due. Trystero applies each interval one announce late, and its
   * further announces do not restart its timer. A shorter interval therefore never moves this forward.
   */
  private dueAtMs = 0
  private announcedAtMs: number
  /** The time of the last announce or answer. */
  private activeAtMs: number
  /** By how much the last announce came after its interval. Gathering ICE candidates can take seconds. */
  private delayMs = 0
  private readonly keptUntilMs: number

  /** Without `started`, the peer may have reconnected, and still wait for an interval of its last socket. */
  constructor(nowMs: number, hasStarted: boolean) {
    this.announcedAtMs = this.activeAtMs = nowMs
    this.keptUntilMs = hasStarted ? 0 : nowMs + MAX_INTERVAL_MS + MAX_ANNOUNCE_DELAY_MS
  }

  /** Records an announce, even one that fails. */
  recordAnnounce(nowMs: number): void {
    this.delayMs = Math.max(0, nowMs - this.announcedAtMs - this.expectedGapMs)
    this.announcedAtMs = this.activeAtMs = nowMs
    this.dueAtMs = Math.max(this.dueAtMs, nowMs + this.intervalMs)
  }

  recordAnswer(nowMs: number): void {
    // The peer is there but does not keep its interval. It would otherwise become late after each answer.
    if (nowMs >= this.lateAtMs) this.delayMs = MAX_INTERVAL_MS
    this.activeAtMs = nowMs
  }

  get lateAtMs(): number {
    return this.activeAtMs + this.usualGapMs + GRACE_MS
  }

  get expiresAtMs(): number {
    const lifetimeMs = Math.max(MIN_LIFETIME_MS, LIFETIME_GAPS * this.usualGapMs)
    return Math.max(
      this.keptUntilMs,
      Math.min(this.activeAtMs + lifetimeMs, this.announcedAtMs + MAX_LIFETIME_MS),
    )
  }

  private get usualGapMs(): number {
    return this.expectedGapMs + Math.min(this.delayMs, MAX_INTERVAL_MS)
  }

  private get expectedGapMs(): number {
    return Math.max(this.intervalMs || MAX_INTERVAL_MS, this.dueAtMs - this.announcedAtMs)
  }
}
