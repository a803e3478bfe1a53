// DHT node IDs: XOR distance (BEP 5) and the restriction of IDs by IP address (BEP 42), which prevents a node
// from choosing an ID next to an infohash. Local addresses are exempt from BEP 42.

import { addressBytes, NODE_ID_BYTES } from '@skep/wire/bittorrent/dht.ts'

export const ID_BITS = 160
const BEP42_ADDRESS_MASKS = {
  4: [0x03, 0x0f, 0x3f, 0xff],
  16: [0x01, 0x03, 0x07, 0x0f, 0x1f, 0x3f, 0x7f, 0xff],
} as const

/** Returns the length of the common prefix of `a` and `b`, from 0 to 160 bits. */
export function commonPrefixBits(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < NODE_ID_BYTES; i++) {
    const different = a[i]! ^ b[i]!
    if (different !== 0) return i * 8 + Math.clz32(different) - 24
  }
  return ID_BITS
}

/** Compares XOR distances to `target`. The result is negative if `a` is closer than `b`. */
export function compareDistance(target: Uint8Array, a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < NODE_ID_BYTES; i++) {
    const difference = (a[i]! ^ target[i]!) - (b[i]! ^ target[i]!)
    if (difference !== 0) return difference
  }
  return 0
}

/** Returns the 21-bit prefix that BEP 42 requires of a node ID, given its IP address and last byte. */
function requiredBep42Prefix(address: Uint8Array, lastIdByte: number): number {
  const masks = BEP42_ADDRESS_MASKS[address.length as 4 | 16]
  let crc = 0xffffffff
  for (let i = 0; i < masks.length; i++) {
    crc ^= (address[i]! & masks[i]!) | (i === 0 ? (lastIdByte & 7) << 5 : 0)
    // Bitwise CRC-32C. The input has at most eight bytes, so no table is needed.
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0)
  }
  return (crc ^ 0xffffffff) >>> 11
}

function bep42PrefixOfId(id: Uint8Array): number {
  return ((id[0]! << 16) | (id[1]! << 8) | id[2]!) >>> 3
}

/** True if `id` is valid for `address` under BEP 42. */
export function isValidNodeId(address: string, id: Uint8Array): boolean {
  if (isLocalAddress(address)) return true
  return bep42PrefixOfId(id) === requiredBep42Prefix(addressBytes(address), id[NODE_ID_BYTES - 1]!)
}

/** Derives a valid BEP 42 ID for `address` from 20 random bytes. */
export function deriveBep42NodeId(address: string, random: Uint8Array): Uint8Array {
  const id = new Uint8Array(random)
  if (isLocalAddress(address)) return id
  const bits = requiredBep42Prefix(addressBytes(address), id[NODE_ID_BYTES - 1]!)
  id[0] = bits >>> 13
  id[1] = bits >>> 5
  id[2] = ((bits << 3) & 0xf8) | (id[2]! & 7)
  return id
}

/** True for loopback, private, link-local and unique local addresses. */
export function isLocalAddress(address: string): boolean {
  if (address.includes(':')) return /^(::1$|f[cd]|fe[89ab])/.test(address)
  return /^(10|127|172\.(1[6-9]|2\d|3[01])|192\.168|169\.254)\./.test(address)
}

/** False for multicast, unspecified and reserved addresses. */
export function isUnicast(address: string): boolean {
  if (address.includes(':')) return !/^(ff|::$|::ffff:)/.test(address)
  const first = Number(address.slice(0, address.indexOf('.')))
  return first !== 0 && first < 224
}

/**
 * True if the address `to` may be accepted from, or sent to, the DHT node at `from`. It must be unicast, and
 * a local address is shared only with local nodes.
 */
export function mayShareAddressWith(from: string, to: string): boolean {
  return isUnicast(to) && (!isLocalAddress(to) || isLocalAddress(from))
}

/** Returns a key for the host at an address. A public IPv6 host can use any address of its /64. */
export function hostKeyOf(address: string): string {
  return address.includes(':') && !isLocalAddress(address) ? subnetOf(address) : address
}

/**
 * Returns a key for the address's /24 (IPv4) or /64 (IPv6). Limits apply per subnet because one attacker can
 * hold many addresses.
 */
export function subnetOf(address: string): string {
  const bytes = addressBytes(address)
  return bytes.subarray(0, bytes.length === 4 ? 3 : 8).join('.')
}
