// Clock and randomness for timeouts and backoff. Tests substitute a virtual implementation.

import { setTimeout as sleep } from 'node:timers/promises'

export type Clock = {
  /** Returns monotonic time in milliseconds. */
  nowMs(): number
  /** Returns a random number from 0 to 1. */
  random(): number
  /** Resolves after `ms`, or earlier if the signal is aborted. */
  sleep(ms: number, signal: AbortSignal): Promise<void>
}

export const REAL_CLOCK: Clock = {
  nowMs: () => performance.now(),
  random: () => Math.random(),
  sleep: (ms, signal) => sleep(ms, undefined, { signal }).catch(() => {}),
}
