// Selects the peers of a response, without allocating. It copies runs of units from a random position and
// never includes the requesting client. A seeder gets leechers first, and a leecher gets both in the swarm's
// proportion. The table may change during the read, so every loop is bounded, and the caller discards the
// result if the swarm's sequence number has changed.

import { tagOf } from '../peers/dual-stack.ts'
import { addressClass4, addressClass6, PUBLIC } from '../table/address.ts'
import type { Family } from '../table/family.ts'
import * as sets from '../table/family.ts'
import * as layout from '../table/layout.ts'
import * as pages from '../table/pages.ts'

const { formOf, sizeOf, slotOf } = sets
const { UNITS_PER_PAGE } = layout
const { WHOLE_PAGE_KIND } = pages

/** Maximum number of pages of a large seeder or leecher set that are visited for one response. */
const MAX_LEAVES = 256

export class PeerSelector {
  /**
   * The requesting client. `seeder` is true if it is seeding. `ownSlot` is its position in the address family
   * being written, or -1. `ownSlotInOtherSet` is true if a seeder is still stored as a leecher, or vice
   * versa.
   */
  seeder = false
  ownSlot = -1
  ownSlotInOtherSet = false
  /** If true, private addresses are omitted. */
  hidePrivate = false
  /**
   * Peers with this identity tag are omitted, so that a dual-stack client does not get its own other address.
   * 0 omits none.
   */
  tag = 0
  /** If not null, receives the table position of each selected peer, which `Announcer.peerId` accepts. */
  handles: Int32Array | null = null
  handle = 0
  /**
   * A random number drawn in advance for the next `write`, so that the page of peers that it selects can be
   * prefetched. 0 if none has been drawn.
   */
  nextRandom = 0
  declare private random: number
  /** The most recent output buffer, and a DataView of it. */
  private out: Uint16Array = new Uint16Array(0)
  private view: DataView = new DataView(this.out.buffer)
  /**
   * True if peers can be copied without checking each one: they are IPv4, and only the client itself is
   * omitted.
   */
  private bulkCopy = false

  constructor(seed: number) {
    this.random = seed | 0 || 88172645
  }

  /** xorshift32 (Marsaglia). */
  drawRandom(): number {
    let r = this.random
    r ^= r << 13
    r ^= r >>> 17
    r ^= r << 5
    this.random = r
    return r
  }

  /**
   * Writes up to `want` peers of one family to `out` and returns the new offset. The leecher set is at `at`
   * and the seeder set at `at + 2`.
   */
  write(f: Family, set: Int32Array, at: number, want: number, out: Uint16Array, o: number): number {
    const random = this.nextRandom === 0 ? this.drawRandom() : this.nextRandom
    this.nextRandom = 0
    const mine = this.ownSlot < 0 ? 0 : 1
    const inLeechers = this.seeder === this.ownSlotInOtherSet ? mine : 0
    const ofLeechers = set[at + 1]!
    const ofSeeders = set[at + 3]!
    const l = sizeOf(ofLeechers) - inLeechers
    const s = sizeOf(ofSeeders) - (mine - inLeechers)
    // Round randomly, so that on average the response has the swarm's proportion of leechers to seeders.
    const share = this.seeder ? want : ((want * l) / (l + s || 1) + (random & 0xff) / 256) | 0
    const leechers = Math.min(l, Math.max(share, want - s))
    const seeders = Math.min(s, want - leechers)
    if (out !== this.out) this.setOutput(out)
    this.bulkCopy = f.stride === 6 && !this.hidePrivate && this.tag === 0 && this.handles === null
    const starts = this.drawRandom()
    let d = o
    if (leechers > 0) d = this.copyWindow(f, set[at]!, ofLeechers, leechers, random, starts & 0xffff, d)
    if (seeders > 0) d = this.copyWindow(f, set[at + 2]!, ofSeeders, seeders, random, starts >>> 16, d)
    return d
  }

  private setOutput(out: Uint16Array): void {
    this.out = out
    this.view = new DataView(out.buffer, out.byteOffset, out.byteLength)
  }

  /**
   * Copies `count` peers of a seeder or leecher set into the response. `start` is the random starting
   * position within the first block or page, as a fraction of 65,536.
   */
  private copyWindow(
    f: Family,
    root: number,
    word: number,
    count: number,
    random: number,
    start: number,
    o: number,
  ): number {
    if (formOf(word) > WHOLE_PAGE_KIND)
      return this.copyFromLeaves(f, root, formOf(word) - 32, count, random, start, o)
    const n = Math.min(sizeOf(word), UNITS_PER_PAGE)
    const from = n <= count ? 0 : Math.imul(start, n) >> 16
    return this.bulkCopy
      ? this.copyIpv4Run(f, root, n, from, count, o)
      : this.copyRun(f, root, n, from, count, o)
  }

