// Tracks advertised addresses that differ from the directory. A replica that restarts at a new address
// advertises it when it connects, its peers pass it on, and the leader updates the directory (see
// tracker/consensus/membership/plan.ts). Until then both addresses are dialed. Each address belongs to one
// incarnation (one start of a replica) and is trusted once the leader confirms that incarnation (see
// tracker/consensus/directory/incarnations.ts), because it might come from a copy of the member's data
// directory.

import { count, type Message, text } from '@skep/wire/json.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import * as v from 'valibot'
import { incarnationNonce, memberId } from '../transport/frames/frame-body.ts'
import { type Directory, MAX_MEMBERS, parseMemberAddress } from './directory.ts'

const MAX_ADDRESS_LENGTH = 260

export const advertisedAddressSchema = v.object({
  id: memberId,
  /** The `host:port` at which the member says that it can be reached. */
  address: v.pipe(text, v.maxLength(MAX_ADDRESS_LENGTH)),
  /** The member's start count (incarnation) when it advertised the address. */
  incarnation: count,
  /** A random value that identifies this start of the member. */
  nonce: v.exactOptional(incarnationNonce),
})

export type AdvertisedAddress = Message<typeof advertisedAddressSchema> & {
  /**
   * True if the advertising process connected to this member directly, instead of being reported by another.
   */
  readonly seen?: boolean
}

/**
 * State of an incarnation (one start of a replica). It is `unconfirmed` until a leader has accepted it as
 * `current`, and `superseded` once a newer one exists.
 */
export type IncarnationState = 'current' | 'unconfirmed' | 'superseded'

/** Maximum number of addresses kept per member, one for each incarnation (start of its process). */
const MAX_ADDRESSES_PER_MEMBER = 3

export class AdvertisedAddresses {
  private readonly incarnationStateOf: (advertised: AdvertisedAddress) => IncarnationState
  private readonly addressesByMember = new Map<number, AdvertisedAddress[]>()

  constructor(stateOf: (advertised: AdvertisedAddress) => IncarnationState) {
    this.incarnationStateOf = stateOf
  }

  /** Records the address that a member's process advertised. A later address from that process is ignored. */
  recordAddress(directory: Directory, advertised: AdvertisedAddress): void {
    const member = directory.members.find((m) => m.id === advertised.id)
    if (member === undefined || parseMemberAddress(advertised.address) === null) return
    const before = this.addressesByMember.get(advertised.id) ?? []
    const same = before.find((w) => w.nonce === advertised.nonce)
    const keepsExisting = same !== undefined && same.incarnation >= advertised.incarnation
    if (keepsExisting && (same.seen === advertised.seen || same.address !== advertised.address)) return
    const record = keepsExisting ? { ...same, seen: true } : advertised
    const others = before.filter((w) => w !== same)
    this.addressesByMember.set(
      advertised.id,
      this.sortCurrentFirst([record, ...others]).slice(0, MAX_ADDRESSES_PER_MEMBER),
    )
    dropOldestBeyond(this.addressesByMember, MAX_MEMBERS)
  }

  /** Sorts addresses by the process that sent them: current, unconfirmed, superseded, each newest first. */
  private sortCurrentFirst(incarnations: readonly AdvertisedAddress[]): AdvertisedAddress[] {
    const rank = (w: AdvertisedAddress): number =>
      ['superseded', 'unconfirmed', 'current'].indexOf(this.incarnationStateOf(w))
    return incarnations.toSorted((a, b) => rank(b) - rank(a) || b.incarnation - a.incarnation)
  }

  /**
   * Returns the changed member addresses that may be reported to other members. A restarted member's address
   * needs the leader's confirmation, unless there is no leader (`leader` is 0) or it is the leader's own.
   */
  changedAddressesToReport(directory: Directory, leader: number): AdvertisedAddress[] {
    return this.addressesNotInDirectory(directory, leader, false)
  }

  /**
   * Returns the changed member addresses to dial. They include those of restarted members that have connected
   * directly but that the leader has not confirmed yet.
   */
  addressesToDial(directory: Directory, leader: number): AdvertisedAddress[] {
    return this.addressesNotInDirectory(directory, leader, true)
  }

  /** Returns each member's new addresses: from its confirmed process, then from a usable unconfirmed one. */
  private addressesNotInDirectory(directory: Directory, leader: number, seen: boolean): AdvertisedAddress[] {
    return directory.members.flatMap(({ id, address }) => {
      const incarnations = this.sortCurrentFirst(this.addressesByMember.get(id) ?? [])
      const current = incarnations.find((w) => this.incarnationStateOf(w) === 'current')
      const allowUnconfirmed = leader === 0 || leader === id
      const open = incarnations.find(
        (w) =>
          this.incarnationStateOf(w) === 'unconfirmed' && (allowUnconfirmed || (seen && w.seen === true)),
      )
      return [current, open].filter((w) => w !== undefined && w.address !== address) as AdvertisedAddress[]
    })
  }
}
