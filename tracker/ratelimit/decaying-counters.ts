// Decaying per-key counters ("levels") in a fixed-size, set-associative table. All counters are halved once
// per epoch. A new key evicts the lowest counter in its set, so heavy hitters stay and no key inherits
// another's count. Nothing is allocated after construction, and the caller supplies the time.

/** Slots per set of the set-associative counter table. One set fills a cache line. */
const SLOTS_PER_SET = 4
/**
 * Words per slot: the key (0 if free), its count, the halving period in which the count was last updated, and
 * an unused word.
 */
const SLOT_WORDS = 4
const SET_WORDS = SLOTS_PER_SET * SLOT_WORDS

/**
 * Default interval at which all counts are halved, in milliseconds. A steady rate of r per second gives a
 * count between 4r and 8r.
 */
export const EPOCH_MS = 4000
/** Upper bound on a decaying count, so that it decays within minutes even after hours of flooding. */
const MAX_LEVEL = 1 << 24

export class DecayingCounters {
  private readonly words: Int32Array
  private readonly hashShift: number
  private readonly seed: number
  private readonly epochMs: number
  private epoch = 0

  /**
   * `slots` must be a power of two and at least 8. `seed` prevents an attacker from choosing which key to
   * evict.
   */
  constructor(slots: number, seed: number, epochMs = EPOCH_MS) {
    this.words = new Int32Array(slots * SLOT_WORDS)
    this.hashShift = 32 - Math.log2(slots / SLOTS_PER_SET)
    this.seed = seed
    this.epochMs = epochMs
  }

  /** Sets the current time. */
  setTime(nowMs: number): void {
    this.epoch = Math.floor(nowMs / this.epochMs) | 0
  }

  /** Returns a key's decaying count without adding to it. */
  levelOf(key: number): number {
    return this.charge(key, 0)
  }

  /** Adds `cost` to a key's decaying count and returns the new count. */
  charge(key: number, cost: number): number {
    const { words, epoch } = this
    // Key 0 is reserved for free slots.
    const storedKey = key === 0 ? 1 : key
    const first = (Math.imul(storedKey ^ this.seed, 0x9e3779b1) >>> this.hashShift) * SET_WORDS
    let victim = first
    let victimLevel = MAX_LEVEL + 1
    for (let at = first; at < first + SET_WORDS; at += SLOT_WORDS) {
      const elapsedEpochs = epoch - words[at + 2]!
      const level = elapsedEpochs > 30 ? 0 : words[at + 1]! >> elapsedEpochs
      if (words[at] === storedKey) {
        const now = Math.min(level + cost, MAX_LEVEL)
        words[at + 1] = now
        words[at + 2] = epoch
        return now
      }
      if (level >= victimLevel) continue
      victim = at
      victimLevel = level
    }
    words[victim] = storedKey
    words[victim + 1] = cost
    words[victim + 2] = epoch
    return cost
  }
}