  private copyFromLeaves(
    f: Family,
    root: number,
    depth: number,
    count: number,
    random: number,
    start: number,
    o: number,
  ): number {
    const slots = 1 << depth
    const end = o + count * f.keyLength
    let slot = slotOf(random, depth)
    let d = o
    for (let leaves = 0, walked = 0, left = count; leaves < MAX_LEAVES && walked < slots; leaves++) {
      const page = f.directory.words[root + slot]!
      const n = Math.min(f.pages.count(page), UNITS_PER_PAGE)
      const from = leaves === 0 ? Math.imul(start, n) >> 16 : 0
      d = this.bulkCopy
        ? this.copyIpv4Run(f, page * UNITS_PER_PAGE, n, from, left, d)
        : this.copyRun(f, page * UNITS_PER_PAGE, n, from, left, d)
      if (d === end) break
      left = (end - d) / f.keyLength
      const span = 1 << Math.max(0, depth - f.pages.depth(page))
      walked += span
      slot = ((slot | (span - 1)) + 1) & (slots - 1)
    }
    return d
  }

  /**
   * Copies up to `count` IPv4 peers of 6 bytes each from a run of `n` units, starting at `start` and wrapping
   * around. The loop moves 8 bytes at a time without inspecting them. If it copied the client itself, that
   * entry is overwritten afterwards.
   */
  private copyIpv4Run(f: Family, first: number, n: number, start: number, count: number, o: number): number {
    const { view: units } = f
    const { view: out } = this
    const me = this.ownSlot - first
    const mine = ((me - n) & ~me) >>> 31
    const taken = Math.min(count, n - mine)
    const bytes = Math.imul(n, 12)
    const end = Math.imul(first + n, 12)
    // A peer set that is being modified concurrently may appear to be out of bounds.
    if (taken <= 0 || first < 0 || (first + n) * 3 > f.words.length) return o
    let q = Math.imul(first + start, 12)
    let d = o << 1
    for (const last = (d + Math.imul(taken, 6) - 6) | 0; d < last; d = (d + 6) | 0) {
      out.setBigInt64(d, units.getBigInt64(q, true), true)
      q = nextUnitOffset(q, end, bytes)
    }
    copyIpv4Peer(units, q, out, d)
    const selfIndex = me - start + (n & ((me - start) >> 31))
    if (mine === 1 && selfIndex < taken)
      copyIpv4Peer(units, nextUnitOffset(q, end, bytes), out, (o << 1) + selfIndex * 6)
    return (d >> 1) + 3
  }

  /** Like `copyIpv4Run`, but for either family and with a check of each peer. */
  private copyRun(f: Family, first: number, n: number, start: number, count: number, o: number): number {
    const { out } = this
    const u = f.units
    const stride = f.stride
    const keyLength = f.keyLength
    let d = o
    let left = count
    for (let i = 0; i < n && left > 0; i++) {
      const unit = first + (start + i < n ? start + i : start + i - n)
      if (unit === this.ownSlot || this.shouldSkip(f, unit)) continue
      const q = unit * stride
      for (let j = 0; j < keyLength; j++) out[d + j] = u[q + j]!
      d += keyLength
      left--
      if (this.handles !== null) this.handles[this.handle++] = keyLength === 9 ? unit | (1 << 31) : unit
    }
    return d
  }

  /**
   * True for peers that this client must not get: private ones if it is public, and its own entry in the
   * other family.
   */
  private shouldSkip(f: Family, unit: number): boolean {
    if (this.tag !== 0 && tagOf(f, unit) === this.tag) return true
    if (!this.hidePrivate) return false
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

/**
 * Returns the byte offset of the IPv4 unit after the one at `q`, wrapping around in a run of `bytes` that
 * ends at `end`.
 */
const nextUnitOffset = (q: number, end: number, bytes: number): number =>
  (q + 12 - (bytes & ((end - q - 13) >> 31))) | 0

const copyIpv4Peer = (units: DataView, q: number, out: DataView, d: number): void => {
  out.setInt32(d, units.getInt32(q, true), true)
  out.setInt16(d + 4, units.getInt16(q + 4, true), true)
}
