// A fast seeded random number generator for the load generators. It is not cryptographically secure.

/**
 * An xorshift32 generator. `next` returns a 32-bit integer. `below(n)` is nearly uniform for n much smaller
 * than 2^32.
 */
export type Random = { next(): number; below(n: number): number; nextFraction(): number }

export function seededRandom(seed: number): Random {
  let state = hashWordPair(seed | 0, 0x9e3779b9) || 1
  const next = (): number => {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    return state
  }
  return {
    next,
    below: (n) => Math.floor(((next() >>> 0) / 4294967296) * n),
    nextFraction: () => (next() >>> 0) / 4294967296,
  }
}

/** Hashes two 32-bit words into one, using the MurmurHash3 finalizer. */
export function hashWordPair(a: number, b: number): number {
  let h = Math.imul(a, 0x9e3779b1) ^ Math.imul(b ^ 0x7f4a7c15, 0x85ebca6b)
  h ^= h >>> 16
  h = Math.imul(h, 0x85ebca6b)
  h ^= h >>> 13
  h = Math.imul(h, 0xc2b2ae35)
  return h ^ (h >>> 16)
}
