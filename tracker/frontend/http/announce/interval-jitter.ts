// Adds jitter to announce intervals, without allocating. Each response gets 90 to 100 % of the active
// interval, so that clients that arrived together do not return together.

import type { AnnounceIntervals } from './responses.ts'

export class IntervalJitter {
  private randomState: number
  private readonly reusedResult: AnnounceIntervals = { intervalSeconds: 0, minIntervalSeconds: 0 }

  constructor(seed: number) {
    this.randomState = seed | 1
  }

  /**
   * Returns a jittered interval. `seconds` is the active interval, `maxSeconds` caps it for this response,
   * and `minInterval` is the configured `min interval`. The returned object is reused by the next call.
   */
  nextJitteredIntervals(seconds: number, maxSeconds: number, minInterval: number): AnnounceIntervals {
    let x = this.randomState
    x ^= x << 13
    x ^= x >>> 17
    x ^= x << 5
    this.randomState = x
    const { reusedResult } = this
    const base = Math.min(maxSeconds, seconds)
    reusedResult.intervalSeconds = base - Math.floor(((x >>> 0) / 4294967296) * 0.1 * base)
    reusedResult.minIntervalSeconds = Math.min(reusedResult.intervalSeconds, minInterval)
    return reusedResult
  }
}
