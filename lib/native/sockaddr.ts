// The layout of struct sockaddr_in and sockaddr_in6 on Linux, in 32-bit words. The port and the address are
// in network order.
//   IPv4  0 family (low half) and port (high half)   1 address
//   IPv6  0 family and port   1 flow label   2-5 address   6 scope

export const AF_INET = 2
export const AF_INET6 = 10
/** The distance between the entries of an array of addresses. */
export const SOCKADDR_WORDS = 8
/** Size of struct sockaddr_in6. Linux also accepts it as the size of an IPv4 address. */
export const SOCKADDR_BYTES = 28
/** The word offsets of the fields after the family and the port. */
export const SOCKADDR = { ipv4Address: 1, ipv6Address: 2, scope: 6 } as const

/** Writes an `ip` of 4 or 16 bytes and a port at `words[at]`. `scope` is the interface index for IPv6. */
export function writeSockaddr(words: Int32Array, at: number, ip: Uint8Array, port: number, scope = 0): void {
  words.fill(0, at, at + SOCKADDR_WORDS)
  words[at] = ip.length === 4 ? AF_INET : AF_INET6
  writePort(words, at, port)
  ipOf(words, at).set(ip)
  if (ip.length === 16) words[at + SOCKADDR.scope] = scope
}

export function writePort(words: Int32Array, at: number, port: number): void {
  words[at] = (words[at]! & 0xffff) | ((port >>> 8) << 16) | (port << 24)
}

export function portOf(words: Int32Array, at: number): number {
  return ((words[at]! >>> 8) & 0xff00) | (words[at]! >>> 24)
}

/** Returns a view of the 4 or 16 bytes of the IP address. */
export function ipOf(words: Int32Array, at: number): Uint8Array {
  const isIPv4 = (words[at]! & 0xffff) === AF_INET
  const address = at + (isIPv4 ? SOCKADDR.ipv4Address : SOCKADDR.ipv6Address)
  return new Uint8Array(words.buffer, words.byteOffset + address * 4, isIPv4 ? 4 : 16)
}

/** True for an IPv6 address with a zone ID. */
export function hasScope(words: Int32Array, at: number): boolean {
  return (words[at]! & 0xffff) === AF_INET6 && words[at + SOCKADDR.scope] !== 0
}
