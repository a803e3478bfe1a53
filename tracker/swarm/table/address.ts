// Classifies peer addresses as public, private or bogon, which decides whether they are stored and returned
// to clients (RFC 6890, RFC 4291, RFC 4193). Addresses are network-order bytes read as native words. Like the
// rest of the table (layout.ts), this assumes a little-endian machine.

export const PUBLIC = 0
/**
 * Reachable only within a private network: RFC 1918, loopback, link-local, shared (RFC 6598) and unique local
 * addresses.
 */
export const PRIVATE = 1
/** Never valid for a peer: unspecified, multicast, broadcast, reserved and documentation addresses. */
export const BOGON = 2

/**
 * The class (PUBLIC, PRIVATE or BOGON) of an IPv4 address by its first octet. 3 means that it depends on the
 * later octets.
 */
const CLASS_BY_FIRST_OCTET = new Uint8Array(256)
CLASS_BY_FIRST_OCTET[0] = BOGON
CLASS_BY_FIRST_OCTET[10] = PRIVATE
CLASS_BY_FIRST_OCTET[127] = PRIVATE
CLASS_BY_FIRST_OCTET.fill(BOGON, 224, 256)
for (const octet of [100, 169, 172, 192, 198, 203]) CLASS_BY_FIRST_OCTET[octet] = 3

export function addressClass4(word: number): number {
  const first = CLASS_BY_FIRST_OCTET[word & 0xff]!
  if (first !== 3) return first
  const a = word & 0xff
  const b = (word >>> 8) & 0xff
  const c = (word >>> 16) & 0xff
  switch (a) {
    case 100:
      return (b & 0xc0) === 64 ? PRIVATE : PUBLIC
    case 169:
      return b === 254 ? PRIVATE : PUBLIC
    case 172:
      return (b & 0xf0) === 16 ? PRIVATE : PUBLIC
    case 192:
      return b === 168 ? PRIVATE : b === 0 && (c === 0 || c === 2) ? BOGON : PUBLIC
    case 198:
      return (b & 0xfe) === 18 || (b === 51 && c === 100) ? BOGON : PUBLIC
    default:
      return b === 0 && c === 113 ? BOGON : PUBLIC
  }
}

/** Classifies an IPv6 address. Front ends must convert IPv4-mapped addresses to IPv4 first. */
export function addressClass6(a0: number, a1: number, a2: number, a3: number): number {
  const b0 = a0 & 0xff
  const b1 = (a0 >>> 8) & 0xff
  if (b0 === 0xff) return BOGON
  if ((b0 & 0xfe) === 0xfc) return PRIVATE
  if (b0 === 0xfe && (b1 & 0xc0) === 0x80) return PRIVATE
  if (b0 === 0x20 && b1 === 0x01 && a0 >>> 16 === 0xb80d) return BOGON // 2001:db8::/32
  if ((a0 | a1 | a2) === 0) return (a3 | 0) === 0x01000000 ? PRIVATE : BOGON
  return PUBLIC
}

/** Formats an IPv4 address in dotted decimal. */
const formatIpv4 = (word: number): string => [0, 8, 16, 24].map((by) => (word >>> by) & 0xff).join('.')

/** Formats an IPv6 address with all eight groups, for error messages. */
const formatIpv6 = (words: readonly number[]): string =>
  words
    .flatMap((word) => [word & 0xffff, word >>> 16])
    .map((pair) => (((pair & 0xff) << 8) | (pair >>> 8)).toString(16))
    .join(':')

/** Returns the failure message for a rejected peer address. UDP and HTTP use the same text. */
export function addressRejectionMessage(kind: number, v6: boolean, words: readonly number[]): string {
  const address = v6 ? formatIpv6(words) : formatIpv4(words[0]!)
  return kind === BOGON
    ? `${address} is not a valid peer address`
    : `${address} is a private IP address, which this tracker does not accept`
}
