// Tracks a decaying request count per sender. A sender's count is that of its address (IPv4
// /32, IPv6 /64) or the scaled count of its network (/24, /48), whichever is higher. Addresses are words in
// network order; IPv4 uses only the first.

import { DecayingCounters } from './decaying-counters.ts'

const ADDRESS_COUNTER_SLOTS = 1 << 15
const NETWORK_COUNTER_SLOTS = 1 << 12
/** A /24 or /48 network has many users, so it may send 2^3 = 8 times as many requests as one address. */
const LOG2_SUBNET_TO_IP_LIMIT_RATIO = 3

export class SenderCounters {
  private readonly requestsByAddress: DecayingCounters
  private readonly requestsByNetwork: DecayingCounters
  private readonly hashSeed: number

  /** `halvingIntervalMs` is the interval at which the request counts are halved. */
  constructor(seed: number, halvingIntervalMs: number) {
    this.hashSeed = seed
    this.requestsByAddress = new DecayingCounters(ADDRESS_COUNTER_SLOTS, seed, halvingIntervalMs)
    this.requestsByNetwork = new DecayingCounters(NETWORK_COUNTER_SLOTS, seed, halvingIntervalMs)
  }

  /** Sets the current time, which determines how often each count has been halved. */
  setTime(nowMs: number): void {
    this.requestsByAddress.setTime(nowMs)
    this.requestsByNetwork.setTime(nowMs)
  }

  /** Adds `cost` to a sender's decaying request count and returns the new count. */
  addToSenderCount(addressWord0: number, addressWord1: number, isIpv6: boolean, cost: number): number {
    const address = this.requestsByAddress.addToCount(
      isIpv6 ? this.hashTwoWords(addressWord0, addressWord1) : addressWord0,
      cost,
    )
    // In a network-order word, the first bytes of the address are the low bits.
    const network = this.requestsByNetwork.addToCount(
      isIpv6 ? this.hashTwoWords(addressWord0, addressWord1 & 0xffff) : addressWord0 & 0xffffff,
      cost,
    )
    return Math.max(address, network >> LOG2_SUBNET_TO_IP_LIMIT_RATIO)
  }

  /** Hashes two words into one. The seed keeps clients from choosing the result. */
  hashTwoWords(a: number, b: number): number {
    let h = Math.imul(a ^ this.hashSeed, 0x85ebca6b)
    h ^= h >>> 13
    h = Math.imul(h ^ b, 0xc2b2ae35)
    return h ^ (h >>> 16)
  }
}
