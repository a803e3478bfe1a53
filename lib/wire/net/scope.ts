// Classifies IP addresses by scope: global, private, link-local, loopback or multicast.

import { parseIpAddress } from './ip.ts'

/** `never` covers reserved, documentation and invalid addresses, which must not be dialed. */
export type Scope = 'global' | 'private' | 'link-local' | 'loopback' | 'multicast' | 'never'

type ScopeRange = readonly [prefix: string, bits: number, scope: Scope]

/**
 * The first match wins, and any other address is global (RFC 6890 and the IANA special-purpose registries).
 */
const IPV4_RANGES: readonly ScopeRange[] = [
  ['0.0.0.0', 8, 'never'],
  ['10.0.0.0', 8, 'private'],
  ['100.64.0.0', 10, 'private'],
  ['127.0.0.0', 8, 'loopback'],
  ['169.254.0.0', 16, 'link-local'],
  ['172.16.0.0', 12, 'private'],
  ['192.0.0.0', 24, 'never'],
  ['192.0.2.0', 24, 'never'],
  ['192.168.0.0', 16, 'private'],
  ['198.18.0.0', 15, 'private'],
  ['198.51.100.0', 24, 'never'],
  ['203.0.113.0', 24, 'never'],
  ['224.0.0.0', 4, 'multicast'],
  ['240.0.0.0', 4, 'never'],
]

/** The first match wins. Any other address is unallocated and has the scope `never`. */
const IPV6_RANGES: readonly ScopeRange[] = [
  ['::1', 128, 'loopback'],
  ['64:ff9b:1::', 48, 'private'],
  ['2001::', 23, 'never'],
  ['2001:db8::', 32, 'never'],
  ['3fff::', 20, 'never'],
  ['2000::', 3, 'global'],
  ['fc00::', 7, 'private'],
  ['fe80::', 10, 'link-local'],
  ['fec0::', 10, 'private'],
  ['ff00::', 8, 'multicast'],
]

/** IPv6 ranges that embed an IPv4 address at the given byte offset: IPv4-mapped, NAT64 and 6to4. */
const EMBEDDED_IPV4_RANGES: readonly (readonly [prefix: string, bits: number, at: number])[] = [
  ['::ffff:0:0', 96, 12],
  ['64:ff9b::', 96, 12],
  ['2002::', 16, 2],
]

function parseRangeTable<T extends readonly [string, number, unknown]>(
  rows: readonly T[],
): readonly (readonly [Uint8Array, number, T[2]])[] {
  return rows.map(([prefix, bits, scope]) => [parseIpAddress(prefix)!, bits, scope] as const)
}

const IPV4_TABLE = parseRangeTable(IPV4_RANGES)
const IPV6_TABLE = parseRangeTable(IPV6_RANGES)
const EMBEDDED_IPV4_TABLE = parseRangeTable(EMBEDDED_IPV4_RANGES)

export function matchesPrefix(address: Uint8Array, prefix: Uint8Array, bits: number): boolean {
  if (address.length !== prefix.length) return false
  for (let i = 0, bitsLeft = bits; bitsLeft > 0; i++, bitsLeft -= 8)
    if ((address[i]! ^ prefix[i]!) >> (bitsLeft >= 8 ? 0 : 8 - bitsLeft) !== 0) return false
  return true
}

/** Returns the scope of an address without brackets or zone ID, or `never` if it is invalid. */
export function scopeOf(address: string): Scope {
  const bytes = parseIpAddress(address)
  return bytes === null ? 'never' : scopeOfBytes(bytes)
}

export function scopeOfBytes(bytes: Uint8Array): Scope {
  if (bytes.length === 4)
    return IPV4_TABLE.find(([p, bits]) => matchesPrefix(bytes, p, bits))?.[2] ?? 'global'
  const carrier = EMBEDDED_IPV4_TABLE.find(([p, bits]) => matchesPrefix(bytes, p, bits))
  if (carrier !== undefined) return scopeOfBytes(bytes.subarray(carrier[2], carrier[2] + 4))
  return IPV6_TABLE.find(([p, bits]) => matchesPrefix(bytes, p, bits))?.[2] ?? 'never'
}
