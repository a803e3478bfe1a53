// Measures how long this member's log writes take, and compares that with another member's figure. Every
// frame carries its sender's write time.

import type { LogStore } from '../../log/log.ts'

/** Weight of the newest write in the moving average. */
const NEWEST_WRITE_WEIGHT = 0.2
/** A disk is slow if its write time exceeds `SLOW_FACTOR` times another disk's by `SLOW_MARGIN_MS`. */
const SLOW_FACTOR = 4
const SLOW_MARGIN_MS = 100
/** With slower writes at the leader, a commit takes over a second. */
const STALLED_MS = 250
/** A single write may take this much longer, because a healthy disk or thread also stalls now and then. */
const STALL_ALLOWANCE_MS = 900
/** After this long without a write, the average no longer exceeds the last write. */
const AVERAGE_EXPIRY_MS = 1000
/** After this long without a write, the last one is forgotten too, or measured again if it was slow. */
const LAST_WRITE_EXPIRY_MS = 3000

export class WriteTimer {
  /** Ignores a slow write between two fast ones. */
  private averageMs = 0
  private lastMs = 0
  private endedAtMs = 0
  /** The unfinished write that measures an idle disk, and when it was last seen to be unfinished. */
  private testWrite: { readonly startedAtMs: number; seenAtMs: number } | null = null
  /** Start of the unfinished write, or Infinity if there is none. */
  startedAtMs = Number.POSITIVE_INFINITY

  recordEnd(nowMs: number): void {
    const ms = Math.max(0, nowMs - this.startedAtMs)
    this.averageMs += (Math.min(ms, this.lastMs) - this.averageMs) * NEWEST_WRITE_WEIGHT
    this.lastMs = ms
    this.endedAtMs = nowMs
    this.startedAtMs = Number.POSITIVE_INFINITY
  }

  /**
   * Forgets the writes of an idle disk. If all disks were slow and only the leader's still is, the followers
   * get few entries or none. Their old figures would then keep that leader in office. But they are
   * also idle while all disks stay slow, so a stalled disk must show with a write that it has recovered.
   */
  expireIfIdle(nowMs: number, log: Pick<LogStore, 'writeEmptyBatch'>): void {
    const idleMs = Number.isFinite(this.startedAtMs) ? 0 : nowMs - this.endedAtMs
    if (this.testWrite !== null) this.testWrite.seenAtMs = nowMs
    else if (idleMs > LAST_WRITE_EXPIRY_MS) {
      if (this.lastMs > STALLED_MS) void this.measureAgain(nowMs, log)
      else this.lastMs = 0
    }
    if (idleMs > AVERAGE_EXPIRY_MS) this.averageMs = Math.min(this.averageMs, this.lastMs)
  }

  private async measureAgain(nowMs: number, log: Pick<LogStore, 'writeEmptyBatch'>): Promise<void> {
    const write = (this.testWrite = { startedAtMs: nowMs, seenAtMs: nowMs })
    // The event loop finds a failure in the log, as it does after a compaction.
    await log.writeEmptyBatch().catch(() => {})
    this.testWrite = null
    this.lastMs = write.seenAtMs - write.startedAtMs
    this.averageMs = Math.min(this.averageMs, this.lastMs)
    this.endedAtMs = write.seenAtMs
  }

  /** Returns the greatest of the average write time, the last one and the age of the unfinished write. */
  writeTimeMs(nowMs: number): number {
    return Math.max(this.averageMs, this.lastMs, nowMs - this.startedAtMs)
  }

  /** Returns the speed of this disk as the transfer rules need it. */
  speed(nowMs: number): 'fast' | 'slow' | 'stalled' {
    if (this.sustainedMs(nowMs) > STALLED_MS) return 'stalled'
    return this.isMuchSlowerThan(0, nowMs) ? 'slow' : 'fast'
  }

  /** Returns the write time without the effect of a single stall. */
  sustainedMs(nowMs: number): number {
    return Math.max(this.averageMs, nowMs - this.startedAtMs - STALL_ALLOWANCE_MS)
  }

  /** Returns true if this disk is so much slower than one with `otherMs` that this member should not lead. */
  isMuchSlowerThan(otherMs: number, nowMs: number): boolean {
    return this.sustainedMs(nowMs) > SLOW_FACTOR * otherMs + SLOW_MARGIN_MS
  }

  /** Returns true if a member with `otherMs` is far from having to hand leadership back to this one. */
  isMatchedBy(otherMs: number): boolean {
    return otherMs < (SLOW_FACTOR * this.averageMs + SLOW_MARGIN_MS) / 2
  }
}
