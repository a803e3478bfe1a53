// Messages between the sidecars of one cluster on a LAN. Each advertises its replica's announce endpoints, so
// that the leader's sidecar can list all replicas in discovery responses. They are encrypted with
// AES-256-GCM, supplied by the caller, under a key derived from the network key. Decoding never throws and
// rejects messages that fail authentication.
//
// Layout. The first 40 bytes are authenticated but not encrypted:
//   offset  size  field
//   0       4     "skep"
//   4       1     version: 1
//   5       1     kind: 3
//   6       2     zero
//   8       16    cluster ID
//   24      4     key ID
//   28      8     random session ID
//   36      4     counter, from 1 in each session; session ID and counter form the nonce
//   40            encrypted bencoded dictionary, then the 16-byte tag
//
// Keys of the dictionary:
//   addresses  the replica's announce addresses on this link
//   heard      8-byte session IDs recently received from other sidecars; a receiver that
//              finds its own latest session here knows that the message is not a replay
//   http, udp  ports, or 0 for none
//   name       the replica's name

import { decode, encode } from '../bittorrent/bencode.ts'
import { parseIpAddress } from '../net/ip.ts'
import {
  datagramKindOf,
  HEADER_BYTES,
  NEIGHBOR_MESSAGE,
  readList,
  readMatchingText,
  writeDiscoveryHeader,
} from './discovery.ts'

const CLUSTER_ID_BYTES = 16
const KEY_ID_OFFSET = 24
const NONCE_OFFSET = 28
const COUNTER_OFFSET = 36
const BODY_OFFSET = 40
export const SESSION_ID_BYTES = 8
const TAG_BYTES = 16
/** Maximum numbers of sessions and addresses per message. */
export const MAX_SEEN_SESSIONS = 64
const MAX_ADDRESSES = 8

export type Neighbor = {
  readonly name: string
  readonly addresses: readonly string[]
  readonly udpPort: number
  readonly httpPort: number
}

export type NeighborMessage = {
  readonly neighbor: Neighbor
  /** The session ID as 16 hex digits, like those in `seenSessions`. */
  readonly session: string
  readonly counter: number
  readonly seenSessions: readonly string[]
}

/** An encryption key. `name` is its ID: 8 hex digits that reveal nothing about the key. */
export type SealingKey = {
  readonly name: string
  /** Returns the encrypted `body` followed by the tag. `head` is the associated data. */
  seal(nonce: Uint8Array, head: Uint8Array, body: Uint8Array): Uint8Array
  /** Returns the plaintext, or null if authentication fails. */
  open(nonce: Uint8Array, head: Uint8Array, sealed: Uint8Array): Uint8Array | null
}

/** Encodes and encrypts a message. `cluster` is the cluster ID as 32 hex digits. */
export function encodeNeighbor(cluster: string, key: SealingKey, message: NeighborMessage): Uint8Array {
  const head = new Uint8Array(BODY_OFFSET)
  writeDiscoveryHeader(head, NEIGHBOR_MESSAGE)
  head.set(fromHex(cluster), HEADER_BYTES)
  head.set(fromHex(key.name), KEY_ID_OFFSET)
  head.set(fromHex(message.session), NONCE_OFFSET)
  new DataView(head.buffer).setUint32(COUNTER_OFFSET, message.counter)
  const { name, addresses, udpPort, httpPort } = message.neighbor
  const seenSessions = fromHex(message.seenSessions.slice(0, MAX_SEEN_SESSIONS).join(''))
  const body = encode({
    addresses: addresses.slice(0, MAX_ADDRESSES),
    heard: seenSessions,
    http: httpPort,
    name,
    udp: udpPort,
  })
  const sealed = key.seal(head.subarray(NONCE_OFFSET), head, body)
  const out = new Uint8Array(BODY_OFFSET + sealed.length)
  out.set(head)
  out.set(sealed, BODY_OFFSET)
  return out
}

/**
 * The decoding result. `other-cluster`: the sender belongs to another cluster. `invalid`: malformed, or not
 * encrypted with a known key.
 */
export type DecodedNeighbor =
  | { readonly kind: 'message'; readonly message: NeighborMessage }
  | { readonly kind: 'other-cluster'; readonly cluster: string }
  | { readonly kind: 'invalid' }

const BENCODE_LIMITS = { depth: 3, bytes: 1500, values: 100 }
const NAME_PATTERN = /^[\w.-]{1,63}$/

export function decodeNeighbor(
  bytes: Uint8Array,
  cluster: string,
  keys: readonly SealingKey[],
): DecodedNeighbor {
  if (datagramKindOf(bytes, 0, bytes.length) !== NEIGHBOR_MESSAGE || bytes.length < BODY_OFFSET + TAG_BYTES)
    return { kind: 'invalid' }
  const from = toHex(bytes, HEADER_BYTES, CLUSTER_ID_BYTES)
  if (from !== cluster) return { kind: 'other-cluster', cluster: from }
  const keyId = toHex(bytes, KEY_ID_OFFSET, NONCE_OFFSET - KEY_ID_OFFSET)
  const key = keys.find(({ name }) => name === keyId)
  const head = bytes.subarray(0, BODY_OFFSET)
  const body = key?.open(bytes.subarray(NONCE_OFFSET, BODY_OFFSET), head, bytes.subarray(BODY_OFFSET)) ?? null
  const neighbor = body === null ? null : readBody(body)
  if (neighbor === null) return { kind: 'invalid' }
  const session = toHex(bytes, NONCE_OFFSET, SESSION_ID_BYTES)
  const counter = new DataView(bytes.buffer, bytes.byteOffset).getUint32(COUNTER_OFFSET)
  return { kind: 'message', message: { ...neighbor, session, counter } }
}

function readBody(body: Uint8Array): Pick<NeighborMessage, 'neighbor' | 'seenSessions'> | null {
  const decoded = decode(body, BENCODE_LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const { value } = decoded
  const name = readMatchingText(value.get('name'), NAME_PATTERN)
  const addresses = readList(value.get('addresses'), (one) => {
    const text = readMatchingText(one, /^[0-9a-f.:]{2,45}$/)
    return text !== null && parseIpAddress(text) !== null ? text : null
  })
  const sessionIds = value.get('heard')
  const [udpPort, httpPort] = [value.get('udp'), value.get('http')]
  if (name === null || addresses === null || !isPort(udpPort) || !isPort(httpPort)) return null
  if (!(sessionIds instanceof Uint8Array) || sessionIds.length % SESSION_ID_BYTES !== 0) return null
  const sessions = Array.from({ length: sessionIds.length / SESSION_ID_BYTES }, (_, i) =>
    toHex(sessionIds, i * SESSION_ID_BYTES, SESSION_ID_BYTES),
  )
  return { neighbor: { name, addresses, udpPort, httpPort }, seenSessions: sessions }
}

function isPort(value: unknown): value is number {
  return typeof value === 'number' && value >= 0 && value <= 65_535
}

function toHex(bytes: Uint8Array, at: number, length: number): string {
  return Array.from(bytes.subarray(at, at + length), (byte) => byte.toString(16).padStart(2, '0')).join('')
}

function fromHex(text: string): Uint8Array {
  return Uint8Array.from({ length: text.length >> 1 }, (_, i) =>
    Number.parseInt(text.slice(2 * i, 2 * i + 2), 16),
  )
}
