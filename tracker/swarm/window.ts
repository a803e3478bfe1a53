// Which peers an answer holds: runs of units from a random place on, leechers first for a seeder, both in the
// swarm's proportion for a leecher, never the asker. Reads tables that may change meanwhile: every loop is
// bounded, and the caller throws the result away if the swarm's sequence moved. Refuses: to decide, and to
// allocate.

import { addressClass4, addressClass6, PUBLIC } from './address.ts'
import type { Family } from './family.ts'
import * as sets from './family.ts'
import * as layout from './layout.ts'
import * as pages from './pages.ts'
import { tagOf } from './twins.ts'

const { formOf, sizeOf, slotOf } = sets
const { PAGE } = layout
const { WHOLE } = pages

/** Leaves looked at for one set of one answer, at the most. */
const MAX_LEAVES = 256

export class Windows {
  /**
   * The asker: its state, its unit in the family being written (-1: none), and whether it is stored in the
   * other state.
   */
  seeder = false
  me = -1
  meOther = false
  /** Leave out private addresses. */
  hidden = false
  /** Leave out this tag (the asker's own peer in the other family); 0: nobody. */
  tag = 0
  /** Receives a handle a peer (`Announcer.peerId`), or null. */
  handles: Int32Array | null = null
  handle = 0
  /** Drawn beforehand for the next `write`: its top bits name the leaves to begin with. 0: not drawn yet. */
  lot = 0
  declare private random: number
  /** The buffer last written to, and the same bytes. */
  private out: Uint16Array = new Uint16Array(0)
  private view: DataView = new DataView(this.out.buffer)
  /** IPv4 is written, and nobody is left out but who asks. */
  private plain = false

  constructor(seed: number) {
    this.random = seed | 0 || 88172645
  }

  /** xorshift32 (Marsaglia). */
  draw(): number {
    let r = this.random
    r ^= r << 13
    r ^= r >>> 17
    r ^= r << 5
    this.random = r
    return r
  }

  /**
   * Writes up to `want` peers of one family: leechers' set at `at`, seeders' at `at + 2`. Returns the new
   * offset.
   */
  write(f: Family, set: Int32Array, at: number, want: number, out: Uint16Array, o: number): number {
    const lot = this.lot === 0 ? this.draw() : this.lot
    this.lot = 0
    const mine = this.me < 0 ? 0 : 1
    const inLeechers = this.seeder === this.meOther ? mine : 0
    const ofLeechers = set[at + 1]!
    const ofSeeders = set[at + 3]!
    const l = sizeOf(ofLeechers) - inLeechers
    const s = sizeOf(ofSeeders) - (mine - inLeechers)
    // One peer more or less by chance, so that the proportion holds on average.
    const share = this.seeder ? want : ((want * l) / (l + s || 1) + (lot & 0xff) / 256) | 0
    const leechers = Math.min(l, Math.max(share, want - s))
    const seeders = Math.min(s, want - leechers)
    if (out !== this.out) this.look(out)
    this.plain = f.stride === 6 && !this.hidden && this.tag === 0 && this.handles === null
    const starts = this.draw()
    let d = o
    if (leechers > 0) d = this.window(f, set[at]!, ofLeechers, leechers, lot, starts & 0xffff, d)
    if (seeders > 0) d = this.window(f, set[at + 2]!, ofSeeders, seeders, lot, starts >>> 16, d)
    return d
  }

  private look(out: Uint16Array): void {
    this.out = out
    this.view = new DataView(out.buffer, out.byteOffset, out.byteLength)
  }

  /** `start`: where in the first block or leaf, in 65,536ths of it. */
  private window(
    f: Family,
    root: number,
    word: number,
    count: number,
    lot: number,
    start: number,
    o: number,
  ): number {
    if (formOf(word) > WHOLE) return this.leaves(f, root, formOf(word) - 32, count, lot, start, o)
    const n = Math.min(sizeOf(word), PAGE)
    const from = n <= count ? 0 : Math.imul(start, n) >> 16
    return this.plain ? this.run4(f, root, n, from, count, o) : this.run(f, root, n, from, count, o)
  }

