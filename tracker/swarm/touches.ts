// Touches in a log entry: in the order of their units, each as its distance to the one before, in bytes of
// seven bits (LEB128, DWARF 5 section 7.6). Two or three bytes a refresh instead of four, and apply goes
// through the table in one direction. Refuses: to know what a touch does (table.ts).

import type { Family } from './family.ts'

export const TOUCH_IPV6 = 1 << 25

/**
 * The word that says "still here" of a unit: its number (bits 0-24), its family (bit 25), and six bits of its
 * address, which tell that the unit has another peer by now. In a family of more than 2^25 units the lowest
 * of those six are the rest of the number.
 */
export function touchOf(family: Family, unit: number): number {
  const u = family.units
  const q = unit * family.stride
  const n = family.keyLength
  const check = Math.imul(u[q]! ^ (u[q + n - 2]! << 3) ^ (u[q + n - 1]! << 1), 0x9e3779b1) >>> 26
  const high = (check & ~family.highUnits) | (unit >>> 25)
  return (unit & (TOUCH_IPV6 - 1)) | (n === 3 ? 0 : TOUCH_IPV6) | (high << 26)
}

export const touchedUnit = (family: Family, word: number): number =>
  (word & (TOUCH_IPV6 - 1)) | (((word >>> 26) & family.highUnits) << 25)

/** Most bytes of one; with thousands of them in a part they are three at most, on average. */
export const TOUCH_BYTES = 5

const MORE = 0x80
/** Fills the last word: the beginning of a touch that never comes. */
export const PADDING = MORE

/**
 * A touch word turned so that family and unit come first: what is near in the table is near as a
 * number.
 */
const keyOf = (word: number): number => (word << 6) | (word >>> 26)
const wordOf = (key: number): number => (key >>> 6) | (key << 26)

/**
 * Packs `words[0..count)` into `bytes` from `at` on, where `TOUCH_BYTES` each must fit; `keys` is room for
 * `count` numbers. Returns the end.
 */
export function packTouches(
  words: Int32Array,
  count: number,
  keys: Uint32Array,
  bytes: Uint8Array,
  at: number,
): number {
  const sorted = keys.subarray(0, count)
  for (let i = 0; i < count; i++) sorted[i] = keyOf(words[i]!)
  sorted.sort()
  let to = at
  let last = 0
  for (let i = 0; i < count; i++) {
    const key = sorted[i]!
    let rest = key - last
    last = key
    for (; rest >= MORE; rest >>>= 7) bytes[to++] = (rest & 0x7f) | MORE
    bytes[to++] = rest
  }
  return to
}

const unpacked = new Int32Array(256)

/** Calls `take` with the `count` packed touches in `bytes[from..to)`, some at a time: `words[0..n)`. */
export function unpackTouches(
  bytes: Uint8Array,
  from: number,
  to: number,
  count: number,
  take: (words: Int32Array, n: number) => void,
): void {
  let at = from
  let key = 0
  let n = 0
  for (let i = 0; i < count && at < to; i++) {
    let byte = bytes[at++]!
    let distance = byte & 0x7f
    for (let shift = 7; byte >= MORE && at < to; shift += 7) {
      byte = bytes[at++]!
      distance |= (byte & 0x7f) << shift
    }
    key = (key + distance) | 0
    unpacked[n++] = wordOf(key)
    if (n < unpacked.length) continue
    take(unpacked, n)
    n = 0
  }
  take(unpacked, n)
}

/** Are these `count` packed touches, and nothing after them but what fills the last word? */
export function areTouches(bytes: Uint8Array, count: number): boolean {
  let at = 0
  for (let i = 0; i < count; i++) {
    const from = at
    while (at < bytes.length && bytes[at]! >= MORE) at++
    at++
    if (at > bytes.length || at - from > TOUCH_BYTES) return false
  }
  if (count < 0 || bytes.length - at >= 4) return false
  return bytes.subarray(at).every((byte) => byte === PADDING)
}
