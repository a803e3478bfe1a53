// Stateless BEP 15 connection IDs. An ID is a keyed hash of the client's address and a window of cluster
// time. The keys are replicated, so an ID from one member is valid on all others and across leader changes.
// IDs can also be issued provisionally, without a lease. They need special handling, because the window
// stands still while there is no leader, and on a partitioned member it later jumps ahead.
//
// An ID is two words in packet order. The first is the HalfSipHash-1-3 (Aumasson and Bernstein) of address
// and window. The second holds 24 more bits of the same hash state and the low 8 bits of the window.

import { C_ID_KEYS, C_TIME } from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/** Length of the time window that a connection ID is bound to, in milliseconds of cluster time. */
export const WINDOW_MS = 120_000

/**
 * How long a provisional connection ID (one issued without a read lease) stays valid on the member that
 * issued it, even if cluster time jumps ahead. In milliseconds.
 */
const PROVISIONAL_MS = WINDOW_MS

/**
 * Size of the connection ID key state at C_ID_KEYS: the current key (2 words), the previous key (2), and the
 * first time window of the current key.
 */
export const ID_KEY_WORDS = 5

export class ConnectionIds {
  lo = 0
  hi = 0
  private readonly store: Store
  private currentWindow = 0
  private graceWindows = 0
  private currentKey0 = 0
  private currentKey1 = 0
  private previousKey0 = 0
  private previousKey1 = 0
  private keySinceWindow = 0
  private nowMs = 0
  /**
   * The time window of the latest connection IDs issued without a read lease, and the time until which they
   * are accepted.
   */
  private provisionalWindow = 0
  private provisionalUntilMs = Number.NEGATIVE_INFINITY

  constructor(store: Store) {
    this.store = store
    this.refresh(0)
  }

  /**
   * Reloads the current time window and the connection ID keys. Call once per batch of datagrams. IDs from
   * the previous window are always accepted, and `graceWindows` is the number of older windows that are too.
   * `nowMs` comes from any monotonic clock.
   */
  refresh(graceWindows: number, nowMs = 0): void {
    const c = this.store.control
    this.nowMs = nowMs
    this.currentWindow = Math.floor(this.store.times[C_TIME / 2]! / WINDOW_MS)
    this.graceWindows = Math.min(200, graceWindows)
    this.currentKey0 = c[C_ID_KEYS]!
    this.currentKey1 = c[C_ID_KEYS + 1]!
    this.previousKey0 = c[C_ID_KEYS + 2]!
    this.previousKey1 = c[C_ID_KEYS + 3]!
    this.keySinceWindow = c[C_ID_KEYS + 4]!
  }

  /** True once there is a key, which means that this member has applied the bootstrap entry. */
  get hasKey(): boolean {
    return (this.currentKey0 | this.currentKey1) !== 0
  }

  /**
   * Records that connection IDs are being issued without a read lease, so that they stay valid if cluster
   * time jumps.
   */
  markProvisional(): void {
    this.provisionalWindow = this.currentWindow
    this.provisionalUntilMs = this.nowMs + PROVISIONAL_MS
  }

  /**
   * Computes the connection ID for an address in the current time window and stores its two words in `lo` and
   * `hi`.
   */
  generate(a0: number, a1: number, a2: number, a3: number): void {
    this.hashAddress(this.currentWindow, a0, a1, a2, a3)
  }

  /**
   * True if the connection ID was issued for this address in the next, current or previous time window or in
   * one of `graceWindows` older ones. Also true for an ID that this member recently issued without a read
   * lease.
   */
  check(lo: number, hi: number, a0: number, a1: number, a2: number, a3: number): boolean {
    const behind = ((this.currentWindow + 1) & 0xff) - ((hi >>> 24) & 0xff)
    let age = (behind & 0xff) - 1 // -1: next window, 0: current, 1: previous
    if (age > this.graceWindows + 1) {
      if (this.nowMs > this.provisionalUntilMs || hi >>> 24 !== (this.provisionalWindow & 0xff)) return false
      age = this.currentWindow - this.provisionalWindow
    }
    const l = this.lo
    const h = this.hi
    this.hashAddress(this.currentWindow - age, a0, a1, a2, a3)
    const good = this.lo === lo && this.hi === hi
    this.lo = l
    this.hi = h
    return good
  }

  /**
   * `hashAddress` for an IPv4 address, unrolled like `Hashing.hashFiveWords` because almost every datagram
   * needs it.
   */
  // biome-ignore format: four lines per round are easier to compare with the specification
  private hashIpv4(window: number, address: number): void {
    const fresh = window >= this.keySinceWindow
    const k0 = fresh ? this.currentKey0 : this.previousKey0, k1 = fresh ? this.currentKey1 : this.previousKey1, w = window | 0
    let v0 = k0, v1 = k1, v2 = 0x6c796765 ^ k0, v3 = 0x74656462 ^ k1
    v3 ^= address; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= address
    v3 ^= w; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= w
    v2 ^= 0xff
    v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16)
    v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16)
    v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16)
    this.lo = v1 ^ v3
    this.hi = ((v0 ^ v2) & 0xffffff) | ((w & 0xff) << 24)
  }

  private hashAddress(window: number, a0: number, a1: number, a2: number, a3: number): void {
    if ((a1 | a2 | a3) === 0) {
      this.hashIpv4(window, a0)
      return
    }
    const fresh = window >= this.keySinceWindow
    const k0 = fresh ? this.currentKey0 : this.previousKey0
    const k1 = fresh ? this.currentKey1 : this.previousKey1
    let v0 = k0
    let v1 = k1
    let v2 = 0x6c796765 ^ k0
    let v3 = 0x74656462 ^ k1
    for (let i = 0; i < 8; i++) {
      const last = i - 5
      const m = last >= 0 ? 0 : i === 0 ? a0 : i === 1 ? a1 : i === 2 ? a2 : i === 3 ? a3 : window | 0
      if (last === 0) v2 ^= 0xff
      v3 ^= m
      v0 = (v0 + v1) | 0
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0
      v0 = (v0 << 16) | (v0 >>> 16)
      v2 = (v2 + v3) | 0
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
      v0 = (v0 + v3) | 0
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
      v2 = (v2 + v1) | 0
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2
      v2 = (v2 << 16) | (v2 >>> 16)
      v0 ^= m
    }
    this.lo = v1 ^ v3
    this.hi = ((v0 ^ v2) & 0xffffff) | ((window & 0xff) << 24)
  }
}