  private leaves(
    f: Family,
    root: number,
    depth: number,
    count: number,
    lot: number,
    start: number,
    o: number,
  ): number {
    const slots = 1 << depth
    const end = o + count * f.keyLength
    let slot = slotOf(lot, depth)
    let d = o
    for (let leaves = 0, walked = 0, left = count; leaves < MAX_LEAVES && walked < slots; leaves++) {
      const page = f.directory.words[root + slot]!
      const n = Math.min(f.pages.count(page), PAGE)
      const from = leaves === 0 ? Math.imul(start, n) >> 16 : 0
      d = this.plain
        ? this.run4(f, page * PAGE, n, from, left, d)
        : this.run(f, page * PAGE, n, from, left, d)
      if (d === end) break
      left = (end - d) / f.keyLength
      const span = 1 << Math.max(0, depth - f.pages.depth(page))
      walked += span
      slot = ((slot | (span - 1)) + 1) & (slots - 1)
    }
    return d
  }

  /**
   * IPv4 units first + (start, start + 1, ... mod n) but the asker, at most `count` of them: 6 bytes each.
   * The loop moves eight at once and looks at none; the asker is written over afterwards.
   */
  private run4(f: Family, first: number, n: number, start: number, count: number, o: number): number {
    const { view: units } = f
    const { view: out } = this
    const me = this.me - first
    const mine = ((me - n) & ~me) >>> 31
    const taken = Math.min(count, n - mine)
    const bytes = Math.imul(n, 12)
    const end = Math.imul(first + n, 12)
    // A set that is being changed may seem to lie anywhere.
    if (taken <= 0 || first < 0 || (first + n) * 3 > f.words.length) return o
    let q = Math.imul(first + start, 12)
    let d = o << 1
    for (const last = (d + Math.imul(taken, 6) - 6) | 0; d < last; d = (d + 6) | 0) {
      out.setBigInt64(d, units.getBigInt64(q, true), true)
      q = behind(q, end, bytes)
    }
    copy4(units, q, out, d)
    const place = me - start + (n & ((me - start) >> 31))
    if (mine === 1 && place < taken) copy4(units, behind(q, end, bytes), out, (o << 1) + place * 6)
    return (d >> 1) + 3
  }

  /** The same for either family, looking at each peer. */
  private run(f: Family, first: number, n: number, start: number, count: number, o: number): number {
    const { out } = this
    const u = f.units
    const stride = f.stride
    const keyLength = f.keyLength
    let d = o
    let left = count
    for (let i = 0; i < n && left > 0; i++) {
      const unit = first + (start + i < n ? start + i : start + i - n)
      if (unit === this.me || this.skipped(f, unit)) continue
      const q = unit * stride
      for (let j = 0; j < keyLength; j++) out[d + j] = u[q + j]!
      d += keyLength
      left--
      if (this.handles !== null) this.handles[this.handle++] = keyLength === 9 ? unit | (1 << 31) : unit
    }
    return d
  }

  /** Peers that this asker must not see: private ones from outside, and its own other address. */
  private skipped(f: Family, unit: number): boolean {
    if (this.tag !== 0 && tagOf(f, unit) === this.tag) return true
    if (!this.hidden) return false
    const u = f.units
    const q = unit * f.stride
    if (f.keyLength === 3) return addressClass4(u[q]! | (u[q + 1]! << 16)) !== PUBLIC
    return (
      addressClass6(
        u[q]! | (u[q + 1]! << 16),
        u[q + 2]! | (u[q + 3]! << 16),
        u[q + 4]! | (u[q + 5]! << 16),
        u[q + 6]! | (u[q + 7]! << 16),
      ) !== PUBLIC
    )
  }
}

/** The IPv4 unit that follows the one at byte q in a circle of `bytes` that ends at `end`. */
const behind = (q: number, end: number, bytes: number): number =>
  (q + 12 - (bytes & ((end - q - 13) >> 31))) | 0

const copy4 = (units: DataView, q: number, out: DataView, d: number): void => {
  out.setInt32(d, units.getInt32(q, true), true)
  out.setInt16(d + 4, units.getInt16(q + 4, true), true)
}
