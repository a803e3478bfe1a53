// How a program on a local network finds trackers that nobody configured: it sends a question to the
// cluster's multicast group, and the leader's sidecar answers by unicast. There is no key: whoever is on the
// link can ask, and whoever is on the link can answer (docs/operations/lan-discovery.md). Never throws on
// bytes from outside. Refuses: questions that are shorter than an answer may be, so that nothing is
// amplified; text that is no plain name or URL, since it comes from strangers and is shown to people.
//
// Question and answer, bytes (all numbers big-endian):
//   0 "skep" 4   4 version, 1   5 kind: 1 question, 2 answer   6 zero 2   8 transaction 4, any number, comes
// back   question   12 zeros, up to 1,200 bytes in all; longer ones are read, too
//   answer     12 a bencoded dictionary; 1,200 bytes in all at most. Unknown keys are to be passed over.
// Keys of the dictionary:
//   announce-list  as in BEP 12: a list of tiers, each a list of announce URLs, the leader's first
//   cluster        the cluster's ID, 32 hexadecimal digits
//   leader         name of the replica that leads
//   leader-id      the number by which people call it (--id)
//   members        names of all replicas

import { type Bencode, decode, encode, latin1 } from './bencode.ts'

/** Where a cluster listens unless it is told otherwise. */
export const DISCOVERY_GROUP_4 = '239.192.69.69'
export const DISCOVERY_GROUP_6 = 'ff15::efc0:4545'
export const DISCOVERY_PORT = 5556

/** Kinds of datagrams that begin with "skep". */
export const QUESTION = 1
const ANSWER = 2
/** Between the sidecars of a cluster (neighbour.ts). */
export const NEIGHBOUR = 3

export const HEAD_BYTES = 8
const BODY_AT = 12
export const QUESTION_BYTES = 1200
/** Members' names give way to so many. */
const TIERS_LEAST = 3

export type Discovered = {
  readonly announceList: readonly (readonly string[])[]
  readonly cluster: string
  readonly leader: string
  /** Its --id; 0: not known. */
  readonly leaderId: number
  readonly members: readonly string[]
}

/** Writes the first 8 bytes. */
export function writeHead(out: Uint8Array, kind: number): void {
  out.set([0x73, 0x6b, 0x65, 0x70, 1, kind, 0, 0])
}

/** Kind of the datagram of `length` bytes at bytes[at]; 0: it is none of these, or of another version. */
export function kindOf(bytes: Uint8Array, at: number, length: number): number {
  const ours =
    length >= BODY_AT &&
    bytes[at] === 0x73 &&
    bytes[at + 1] === 0x6b &&
    bytes[at + 2] === 0x65 &&
    bytes[at + 3] === 0x70 &&
    bytes[at + 4] === 1
  return ours ? bytes[at + 5]! : 0
}

/** `transaction`: 32 bits. */
export function encodeQuestion(transaction: number): Uint8Array {
  const out = new Uint8Array(QUESTION_BYTES)
  writeHead(out, QUESTION)
  new DataView(out.buffer).setUint32(HEAD_BYTES, transaction)
  return out
}

/** At most QUESTION_BYTES: where there is too much to tell, the last tiers and members are left out. */
export function encodeDiscovered(transaction: number, found: Discovered): Uint8Array {
  const { cluster, leader, leaderId } = found
  let { announceList, members } = found
  const encoded = (): Uint8Array =>
    encode({ 'announce-list': announceList, cluster, leader, 'leader-id': leaderId, members })
  let body = encoded()
  for (; BODY_AT + body.length > QUESTION_BYTES; body = encoded())
    if (announceList.length > TIERS_LEAST || members.length === 0) announceList = announceList.slice(0, -1)
    else members = members.slice(0, -1)
  const out = new Uint8Array(BODY_AT + body.length)
  writeHead(out, ANSWER)
  new DataView(out.buffer).setUint32(HEAD_BYTES, transaction)
  out.set(body, BODY_AT)
  return out
}

const LIMITS = { depth: 4, bytes: QUESTION_BYTES, values: 500 }
const ID_MOST = 65_535
const NAME = /^[\w.-]{1,63}$/
const CLUSTER = /^[0-9a-f]{32}$/
const URL = /^(udp|https?|wss?):\/\/[\w.:[\]-]{1,100}\/[\w./?=&%-]{0,100}$/

export const isName = (text: string): boolean => NAME.test(text)
export const isClusterId = (text: string): boolean => CLUSTER.test(text)
export const isAnnounceUrl = (text: string): boolean => URL.test(text)

/** Null: it is no answer. */
export function decodeDiscovered(
  bytes: Uint8Array,
): { readonly transaction: number; readonly found: Discovered } | null {
  if (kindOf(bytes, 0, bytes.length) !== ANSWER) return null
  const decoded = decode(bytes.subarray(BODY_AT), LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const { value } = decoded
  const cluster = textOf(value.get('cluster'), CLUSTER)
  const leader = textOf(value.get('leader'), NAME)
  const id = value.get('leader-id')
  const leaderId = typeof id === 'number' && id > 0 && id <= ID_MOST ? id : 0
  const members = listOf(value.get('members'), (one) => textOf(one, NAME))
  const announceList = listOf(value.get('announce-list'), (tier) => listOf(tier, (url) => textOf(url, URL)))
  if (cluster === null || leader === null || members === null || announceList === null) return null
  const transaction = new DataView(bytes.buffer, bytes.byteOffset).getUint32(HEAD_BYTES)
  return { transaction, found: { announceList, cluster, leader, leaderId, members } }
}

export const textOf = (value: Bencode | undefined, pattern: RegExp): string | null => {
  const text = value instanceof Uint8Array ? latin1(value) : ''
  return pattern.test(text) ? text : null
}

/** Null if it is no list, or one of its items is null. */
export function listOf<T>(value: Bencode | undefined, read: (item: Bencode) => T | null): T[] | null {
  if (!Array.isArray(value)) return null
  const items = value.map(read)
  return items.some((item) => item === null) ? null : (items as T[])
}
