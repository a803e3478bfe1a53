// Encodes CIDR networks (RFC 4632, RFC 4291) in 20 bytes: a 32-bit prefix length, then the 16-byte address.
// IPv4 networks are mapped into ::ffff:0:0/96, so their prefix lengths are 97 to 128. Host bits are zeroed,
// which makes the encoding canonical.

import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from './ip.ts'

export const NETWORK_BYTES = 20
/** Prefix length of the IPv4-mapped range. */
const IPV4_MAPPED_PREFIX_BITS = 96

/**
 * Parses `192.0.2.0/24`, `2001:db8::/32` or a bare address. Returns null if the text is invalid. A network of
 * all addresses (/0) is invalid unless `mayBeAll` is true.
 */
export function parseNetwork(text: string, { mayBeAll = false } = {}): Uint8Array | null {
  const [address = '', bits, ...more] = text.split('/')
  const ipv4 = parseIPv4(address)
  const raw = ipv4 ?? parseIPv6(address)
  if (raw === null || more.length > 0 || (bits !== undefined && !/^\d{1,3}$/.test(bits))) return null
  const before = ipv4 === null ? 0 : IPV4_MAPPED_PREFIX_BITS
  const prefix = before + (bits === undefined ? raw.length * 8 : Number(bits))
  if (prefix > 128) return null
  const out = new Uint8Array(NETWORK_BYTES)
  out[3] = prefix
  if (ipv4 !== null) out.fill(0xff, 14, 16)
  out.set(raw, NETWORK_BYTES - raw.length)
  for (let i = 0; i < 16; i++) {
    const prefixBits = Math.min(8, Math.max(0, prefix - i * 8))
    out[4 + i]! &= 0xff00 >> prefixBits
  }
  const isAll = prefix === (isIPv4Mapped(out) ? IPV4_MAPPED_PREFIX_BITS : 0)
  return isAll && !mayBeAll ? null : out
}

/** Parses networks, including /0. Throws a RangeError that names the first invalid one. */
export function parseNetworks(texts: readonly string[]): Uint8Array[] {
  return texts.map((text) => {
    const network = parseNetwork(text, { mayBeAll: true })
    if (network !== null) return network
    throw new RangeError(
      `"${text}" is not a valid network: expected a form such as 10.0.0.0/8 or 2001:db8::/32`,
    )
  })
}

/** Returns a view of each network in a concatenation of encoded networks. */
export function splitNetworks(bytes: Uint8Array): Uint8Array[] {
  return Array.from({ length: bytes.length / 20 }, (_, i) => bytes.subarray(i * 20, i * 20 + 20))
}

/**
 * Compares two 20-byte network entries bytewise, starting at byte `first` and wrapping around. Starting at 4
 * sorts by address and then by prefix length.
 */
export function compareNetworks(a: Uint8Array, b: Uint8Array, first: number): number {
  for (let i = first; i < first + 20; i++) {
    const less = a[i % 20]! - b[i % 20]!
    if (less !== 0) return less
  }
  return 0
}

/** True for an IPv4-mapped address. */
function isIPv4Mapped(bytes: Uint8Array): boolean {
  return bytes.subarray(4, 16).every((byte, i) => byte === (i < 10 ? 0 : 0xff))
}

export function formatNetwork(bytes: Uint8Array): string {
  const prefix = bytes[3]!
  return prefix > IPV4_MAPPED_PREFIX_BITS && isIPv4Mapped(bytes)
    ? `${formatIPv4(bytes, 16)}/${prefix - IPV4_MAPPED_PREFIX_BITS}`
    : `${formatIPv6(bytes, 4)}/${prefix}`
}
