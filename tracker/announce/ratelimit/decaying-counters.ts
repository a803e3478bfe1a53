// Decaying per-key counters in a fixed-size, set-associative table. All counters are halved at a fixed
// interval. A new key evicts the lowest counter in its set, so heavy hitters stay and no key inherits
// another's count. Nothing is allocated after construction, and the caller supplies the time.

/** Slots per set of the set-associative counter table. One set fills a cache line. */
const SLOTS_PER_ASSOCIATIVE_SET = 4
/**
 * Words per slot: the key (0 if free), its count, the halving period in which the count was last updated, and
 * an unused word.
 */
const WORDS_PER_SLOT = 4
const WORDS_PER_SET = SLOTS_PER_ASSOCIATIVE_SET * WORDS_PER_SLOT

/**
 * Default interval at which all counts are halved, in milliseconds. A steady rate of r per second gives a
 * count between 4r and 8r.
 */
export const COUNT_HALVING_INTERVAL_MS = 4000
/** Upper bound on a decaying count, so that it decays within minutes even after hours of flooding. */
const MAX_COUNT = 1 << 24

export class DecayingCounters {
  private readonly slotWords: Int32Array
  private readonly hashToSetIndexShift: number
  private readonly hashSeed: number
  private readonly halvingIntervalMs: number
  private halvingPeriodIndex = 0

  /**
   * `slots` must be a power of two and at least 8. `seed` prevents an attacker from choosing which key to
   * evict.
   */
  constructor(slots: number, seed: number, halvingIntervalMs = COUNT_HALVING_INTERVAL_MS) {
    this.slotWords = new Int32Array(slots * WORDS_PER_SLOT)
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
    const { slotWords, halvingPeriodIndex } = this
    // Key 0 is reserved for free slots.
    const storedKey = key === 0 ? 1 : key
    const first =
      (Math.imul(storedKey ^ this.hashSeed, 0x9e3779b1) >>> this.hashToSetIndexShift) * WORDS_PER_SET
    let victim = first
    let victimCount = MAX_COUNT + 1
    for (let at = first; at < first + WORDS_PER_SET; at += WORDS_PER_SLOT) {
      const elapsedHalvings = halvingPeriodIndex - slotWords[at + 2]!
      const count = elapsedHalvings > 30 ? 0 : slotWords[at + 1]! >> elapsedHalvings
      if (slotWords[at] === storedKey) {
        const now = Math.min(count + cost, MAX_COUNT)
        slotWords[at + 1] = now
        slotWords[at + 2] = halvingPeriodIndex
        return now
      }
      if (count >= victimCount) continue
      victim = at
      victimCount = count
    }
    slotWords[victim] = storedKey
    slotWords[victim + 1] = cost
    slotWords[victim + 2] = halvingPeriodIndex
    return cost
  }
}
