// What the table knows about a browser's first connection. A browser sends no `key`, so this takes that word
// of its peer details. It is 0 if the table stores no details.

import { bits, flag } from '../records/fields.ts'
import { defineRecord, wordsOf } from '../records/record.ts'
import { PEER_DETAILS } from '../records/torrent.ts'
import type { Hashing } from '../table/hashing.ts'

/** The fields fill one word. */
const BROWSER_DETAIL = defineRecord({
  /** The position + 1 of the owner bit of the replica that holds the connection (socket-owners.ts). */
  firstOwner: bits(5),
  /** The browser has missed an announce, and has answered no offer since. */
  isLate: flag,
  /** A keyed hash of the IPv4 address or IPv6 /64. */
  addressHash: bits(9),
  /** A keyed hash of the IPv4 /24 or IPv6 /48, which is never 0. */
  networkHash: bits(17),
})
export const BROWSER_DETAIL_OFFSET = PEER_DETAILS.offsets.key

// The choice of recipients reads each peer of a swarm, so it uses masks instead of views.
const { isLate: LATE_FLAG, addressHash: ADDRESS_BIT, networkHash: NETWORK_BIT } = BROWSER_DETAIL.masks
const FIRST_OWNER_MASK = LATE_FLAG - 1

const scratch = BROWSER_DETAIL.create()
const scratchWords = wordsOf(scratch)
const network = new Int32Array(2)

/** A client address as words in network order. IPv4 uses one word. */
export type ClientIpAddress = { readonly v6: boolean; readonly words: Int32Array }

/** Returns the detail of a connection, without its owner. */
export function encodeBrowserDetail(
  hashing: Hashing,
  { v6, words }: ClientIpAddress,
  isLate: boolean,
): number {
  network[0] = v6 ? words[0]! : words[0]! & 0xffffff
  network[1] = v6 ? words[1]! & 0xffff : -1
  scratch.isLate = isLate
  scratch.addressHash = hashing.hashWords(words, 0, v6 ? 2 : 1)
  scratch.networkHash = hashing.hashWords(network, 0, 2)
  scratch.networkHash ||= 1
  return scratchWords[0]!
}

export function withFirstOwner(detail: number, ownerBit: number): number {
  return (detail & ~FIRST_OWNER_MASK) | (32 - Math.clz32(ownerBit))
}

/** Returns the owner bit of the first connection's replica, or 0 if it is unknown. */
export function firstOwnerBitIn(detail: number): number {
  return (1 << (detail & FIRST_OWNER_MASK)) >>> 1
}

export function isLateBrowser(detail: number): boolean {
  return (detail & LATE_FLAG) !== 0
}

export function networkHashOf(detail: number): number {
  return detail >>> (31 - Math.clz32(NETWORK_BIT))
}

export function isSameNetwork(a: number, b: number): boolean {
  return ((a ^ b) & -NETWORK_BIT) === 0
}

export function isSameAddress(a: number, b: number): boolean {
  return ((a ^ b) & -ADDRESS_BIT) === 0
}
