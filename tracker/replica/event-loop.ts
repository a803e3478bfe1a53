// The production event loop for a member: runs iterations, awaits disk writes, sleeps, and recovers the log
// after write failures. It makes no Raft decisions, so the simulator can drive the same member in virtual
// time.

import { newHistogram, observe } from './histogram.ts'
import type { LogStore } from './log/log.ts'
import { LogWriteFailed } from './log/log.ts'
import type { Member } from './member.ts'
import { DONE, WRITING } from './ready-loop/replica.ts'

/** Initial delay between log recovery attempts. It doubles up to MAX_RETRY_MS. */
const INITIAL_RETRY_MS = 100
const MAX_RETRY_MS = 5000
/** Interval at which a member with a failing log notifies the other members and its clients. */
const STALL_NOTIFY_MS = 50

export type EventLoopOptions = {
  readonly member: Pick<
    Member<never>,
    'runOnce' | 'finish' | 'writing' | 'onDiskStalled' | 'onDiskRecovered' | 'replica'
  >
  readonly log: LogStore
  now(): number
  /** Called before each iteration, for work outside Raft. */
  beforeIteration(nowMs: number): void
  /** Called after work was done, to update the member's externally visible state. */
  publishState(): void
  /** Resolves when input arrives or the member's next deadline passes. */
  sleep(): Promise<void>
  pause(ms: number): Promise<void>
  /** Called with the write error before each recovery attempt, and with null once writes work again. */
  onWriteError(error: LogWriteFailed | null): void
  /** Returns true if the loop should exit. */
  shouldExit(): boolean
}

export type EventLoopStats = { readonly syncMs: ReturnType<typeof newHistogram>; failedWrites: number }

/**
 * Runs the loop until `shouldExit` returns true, updating the statistics in `loopStats`. Throws any error
 * other than a failed log write.
 */
export const runEventLoop = async (s: EventLoopOptions, loopStats: EventLoopStats): Promise<void> => {
  const { member } = s
  while (!s.shouldExit()) {
    // A write outside the loop (snapshot, compaction) has failed. The log accepts nothing until it recovers,
    // so do not take new entries from the Raft core, because they could not be persisted.
    if (s.log.failed !== null && !(await recoverLog(s, loopStats))) return
    const now = s.now()
    s.beforeIteration(now)
    const didWork = member.runOnce(now)
    s.publishState()
    if (didWork === DONE) continue
    if (didWork === WRITING) {
      if (!(await awaitWrite(s, now, loopStats))) return
      member.finish(s.now())
      s.publishState()
      continue
    }
    await s.sleep()
  }
}

/** Awaits the current write, recovering the log if it fails. Returns false if the loop was stopped first. */
const awaitWrite = async (
  s: EventLoopOptions,
  startMs: number,
  loopStats: EventLoopStats,
): Promise<boolean> => {
  try {
    await s.member.writing
    observe(loopStats.syncMs, s.now() - startMs)
    return true
  } catch (error) {
    if (!(error instanceof LogWriteFailed)) throw error
  }
  return recoverLog(s, loopStats)
}

/**
 * Blocks the loop until the log has recovered, because Raft entries and votes must be on disk before they are
 * acknowledged. Returns false if the loop was stopped first.
 */
const recoverLog = async (s: EventLoopOptions, loopStats: EventLoopStats): Promise<boolean> => {
  for (let wait = INITIAL_RETRY_MS; s.log.failed !== null; wait = Math.min(2 * wait, MAX_RETRY_MS)) {
    loopStats.failedWrites++
    s.onWriteError(s.log.failed)
    for (const untilMs = s.now() + wait; s.now() < untilMs && !s.shouldExit(); ) {
      s.member.onDiskStalled(s.now())
      s.publishState()
      await s.pause(STALL_NOTIFY_MS)
    }
    if (s.shouldExit()) return false
    await s.log.recover().catch((error: unknown) => {
      if (!(error instanceof LogWriteFailed)) throw error
    })
  }
  await s.member.replica.resume()
  s.member.onDiskRecovered(s.now())
  s.onWriteError(null)
  return true
}

export const newEventLoopStats = (): EventLoopStats => ({ syncMs: newHistogram(), failedWrites: 0 })
