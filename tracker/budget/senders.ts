// How much a sender has asked for lately: by its address (IPv4 /32, IPv6 /64), or by its network (/24, /48)
// where that says more. Addresses are raw network words, IPv4 in `a0` alone. Refuses: to judge.

import { Levels } from './levels.ts'

const ADDRESSES = 1 << 15
const NETWORKS = 1 << 12
/** A network has many people: it has as much as 8 addresses. */
const NETWORK_SHIFT = 3

export class Senders {
  private readonly addresses: Levels
  private readonly networks: Levels
  private readonly seed: number

  /** `epochMs`: levels are halved this often. */
  constructor(seed: number, epochMs: number) {
    this.seed = seed
    this.addresses = new Levels(ADDRESSES, seed, epochMs)
    this.networks = new Levels(NETWORKS, seed, epochMs)
  }

  /** Time goes on. */
  at(nowMs: number): void {
    this.addresses.at(nowMs)
    this.networks.at(nowMs)
  }

  /** Adds `cost` to a sender; returns its level. */
  charge(a0: number, a1: number, v6: boolean, cost: number): number {
    const address = this.addresses.charge(v6 ? this.mix(a0, a1) : a0, cost)
    // In network order the first bytes are the low ones.
    const network = this.networks.charge(v6 ? this.mix(a0, a1 & 0xffff) : a0 & 0xffffff, cost)
    return Math.max(address, network >> NETWORK_SHIFT)
  }

  /** One word out of two, which nobody can choose. */
  mix(a: number, b: number): number {
    let h = Math.imul(a ^ this.seed, 0x85ebca6b)
    h ^= h >>> 13
    h = Math.imul(h ^ b, 0xc2b2ae35)
    return h ^ (h >>> 16)
  }
}
