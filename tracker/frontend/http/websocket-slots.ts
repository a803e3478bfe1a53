// The WebSockets of the HTTP port, shared with max-min fairness among networks (/24 or /48), and within a
// network among its addresses. One address may use all slots while no other needs them. `FairSlots` has
// the same rule for small pools, but visits every slot for each eviction.

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import { type AddressKey, addressKeyOf, networkKeyOf } from './scheduling.ts'

type Holder = { readonly client: ClientAddress }

/** Its holders are in order of arrival. */
type Address<T> = { count: number; readonly holders: T[] }
type Network<T> = { count: number; readonly addresses: CountedGroups<Address<T>> }

export class WebSocketSlots<T extends Holder> {
  readonly capacity: number
  private readonly evict: (holder: T) => void
  private readonly holders = new Set<T>()
  private readonly networks = new CountedGroups<Network<T>>()

  /** `evict` closes a holder that has lost its slot. */
  constructor(capacity: number, evict: (holder: T) => void) {
    this.capacity = capacity
    this.evict = evict
  }

  get size(): number {
    return this.holders.size
  }

  [Symbol.iterator](): Iterator<T> {
    return this.holders.values()
  }

  /**
   * Gives `holder` a slot, evicting another holder if necessary. Returns false if all slots are in use and
   * its address already has its share.
   */
  tryAcquire(holder: T): boolean {
    const { client } = holder
    if (this.size >= this.capacity) {
      const victim = this.findVictim(client)
      if (victim === undefined) return false
      this.release(victim)
      this.evict(victim)
    }
    this.holders.add(holder)
    this.networks
      .increment(networkKeyOf(client), () => ({ count: 0, addresses: new CountedGroups() }))
      .addresses.increment(addressKeyOf(client), () => ({ count: 0, holders: [] }))
      .holders.push(holder)
    return true
  }

  /** Frees the slot of `holder`, if it has one. */
  release(holder: T): void {
    if (!this.holders.delete(holder)) return
    const { client } = holder
    const { holders } = this.networks
      .decrement(networkKeyOf(client))
      .addresses.decrement(addressKeyOf(client))
    holders.splice(holders.lastIndexOf(holder), 1)
  }

  /** Returns the newest holder of the largest address in the largest network, or else in the client's own. */
  private findVictim(client: ClientAddress): T | undefined {
    const networkKey = networkKeyOf(client)
    const address =
      this.networks.largestAbove(networkKey)?.addresses.largest() ??
      this.networks.get(networkKey)?.addresses.largestAbove(addressKeyOf(client))
    return address?.holders.at(-1)
  }
}

/** Groups with a count of at least 1. Every operation takes constant time. */
class CountedGroups<Group extends { count: number }> {
  private readonly groupsByKey = new Map<AddressKey, Group>()
  private readonly groupsByCount = new Map<number, Set<Group>>()
  private largestCount = 0

  get(key: AddressKey): Group | undefined {
    return this.groupsByKey.get(key)
  }

  largest(): Group | undefined {
    return this.groupsByCount.get(this.largestCount)?.values().next().value
  }

  /** Returns the largest group if it exceeds that of `key` by two. With one, they would only swap places. */
  largestAbove(key: AddressKey): Group | undefined {
    return this.largestCount >= (this.get(key)?.count ?? 0) + 2 ? this.largest() : undefined
  }

  increment(key: AddressKey, create: () => Group): Group {
    const group = this.groupsByKey.getOrInsertComputed(key, create)
    this.setCount(group, group.count + 1)
    return group
  }

  decrement(key: AddressKey): Group {
    const group = this.get(key)!
    this.setCount(group, group.count - 1)
    if (group.count === 0) this.groupsByKey.delete(key)
    return group
  }

  /** `count` must differ from the group's count by 1. */
  private setCount(group: Group, count: number): void {
    const { groupsByCount } = this
    const previous = groupsByCount.get(group.count)
    previous?.delete(group)
    if (previous?.size === 0) groupsByCount.delete(group.count)
    group.count = count
    if (count > 0) groupsByCount.getOrInsertComputed(count, () => new Set()).add(group)
    if (count > this.largestCount || !groupsByCount.has(this.largestCount)) this.largestCount = count
  }
}
