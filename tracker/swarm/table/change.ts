// The change record: one peer update as a fixed sequence of 32-bit words. Front ends build it, a ring carries
// it to the replica thread, and the log stores it in compact form. Addresses, ports, hashes and IDs stay in
// network byte order. tracker/swarm/queries/announce.ts classifies a record before it is logged, and
// tracker/swarm/machine/apply.ts applies it afterwards.
//
// Front ends write all fields of a CHANGE. The log leaves out the unused words of an IPv4 address. It ends
// the record before the peer details or before the passkey, unless their flags are set. A passkey implies the
// details: a record with HAS_PASSKEY_FLAG is logged with them, even without HAS_PEER_DETAILS_FLAG.
//
// STARTED_EVENT_FLAG is logged only together with HAS_PASSKEY_FLAG. A record with WEBSOCKET_PEER_FLAG also
// has IPV6_FLAG. Its address and port are then the last 18 bytes of the peer_id, and its tag is the first
// two.

import { int32, words } from '../records/fields.ts'
import { copyWords, defineRecord } from '../records/record.ts'
import { INFO_HASH_WORDS, PEER_DETAILS } from '../records/torrent.ts'

/** The part of a change record that follows the address. It starts with the info_hash. */
export const CHANGE_BODY = defineRecord({
  infoHash: words(INFO_HASH_WORDS),
  /** See `hashPeerIdentity`. */
  identityTag: int32,
  ...PEER_DETAILS.fields,
  /** The number of the passkey or client key. */
  passkey: int32,
})

/** A change record in the ring (threads/ring.ts). */
export const CHANGE = defineRecord({
  /** The kind, the flags below, and the port in the high half. */
  word0: int32,
  address: words(4),
  ...CHANGE_BODY.fields,
})

// Every announce reads and writes these fields, so they have constants.
export const {
  address: CHANGE_ADDRESS_OFFSET,
  infoHash: CHANGE_INFO_HASH_OFFSET,
  identityTag: CHANGE_IDENTITY_TAG_OFFSET,
  peerId: CHANGE_PEER_DETAILS_OFFSET,
  passkey: CHANGE_PASSKEY_OFFSET,
} = CHANGE.offsets
const { address: ADDRESS, infoHash: INFO_HASH } = CHANGE.offsets
const { peerId: DETAILS_IN_BODY, passkey: PASSKEY_IN_BODY } = CHANGE_BODY.offsets
const FULL_BODY_WORDS = CHANGE_BODY.wordCount

/**
 * Change record kind that stores or updates a peer. It is used when a peer joins, completes, changes its
 * address or identity, or is close to expiry.
 */
export const KIND_PUT_PEER = 1
/** Change record kind that removes a peer that announced `event=stopped`. */
export const KIND_REMOVE_PEER = 2
/**
 * Change record kind that removes all WebSocket peers of the member that proposed the batch. Only word 0 of
 * the record is used.
 */
export const KIND_REMOVE_MEMBER_WEB_PEERS = 3

export const CHANGE_KIND_MASK = 7
/** Flag in word 0 of a change record: the peer is a seeder. The constants below are also flags of word 0. */
export const SEEDER_FLAG = 8
/** Change record flag: the announce has `event=completed` (BEP 3). */
export const COMPLETED_EVENT_FLAG = 16
export const IPV6_FLAG = 32
/** Flag: the change record includes the peer_id, key and transfer totals. */
export const HAS_PEER_DETAILS_FLAG = 64
/**
 * The announce has event `started`. Used by front ends (`hasAnnounceEvent`) and by passkey accounting
 * (tracker/swarm/accounting/announce.ts).
 */
export const STARTED_EVENT_FLAG = 128
/**
 * Change record flag: the peer is a WebSocket client. It has no address and is connected to the cluster
 * member that proposed the change.
 */
export const WEBSOCKET_PEER_FLAG = 256
/**
 * Change record flag: the announce has a passkey, to which its traffic is accounted. Such a record also has
 * the peer details.
 */
export const HAS_PASSKEY_FLAG = 512

export function addressWordCount(v6: boolean): number {
  return v6 ? 4 : 1
}

/** Returns the offset of the body of the logged change record at words[at]. */
export function loggedBodyOffset(words: Int32Array, at: number): number {
  return at + loggedHeadWordCount(words[at]!)
}

/** Returns the offset of the peer details of the logged change record at words[at], or -1 if it has none. */
export function loggedDetailsOffset(words: Int32Array, at: number): number {
  return (words[at]! & HAS_PEER_DETAILS_FLAG) === 0 ? -1 : loggedBodyOffset(words, at) + DETAILS_IN_BODY
}

/** Returns the port of a change record as a number. */
export function portOf(word0: number): number {
  return (word0 >>> 24) | ((word0 >>> 8) & 0xff00)
}

