// A fixed number of slots, such as connections or streams, shared with max-min fairness. One client may use
// all slots while nobody else needs them. When all are in use, a client with fewer slots takes one from the
// client with the most.
//
// Finding the slot to evict takes time proportional to the number of slots, so the tracker's HTTP port, which
// has 10,000 connections, does not use this class.

/** The client that a slot is charged to. */
export type SlotOwner = {
  /** The name of the client's token, device or passkey. All anonymous clients have the identity ''. */
  readonly identity: string
  /** The client's IPv4 address or IPv6 /64. The slots of one identity are shared among its networks. */
  readonly network: string
  /** Administrators can always get a quarter of the slots. */
  readonly isAdmin: boolean
}

const ADMIN_RESERVE_FRACTION = 1 / 4

type Slot<T> = SlotOwner & { readonly holder: T }

/** `T` is the object that holds a slot, such as a socket. */
export class FairSlots<T> {
  private readonly capacity: number
  private readonly evict: (holder: T) => void
  private readonly isIdle: (holder: T) => boolean
  /** The slots in use, oldest first. */
  private readonly slotsByHolder = new Map<T, Slot<T>>()

  /** `evict` closes a holder that has lost its slot. Holders for which `isIdle` is true are evicted first. */
  constructor(capacity: number, evict: (holder: T) => void, isIdle: (holder: T) => boolean = () => false) {
    this.capacity = capacity
    this.evict = evict
    this.isIdle = isIdle
  }

  get size(): number {
    return this.slotsByHolder.size
  }

  holders(): Iterable<T> {
    return this.slotsByHolder.keys()
  }

  /**
   * Gives `holder` a slot, evicting another holder if necessary. Returns false if all slots are in use and
   * `owner` already has its share. If `holder` has a slot, that slot is charged to `owner` from now on.
   */
  tryAcquire(holder: T, owner: SlotOwner): boolean {
    if (!this.slotsByHolder.has(holder) && this.slotsByHolder.size >= this.capacity) {
      const victim = this.findVictim(owner)
      if (victim === undefined) return false
      this.slotsByHolder.delete(victim.holder)
      this.evict(victim.holder)
    }
    this.slotsByHolder.set(holder, { ...owner, holder })
    return true
  }

  /** Frees the slot of `holder`, if it has one. */
  release(holder: T): void {
    this.slotsByHolder.delete(holder)
  }

  private findVictim({ identity, network, isAdmin }: SlotOwner): Slot<T> | undefined {
    const all = [...this.slotsByHolder.values()]
    const own = all.filter((slot) => slot.identity === identity)
    const ownIdle = own.find(({ holder }) => this.isIdle(holder))
    if (ownIdle !== undefined) return ownIdle
    const unprivileged = all.filter((slot) => !slot.isAdmin)
    const unusedReserve =
      Math.ceil(this.capacity * ADMIN_RESERVE_FRACTION) - (all.length - unprivileged.length)
    if (isAdmin && unusedReserve > 0) return this.pickFrom(largestGroup(unprivileged, 'identity'))
    const evictable = isAdmin || unusedReserve < 0 ? all : unprivileged
    // Evict only from a client with at least two more slots. With one more, the two would only swap places.
    const largestIdentity = largestGroup(evictable, 'identity')
    if (largestIdentity.length > own.length + 1) return this.pickFrom(largestIdentity)
    const ownNetworkCount = own.filter((slot) => slot.network === network).length
    if (largestGroup(own, 'network').length > ownNetworkCount + 1) return this.pickFrom(own)
    return own.length === 0 ? evictable.find(({ holder }) => this.isIdle(holder)) : undefined
  }

  /** Picks among the slots of one identity: an idle one, or else the newest one of its busiest network. */
  private pickFrom(slots: readonly Slot<T>[]): Slot<T> | undefined {
    return slots.find(({ holder }) => this.isIdle(holder)) ?? largestGroup(slots, 'network').at(-1)
  }
}

function largestGroup<T>(slots: readonly Slot<T>[], key: 'identity' | 'network'): Slot<T>[] {
  let largest: Slot<T>[] = []
  for (const group of Map.groupBy(slots, (slot) => slot[key]).values())
    if (group.length > largest.length) largest = group
  return largest
}
