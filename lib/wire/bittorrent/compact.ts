// The compact peer format, in network byte order: 6 bytes for IPv4 (BEP 23) and 18 bytes for IPv6 (BEP 7, BEP
// 15). Host names and zone IDs are not supported.

import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from '../net/ip.ts'

/** Size of a compact IPv4 peer: 4 bytes of address and 2 of port. */
export const PEER4_BYTES = 6
/** Size of a compact IPv6 peer: 16 bytes of address and 2 of port. */
export const PEER6_BYTES = 18

export type Peer = { readonly address: string; readonly port: number }

/**
 * Encodes peers of one address family. Throws a RangeError for any other address or a port outside 0..65535.
 */
export function encodePeers(peers: readonly Peer[], family: 4 | 6): Uint8Array {
  const size = family === 4 ? PEER4_BYTES : PEER6_BYTES
  const bytes = new Uint8Array(peers.length * size)
  peers.forEach(({ address, port }, i) => {
    const raw = family === 4 ? parseIPv4(address) : parseIPv6(address)
    if (raw === null) throw new RangeError(`${address}: not an IPv${family} address`)
    if (!Number.isInteger(port) || port < 0 || port > 65535) throw new RangeError(`${port}: not a port`)
    const at = i * size
    bytes.set(raw, at)
    bytes[at + size - 2] = port >>> 8
    bytes[at + size - 1] = port & 0xff
  })
  return bytes
}

/** Returns `bytes` without a truncated peer at the end. */
export function trimPartialPeer(bytes: Uint8Array, family: 4 | 6): Uint8Array {
  return bytes.subarray(0, bytes.length - (bytes.length % (family === 4 ? PEER4_BYTES : PEER6_BYTES)))
}

/** Decodes a peer list. Returns null if its length is not a multiple of the peer size. */
export function decodePeers(bytes: Uint8Array, family: 4 | 6): Peer[] | null {
  const size = family === 4 ? PEER4_BYTES : PEER6_BYTES
  if (bytes.length % size !== 0) return null
  const peers: Peer[] = []
  for (let at = 0; at < bytes.length; at += size) {
    peers.push({
      address: family === 4 ? formatIPv4(bytes, at) : formatIPv6(bytes, at),
      port: (bytes[at + size - 2]! << 8) | bytes[at + size - 1]!,
    })
  }
  return peers
}