/** Returns the port of a change record in network byte order. */
export function networkPortOf(word0: number): number {
  return word0 >>> 16
}

/** Returns word 0 of a change record, without a kind. The port is in network byte order. */
export function word0For(networkPort: number, v6: boolean, seeder: boolean): number {
  return (networkPort << 16) | (v6 ? IPV6_FLAG : 0) | (seeder ? SEEDER_FLAG : 0)
}

/** Reads a 64-bit number in network order. Values above 2^53 lose precision. */
export function readUint64(words: Int32Array, at: number): number {
  return toHostByteOrder(words[at]!) * 2 ** 32 + toHostByteOrder(words[at + 1]!)
}

export function toHostByteOrder(word: number): number {
  return ((word << 24) | ((word & 0xff00) << 8) | ((word >>> 8) & 0xff00) | (word >>> 24)) >>> 0
}

export function hasIpv6(word0: number): boolean {
  return (word0 & IPV6_FLAG) !== 0
}

export function isSeeder(word0: number): boolean {
  return (word0 & SEEDER_FLAG) !== 0
}

export function isLeave(word0: number): boolean {
  return (word0 & CHANGE_KIND_MASK) === KIND_REMOVE_PEER
}

export function isWebPeer(word0: number): boolean {
  return (word0 & WEBSOCKET_PEER_FLAG) !== 0
}

/**
 * True if the announce has the event `started`, `completed` or `stopped`. Such an announce is always
 * committed through Raft, because this replica's table may be behind the replica that served the client's
 * previous announce.
 */
export function hasAnnounceEvent(word0: number): boolean {
  return (word0 & (COMPLETED_EVENT_FLAG | STARTED_EVENT_FLAG)) !== 0 || isLeave(word0)
}

/** True if the announce has port 0, so that nobody can connect to its client and no peer is stored. */
export function hasPortZero(word0: number): boolean {
  return networkPortOf(word0) === 0 && !isWebPeer(word0)
}

/** Returns the first three bytes of a peer_id, which name its client (BEP 20), from its first word. */
export function clientCodeOf(peerIdWord: number): number {
  return peerIdWord & 0xffffff
}

/** Returns the values of `clientCodeOf` for peer_id prefixes such as `-TR`. */
export function clientCodes(...prefixes: string[]): number[] {
  return prefixes.map((text) => text.charCodeAt(0) | (text.charCodeAt(1) << 8) | (text.charCodeAt(2) << 16))
}

/** Returns the size of a change record in the Raft log, in 32-bit words. */
export function loggedRecordWordCount(word0: number): number {
  return loggedHeadWordCount(word0) + loggedBodyWordCount(word0)
}

function loggedHeadWordCount(word0: number): number {
  return (word0 & IPV6_FLAG) === 0 ? ADDRESS + 1 : INFO_HASH
}

function loggedBodyWordCount(word0: number): number {
  const withoutPasskey = (word0 & HAS_PEER_DETAILS_FLAG) === 0 ? DETAILS_IN_BODY : PASSKEY_IN_BODY
  return (word0 & HAS_PASSKEY_FLAG) === 0 ? withoutPasskey : FULL_BODY_WORDS
}

/**
 * Copies a change record from its ring buffer format into the compact Raft log format. Returns the number of
 * words written.
 */
export function copyRecordToLogFormat(from: Int32Array, at: number, to: Int32Array, out: number): number {
  const word0 = from[at]!
  to[out] = (word0 & HAS_PASSKEY_FLAG) !== 0 ? word0 : word0 & ~STARTED_EVENT_FLAG
  copyWords(from, at + ADDRESS, to, out + ADDRESS, addressWordCount(hasIpv6(word0)))
  copyWords(from, at + CHANGE_INFO_HASH_OFFSET, to, loggedBodyOffset(to, out), loggedBodyWordCount(word0))
  return loggedRecordWordCount(word0)
}

/**
 * Returns a peer's identity tag: a 32-bit hash of its peer_id (five words) and announce `key`, or 0 if the
 * key is 0. Two addresses with the same tag are treated as one client that is dual-stack or has changed its
 * address or port.
 */
export function hashPeerIdentity(
  p0: number,
  p1: number,
  p2: number,
  p3: number,
  p4: number,
  key: number,
): number {
  if (key === 0) return 0
  let h = Math.imul(key ^ 0x9e3779b1, 0x85ebca6b)
  h = Math.imul((h ^ (h >>> 15)) + p0, 0xc2b2ae35)
  h = Math.imul((h ^ (h >>> 13)) + p1, 0x27d4eb2f)
  h = Math.imul((h ^ (h >>> 15)) + p2, 0x165667b1)
  h = Math.imul((h ^ (h >>> 13)) + p3, 0x9e3779b1)
  h = Math.imul((h ^ (h >>> 15)) + p4, 0x85ebca6b)
  h ^= h >>> 16
  return h === 0 ? 1 : h | 0
}
