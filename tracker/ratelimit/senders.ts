// Tracks a decaying request count ("level") per sender. A sender's level is the count of its address (IPv4
// /32, IPv6 /64) or the scaled count of its network (/24, /48), whichever is higher. Addresses are words in
// network order; IPv4 uses only `a0`.

import { DecayingCounters } from './decaying-counters.ts'

const ADDRESS_COUNTER_SLOTS = 1 << 15
const NETWORK_COUNTER_SLOTS = 1 << 12
/** A /24 or /48 network has many users, so it may send 2^3 = 8 times as many requests as one address. */
const NETWORK_SHIFT = 3

export class SenderCounters {
  private readonly addresses: DecayingCounters
  private readonly networks: DecayingCounters
  private readonly seed: number

  /** `epochMs` is the interval at which the request counts are halved. */
  constructor(seed: number, epochMs: number) {
    this.seed = seed
    this.addresses = new DecayingCounters(ADDRESS_COUNTER_SLOTS, seed, epochMs)
    this.networks = new DecayingCounters(NETWORK_COUNTER_SLOTS, seed, epochMs)
  }

  /** Sets the current time. */
  setTime(nowMs: number): void {
    this.addresses.setTime(nowMs)
    this.networks.setTime(nowMs)
  }

  /** Adds `cost` to a sender's decaying request count and returns the new count (the sender's "level"). */
  charge(a0: number, a1: number, v6: boolean, cost: number): number {
    const address = this.addresses.charge(v6 ? this.hashPair(a0, a1) : a0, cost)
    // In a network-order word, the first bytes of the address are the low bits.
    const network = this.networks.charge(v6 ? this.hashPair(a0, a1 & 0xffff) : a0 & 0xffffff, cost)
    return Math.max(address, network >> NETWORK_SHIFT)
  }

  /** Hashes two words into one. The seed keeps clients from choosing the result. */
  hashPair(a: number, b: number): number {
    let h = Math.imul(a ^ this.seed, 0x85ebca6b)
    h ^= h >>> 13
    h = Math.imul(h ^ b, 0xc2b2ae35)
    return h ^ (h >>> 16)
  }
}
