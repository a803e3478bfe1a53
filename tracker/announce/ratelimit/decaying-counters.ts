// Decaying per-key counters in a fixed-size, set-associative table. All counters are halved at a fixed
// interval. A new key evicts the lowest counter in its set, so heavy hitters stay and no key inherits
// another's count. Nothing is allocated after construction, and the caller supplies the time.

import { int32 } from '../../swarm/records/fields.ts'
import { defineRecord } from '../../swarm/records/record.ts'

const COUNTER = defineRecord({
  /** 0 in a free slot. */
  key: int32,
  count: int32,
  /** The halving period in which `count` was last updated. */
  period: int32,
  padding: int32,
})
/** Slots per set of the set-associative counter table. One set fills a cache line. */
const SLOTS_PER_ASSOCIATIVE_SET = 4
const WORDS_PER_SLOT = COUNTER.wordCount
// Through views, admitting a request took up to twice as long.
const { key: KEY, count: COUNT, period: PERIOD } = COUNTER.offsets
const WORDS_PER_SET = SLOTS_PER_ASSOCIATIVE_SET * WORDS_PER_SLOT

/**
 * Default interval at which all counts are halved, in milliseconds. A steady rate of r per second gives a
 * count between 4r and 8r.
 */
export const COUNT_HALVING_INTERVAL_MS = 4000
/** Upper bound on a decaying count, so that it decays within minutes even after hours of flooding. */
const MAX_COUNT = 1 << 24

export class DecayingCounters {
  declare private readonly counters: Int32Array
  private readonly hashToSetIndexShift: number
  private readonly hashSeed: number
  private readonly halvingIntervalMs: number
  private halvingPeriodIndex = 0

  /**
   * `slots` must be a power of two and at least 8. `seed` prevents an attacker from choosing which key to
   * evict.
   */
  constructor(slots: number, seed: number, halvingIntervalMs = COUNT_HALVING_INTERVAL_MS) {
    this.counters = new Int32Array(slots * WORDS_PER_SLOT)
    this.hashToSetIndexShift = 32 - Math.log2(slots / SLOTS_PER_ASSOCIATIVE_SET)
    this.hashSeed = seed
    this.halvingIntervalMs = halvingIntervalMs
  }

  /** Sets the current time, which determines how often each count has been halved. */
  setTime(nowMs: number): void {
    this.halvingPeriodIndex = Math.floor(nowMs / this.halvingIntervalMs) | 0
  }

  /** Returns a key's decaying count without adding to it. */
  countOf(key: number): number {
    return this.addToCount(key, 0)
  }

  /** Adds `cost` to a key's decaying count and returns the new count. */
  addToCount(key: number, cost: number): number {
    const { counters, halvingPeriodIndex } = this
    // Key 0 is reserved for free slots.
    const storedKey = key === 0 ? 1 : key
    const first =
      (Math.imul(storedKey ^ this.hashSeed, 0x9e3779b1) >>> this.hashToSetIndexShift) * WORDS_PER_SET
    let victim = first
    let victimCount = MAX_COUNT + 1
    for (let at = first; at < first + WORDS_PER_SET; at += WORDS_PER_SLOT) {
      const elapsedHalvings = halvingPeriodIndex - counters[at + PERIOD]!
      const count = elapsedHalvings > 30 ? 0 : counters[at + COUNT]! >> elapsedHalvings
      if (counters[at + KEY]! === storedKey)
        return this.write(at, storedKey, Math.min(count + cost, MAX_COUNT))
      if (count >= victimCount) continue
      victim = at
      victimCount = count
    }
    return this.write(victim, storedKey, cost)
  }

  private write(at: number, key: number, count: number): number {
    const { counters } = this
    counters[at + KEY] = key
    counters[at + COUNT] = count
    counters[at + PERIOD] = this.halvingPeriodIndex
    return count
  }
}
