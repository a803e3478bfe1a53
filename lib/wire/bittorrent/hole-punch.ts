// Messages of the holepunch extension (BEP 55), in network byte order:
//
//   msg_type (1), addr_type (1: 0 for IPv4, 1 for IPv6), addr (4 or 16), port (2), err_code (4)

import { decodePeers, encodePeers, type Peer } from './compact.ts'

const KINDS = ['rendezvous', 'connect', 'error'] as const
export const HOLE_PUNCH_ERROR = { noSuchPeer: 1, notConnected: 2, noSupport: 3, noSelf: 4 } as const

export type HolePunchMessage = Peer & {
  readonly kind: (typeof KINDS)[number]
  /** A `HOLE_PUNCH_ERROR` if `kind` is `error`, and otherwise 0. */
  readonly errorCode: number
}

/** Encodes a message. `messageId` is the receiver's message ID for `ut_holepunch`. */
export function encodeHolePunch(messageId: number, message: HolePunchMessage): Uint8Array {
  const isIPv6 = message.address.includes(':')
  const endpoint = encodePeers([message], isIPv6 ? 6 : 4)
  return Uint8Array.of(
    messageId,
    KINDS.indexOf(message.kind),
    Number(isIPv6),
    ...endpoint,
    0,
    0,
    0,
    message.errorCode,
  )
}

/**
 * Decodes the bytes after the extended message ID, or returns null if they are malformed. `err_code` may be
 * absent, because libtorrent sends it only in errors.
 */
export function decodeHolePunch(body: Uint8Array): HolePunchMessage | null {
  const kind = KINDS[body[0]!]
  const end = body[1] === 0 ? 8 : 20
  if (kind === undefined || body.length < end || body[1]! > 1) return null
  const [endpoint] = decodePeers(body.subarray(2, end), body[1] === 0 ? 4 : 6)!
  return { kind, ...endpoint!, errorCode: body[end + 3] ?? 0 }
}
