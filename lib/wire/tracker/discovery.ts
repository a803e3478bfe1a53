// The LAN discovery protocol. A client sends a query to the cluster's multicast group, and the leader's
// sidecar responds by unicast. It is unauthenticated: any host on the link can query or respond
// (docs/operations/lan-discovery.md). Queries are padded to the maximum response size to prevent
// amplification. Decoding never throws, and rejects names and URLs that are unsafe to display.
//
// Datagram layout (big-endian):
//   offset  size  field
//   0       4     "skep"
//   4       1     version: 1
//   5       1     kind: 1 query, 2 response
//   6       2     zero
//   8       4     transaction ID, echoed in the response
//   12            query: zeros, up to a total of 1,200 bytes (longer queries are accepted)
//                 response: a bencoded dictionary, up to a total of 1,200 bytes
//
// Keys of the dictionary (unknown keys must be ignored):
//   announce-list  tiers of announce URLs as in BEP 12, the leader's first
//   cluster        the cluster ID, 32 hex digits
//   leader         the leader's name
//   leader-id      the leader's numeric ID (--id)
//   members        the names of all replicas

import { type Bencode, decode, encode, latin1 } from '../bittorrent/bencode.ts'

/** Default multicast groups and port. */
export const DISCOVERY_GROUP_4 = '239.192.69.69'
export const DISCOVERY_GROUP_6 = 'ff15::efc0:4545'
export const DISCOVERY_PORT = 5556

/** Datagram kinds. */
export const DISCOVERY_QUERY = 1
const DISCOVERY_RESPONSE = 2
/** Messages between a cluster's sidecars (neighbor.ts). */
export const NEIGHBOR_MESSAGE = 3

export const HEADER_BYTES = 8
const BODY_OFFSET = 12
export const DISCOVERY_QUERY_BYTES = 1200
/** Member names are dropped before the list shrinks below this many tiers. */
const MIN_TIERS = 3

export type Discovered = {
  readonly announceList: readonly (readonly string[])[]
  readonly cluster: string
  readonly leader: string
  /** The leader's `--id`, or 0 if unknown. */
  readonly leaderId: number
  readonly members: readonly string[]
}

/** Writes the 8-byte header. */
export function writeDiscoveryHeader(out: Uint8Array, kind: number): void {
  out.set([0x73, 0x6b, 0x65, 0x70, 1, kind, 0, 0])
}

/**
 * Returns the kind of the datagram of `length` bytes at offset `at`, or 0 if its magic or version is wrong.
 */
export function datagramKindOf(bytes: Uint8Array, at: number, length: number): number {
  const hasMagic =
    length >= BODY_OFFSET &&
    bytes[at] === 0x73 &&
    bytes[at + 1] === 0x6b &&
    bytes[at + 2] === 0x65 &&
    bytes[at + 3] === 0x70 &&
    bytes[at + 4] === 1
  return hasMagic ? bytes[at + 5]! : 0
}

/** Encodes a query with a 32-bit transaction ID. */
export function encodeDiscoveryQuery(transaction: number): Uint8Array {
  const out = new Uint8Array(DISCOVERY_QUERY_BYTES)
  writeDiscoveryHeader(out, DISCOVERY_QUERY)
  new DataView(out.buffer).setUint32(HEADER_BYTES, transaction)
  return out
}

/** Encodes a response no larger than a query, dropping trailing tiers and members to fit. */
export function encodeDiscovered(transaction: number, found: Discovered): Uint8Array {
  const { cluster, leader, leaderId } = found
  let { announceList, members } = found
  const encoded = (): Uint8Array =>
    encode({ 'announce-list': announceList, cluster, leader, 'leader-id': leaderId, members })
  let body = encoded()
  for (; BODY_OFFSET + body.length > DISCOVERY_QUERY_BYTES; body = encoded())
    if (announceList.length > MIN_TIERS || members.length === 0) announceList = announceList.slice(0, -1)
    else members = members.slice(0, -1)
  const out = new Uint8Array(BODY_OFFSET + body.length)
  writeDiscoveryHeader(out, DISCOVERY_RESPONSE)
  new DataView(out.buffer).setUint32(HEADER_BYTES, transaction)
  out.set(body, BODY_OFFSET)
  return out
}

const BENCODE_LIMITS = { depth: 4, bytes: DISCOVERY_QUERY_BYTES, values: 500 }
const MAX_ID = 65_535
const NAME_PATTERN = /^[\w.-]{1,63}$/
const CLUSTER_ID_PATTERN = /^[0-9a-f]{32}$/
const ANNOUNCE_URL_PATTERN = /^(udp|https?|wss?):\/\/[\w.:[\]-]{1,100}\/[\w./?=&%-]{0,100}$/

/** Decodes a response. Returns null if it is invalid. */
export function decodeDiscovered(
  bytes: Uint8Array,
): { readonly transaction: number; readonly found: Discovered } | null {
  if (datagramKindOf(bytes, 0, bytes.length) !== DISCOVERY_RESPONSE) return null
  const decoded = decode(bytes.subarray(BODY_OFFSET), BENCODE_LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const { value } = decoded
  const cluster = readMatchingText(value.get('cluster'), CLUSTER_ID_PATTERN)
  const leader = readMatchingText(value.get('leader'), NAME_PATTERN)
  const id = value.get('leader-id')
  const leaderId = typeof id === 'number' && id > 0 && id <= MAX_ID ? id : 0
  const members = readList(value.get('members'), (one) => readMatchingText(one, NAME_PATTERN))
  const announceList = readList(value.get('announce-list'), (tier) =>
    readList(tier, (url) => readMatchingText(url, ANNOUNCE_URL_PATTERN)),
  )
  if (cluster === null || leader === null || members === null || announceList === null) return null
  const transaction = new DataView(bytes.buffer, bytes.byteOffset).getUint32(HEADER_BYTES)
  return { transaction, found: { announceList, cluster, leader, leaderId, members } }
}

export function readMatchingText(value: Bencode | undefined, pattern: RegExp): string | null {
  const text = value instanceof Uint8Array ? latin1(value) : ''
  return pattern.test(text) ? text : null
}

/** Parses each item of a list. Returns null if the value is not a list or any item is invalid. */
export function readList<T>(value: Bencode | undefined, read: (item: Bencode) => T | null): T[] | null {
  if (!Array.isArray(value)) return null
  const items = value.map(read)
  return items.some((item) => item === null) ? null : (items as T[])
}
