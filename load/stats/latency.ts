// A latency histogram with 16 buckets per power of two (at most 6 % wide). It uses constant memory and
// constant time per value.

const STEPS = 16
/** Number of powers of two, starting at 1 us. The range ends above one hour. */
const OCTAVES = 32

export class Latency {
  private readonly counts = new Float64Array(STEPS * OCTAVES)
  total = 0
  /** Maximum value, in milliseconds. */
  longest = 0

  add(milliseconds: number): void {
    const us = milliseconds * 1000
    let index = 0
    if (us >= 1) {
      const octave = 31 - Math.clz32(Math.min(us, 4294967295))
      index = octave * STEPS + Math.floor((us / 2 ** octave - 1) * STEPS)
    }
    this.counts[Math.min(index, STEPS * OCTAVES - 1)]!++
    this.total++
    if (milliseconds > this.longest) this.longest = milliseconds
  }

  /**
   * Returns quantile `q` in milliseconds, as the upper edge of its bucket. Returns 0 if the histogram is
   * empty.
   */
  quantile(q: number): number {
    const wanted = q * this.total
    let seen = 0
    for (let i = 0; i < this.counts.length; i++) {
      seen += this.counts[i]!
      if (this.total > 0 && seen >= wanted) {
        const octave = Math.floor(i / STEPS)
        return Math.min((2 ** octave * (1 + ((i % STEPS) + 1) / STEPS)) / 1000, this.longest)
      }
    }
    return 0
  }

  /** Adds the values of another histogram. */
  merge(other: Latency): void {
    for (let i = 0; i < this.counts.length; i++) this.counts[i]! += other.counts[i]!
    this.total += other.total
    this.longest = Math.max(this.longest, other.longest)
  }

  clear(): void {
    this.counts.fill(0)
    this.total = 0
    this.longest = 0
  }
}
