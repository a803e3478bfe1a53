// Stateless BEP 15 connection IDs. An ID is a keyed hash of the client's address and a window of cluster
// time. The keys are replicated, so an ID from one member is valid on all others and across leader changes.
// IDs can also be issued provisionally, without a lease. They need special handling, because the window
// stands still while there is no leader, and on a partitioned member it later jumps ahead.
//
// An ID is two words in packet order. The first is the HalfSipHash-1-3 (Aumasson and Bernstein) of address
// and window. The second holds 24 more bits of the same hash state and the low 8 bits of the window.

import type { ReadonlyWords } from '../records/record.ts'
import type { Store } from '../table/store.ts'

/** Length of the time window that a connection ID is bound to, in milliseconds of cluster time. */
export const CONNECTION_ID_WINDOW_MS = 120_000
/** Time windows for which an ID stays valid beyond the lifetime in BEP 15, which clients exceed. */
const GRACE_WINDOWS = 1

/**
 * How long a provisional connection ID (one issued without a read lease) stays valid on the member that
 * issued it, even if cluster time jumps ahead. In milliseconds.
 */
const ID_WITHOUT_LEASE_LIFETIME_MS = CONNECTION_ID_WINDOW_MS

export class ConnectionIds {
  idLowWord = 0
  idHighWord = 0
  private readonly store: Store
  /** These two share the memory of the control block. */
  private readonly currentKey: ReadonlyWords
  private readonly previousKey: ReadonlyWords
  private currentTimeWindow = 0
  private currentKeyWord0 = 0
  private currentKeyWord1 = 0
  private previousKeyWord0 = 0
  private previousKeyWord1 = 0
  private firstWindowOfCurrentKey = 0
  private nowMs = 0
  /**
   * The time window in which this replica last issued connection IDs without a Raft read lease. It accepts
   * those IDs until `noLeaseIdsValidUntilMs`, even if cluster time jumps ahead.
   */
  private windowLastIssuedWithoutLease = 0
  private noLeaseIdsValidUntilMs = Number.NEGATIVE_INFINITY

  constructor(store: Store) {
    this.store = store
    this.currentKey = store.control.connectionIdKey
    this.previousKey = store.control.previousConnectionIdKey
    this.reloadKeysAndTime()
  }

  /**
   * Reloads the current time window and the connection ID keys. Call once per batch of datagrams.
   * `nowMs` comes from any monotonic clock.
   */
  reloadKeysAndTime(nowMs = 0): void {
    const { currentKey, previousKey } = this
    this.nowMs = nowMs
    this.currentTimeWindow = Math.floor(this.store.sharedTimeMs / CONNECTION_ID_WINDOW_MS)
    this.currentKeyWord0 = currentKey[0]!
    this.currentKeyWord1 = currentKey[1]!
    this.previousKeyWord0 = previousKey[0]!
    this.previousKeyWord1 = previousKey[1]!
    this.firstWindowOfCurrentKey = this.store.control.connectionIdKeyWindow
  }

  /** True once there is a key, which means that this member has applied the bootstrap entry. */
  get hasKey(): boolean {
    return (this.currentKeyWord0 | this.currentKeyWord1) !== 0
  }

  /**
   * Records that connection IDs are being issued without a read lease, so that they stay valid if cluster
   * time jumps.
   */
  markIssuedWithoutLease(): void {
    this.windowLastIssuedWithoutLease = this.currentTimeWindow
    this.noLeaseIdsValidUntilMs = this.nowMs + ID_WITHOUT_LEASE_LIFETIME_MS
  }

  /**
   * Computes the connection ID for an address in the current time window and stores it in `idLowWord` and
   * `idHighWord`.
   */
  generateForAddress(a0: number, a1: number, a2: number, a3: number): void {
    this.computeIdForAddress(this.currentTimeWindow, a0, a1, a2, a3)
  }

  /**
   * True if the connection ID was issued for this address in the next, current or previous time window, or in
   * one of the `GRACE_WINDOWS` before those. Also true for an ID that this member recently issued
   * without a Raft read lease.
   */
  isValidForAddress(lo: number, hi: number, a0: number, a1: number, a2: number, a3: number): boolean {
    const behind = ((this.currentTimeWindow + 1) & 0xff) - ((hi >>> 24) & 0xff)
    let age = (behind & 0xff) - 1 // -1: next window, 0: current, 1: previous
    if (age > GRACE_WINDOWS + 1) {
      if (
        this.nowMs > this.noLeaseIdsValidUntilMs ||
        hi >>> 24 !== (this.windowLastIssuedWithoutLease & 0xff)
      )
        return false
      age = this.currentTimeWindow - this.windowLastIssuedWithoutLease
    }
    const l = this.idLowWord
    const h = this.idHighWord
    this.computeIdForAddress(this.currentTimeWindow - age, a0, a1, a2, a3)
    const good = this.idLowWord === lo && this.idHighWord === hi
    this.idLowWord = l
    this.idHighWord = h
    return good
  }

  private computeIdForAddress(window: number, a0: number, a1: number, a2: number, a3: number): void {
    // An IPv4 address has one word.
    const count = (a1 | a2 | a3) === 0 ? 1 : 4
    const fresh = window >= this.firstWindowOfCurrentKey
    const k0 = fresh ? this.currentKeyWord0 : this.previousKeyWord0
    const k1 = fresh ? this.currentKeyWord1 : this.previousKeyWord1
    let v0 = k0
    let v1 = k1
    let v2 = 0x6c796765 ^ k0
    let v3 = 0x74656462 ^ k1
    for (let i = 0; i < count + 4; i++) {
      const last = i - count - 1
      const m = last >= 0 ? 0 : i === count ? window | 0 : i === 0 ? a0 : i === 1 ? a1 : i === 2 ? a2 : a3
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
    this.idLowWord = v1 ^ v3
    this.idHighWord = ((v0 ^ v2) & 0xffffff) | ((window & 0xff) << 24)
  }
}
