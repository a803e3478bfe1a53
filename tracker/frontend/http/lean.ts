// Hand-written fast path for the Announce and Scrape RPCs, which make up nearly all gRPC/Connect traffic. It
// decodes and encodes ordinary JSON and binary protobuf at a measured eighth of the cost of the slow path.
// Every other request, including any that violates the schema, falls back to calls.ts.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import type { PresentedCredential } from '../auth/presented-credential.ts'
import { addressText, type ClientAddress } from './address.ts'
import type { FailureKind, RequestCodec } from './form.ts'
import type { RpcAnnounce } from './message.ts'
import type { FastPathParser } from './plain.ts'
import type { AnnounceQuery, ScrapeQuery } from './query.ts'
import type { Counts, Intervals } from './reply.ts'
import { ANNOUNCE } from './tracker.ts'
import type { Waiter } from './waiter.ts'

/** Maximum number of info_hashes in one scrape, as in the schema. */
const MAX_HASHES = 256

type Event = RpcAnnounce['said']['event']
const EVENTS = new Map<unknown, Event>([
  ...(['none', 'started', 'stopped', 'completed'] as const).map((event) => [event, event] as const),
  ['EVENT_UNSPECIFIED', 'none'],
  ['EVENT_STARTED', 'started'],
  ['EVENT_STOPPED', 'stopped'],
  ['EVENT_COMPLETED', 'completed'],
])
const EVENTS_BY_NUMBER: readonly Event[] = ['none', 'started', 'stopped', 'completed']

/** A parsed request: either `announce` or `hashes` is set. */
export type FastCallRequest = {
  readonly announce: RpcAnnounce | null
  readonly hashes: readonly Uint8Array[]
  /** The passkey, or '' if there is none. */
  readonly passkey: string
}

/** Matches strings that could be a passkey. */
const PASSKEY_PATTERN = /^[\w-]{0,64}$/

/** Matches 20 bytes as 40 hex digits. BASE64 matches their canonical base64 form. */
const HEX = /^[0-9a-fA-F]{40}$/
const BASE64 = /^[A-Za-z0-9+/]{26}[AEIMQUYcgkosw048]=$/

function bytesOf(value: unknown): Uint8Array | null {
  if (typeof value !== 'string') return null
  if (value.length === 40) return HEX.test(value) ? Buffer.from(value, 'hex') : null
  return value.length === 28 && BASE64.test(value) ? Buffer.from(value, 'base64') : null
}

const isUint32 = (value: unknown): value is number =>
  typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= 0xffffffff

/** Parses a uint64 given as a JSON string or number. Returns null for any unusual notation. */
function amountOf(value: unknown): bigint | null {
  if (value === '0' || value === 0) return 0n
  const ordinary =
    typeof value === 'string'
      ? /^[1-9]\d{0,18}$/.test(value)
      : Number.isSafeInteger(value) && Number(value) > 0
  return ordinary ? BigInt(value as string) : null
}

/**
 * Parses an ASCII JSON object without escapes, or returns null. Counting the quotes detects duplicate keys,
 * which JSON.parse would hide.
 */
function parseSimpleObject(text: string): { readonly [key: string]: unknown } | null {
  let quotes = 0
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i)
    if (code === 0x22) quotes++
    else if (code === 0x5c || code > 0x7e) return null
  }
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    return null
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return null
  for (const one of Object.values(value)) {
    quotes -= 2
    if (typeof one === 'string') quotes -= 2
    else if (Array.isArray(one)) quotes -= 2 * one.length
  }
  return quotes === 0 ? (value as { [key: string]: unknown }) : null
}

/**
 * Parses the body of an RPC that the fast-path HTTP parser recognized. Returns null if the slow path must
 * handle it.
 */
export function parseFastCall(
  text: string,
  { kind, queryFrom, queryEnd }: FastPathParser,
): FastCallRequest | null {
  const body = text.slice(queryFrom, queryEnd)
  return kind === ANNOUNCE ? parseJsonAnnounce(body) : parseJsonScrape(body)
}

/** Returns null if the slow path must handle the request. */
function parseJsonAnnounce(text: string): FastCallRequest | null {
  const fields = parseSimpleObject(text)
  if (fields === null) return null
  let infoHash: Uint8Array | null = null
  let peerId: Uint8Array | null = null
  let port = 0
  let key = 0
  let event: Event | undefined = 'none'
  let numwant: number | null = null
  let left: bigint | null = null
  let downloaded: bigint | null = 0n
  let uploaded: bigint | null = 0n
  let passkey = ''
  for (const name in fields) {
    const value = fields[name]
    if (name === 'infoHash') infoHash = bytesOf(value)
    else if (name === 'peerId') peerId = bytesOf(value)
    else if (name === 'event') event = EVENTS.get(value)
    else if (name === 'passkey' && typeof value === 'string' && PASSKEY_PATTERN.test(value)) passkey = value
    else if (name === 'leftBytes') {
      left = amountOf(value)
      if (left === null) return null
    } else if (name === 'downloadedBytes') downloaded = amountOf(value)
    else if (name === 'uploadedBytes') uploaded = amountOf(value)
    else if (!isUint32(value)) return null
    else if (name === 'port') port = value
    else if (name === 'numwant') numwant = value
    else if (name === 'key') key = value
    else return null
  }
  if (infoHash === null || peerId === null || event === undefined || port > 65535) return null
  if (downloaded === null || uploaded === null) return null
  const said = { port, key, numwant, left, downloaded, uploaded, event }
  return { announce: { infoHash, peerId, said }, hashes: [], passkey }
}

function parseJsonScrape(text: string): FastCallRequest | null {
  const fields = parseSimpleObject(text)
  const { infoHashes: list, passkey = '', ...others } = fields ?? {}
  if (!Array.isArray(list) || Object.keys(others).length > 0) return null
  if (typeof passkey !== 'string' || !PASSKEY_PATTERN.test(passkey)) return null
  if (list.length === 0 || list.length > MAX_HASHES) return null
  const hashes: Uint8Array[] = []
  for (const each of list) {
    const bytes = bytesOf(each)
    if (bytes === null) return null
    hashes.push(bytes)
  }
  return { announce: null, hashes, passkey }
}

/** True if `body` is exactly one uncompressed gRPC message with its 5-byte prefix. */
const isSingleMessage = (body: Buffer): boolean =>
  body.length >= 5 && body[0] === 0 && body.readUInt32BE(1) === body.length - 5

/**
 * Set by `varint` to the offset after the value, or to -1 if the value is truncated or longer than 7 bytes.
 */
let varintEnd = 0
function varint(body: Buffer, from: number): number {
  let value = 0
  for (let at = from, scale = 1; at < body.length && at < from + 7; at++, scale *= 128) {
    const byte = body[at]!
    value += (byte & 0x7f) * scale
    if (byte < 0x80) {
      varintEnd = at + 1
      return value
    }
  }
  varintEnd = -1
  return 0
}

/** Field numbers of the 64-bit fields of AnnounceRequest. Its other numeric fields have 32 bits. */
const AMOUNTS = [4, 8, 9]

export function parseProtoAnnounce(body: Buffer): FastCallRequest | null {
  if (!isSingleMessage(body)) return null
  const numbers: (number | undefined)[] = []
  let infoHash: Uint8Array | null = null
  let peerId: Uint8Array | null = null
  let passkey = ''
  for (let at = 5; at < body.length; ) {
    const tag = body[at]!
    const field = tag >> 3
    if (tag === 82 && passkey === '') {
      passkey = readPasskey(body, at + 1)
      if (passkey === '') return null
      at += 2 + passkey.length
      continue
    }
    if (tag === 10 || tag === 18) {
      if (body[at + 1] !== 20 || at + 22 > body.length) return null
      const bytes = body.subarray(at + 2, at + 22)
      if ((tag === 10 ? infoHash : peerId) !== null) return null
      if (tag === 10) infoHash = bytes
      else peerId = bytes
      at += 22
      continue
    }
    if ((tag & 7) !== 0 || field < 3 || field > 9 || numbers[field] !== undefined) return null
    const value = varint(body, at + 1)
    if (varintEnd < 0 || (value > 0xffffffff && !AMOUNTS.includes(field))) return null
    numbers[field] = value
    at = varintEnd
  }
  const [, , , port = 0, left, event = 0, numwant = null, key = 0, downloaded = 0, uploaded = 0] = numbers
  if (infoHash === null || peerId === null || port > 65535 || event > 3) return null
  const amounts = { downloaded: BigInt(downloaded), uploaded: BigInt(uploaded) }
  const said = { ...amounts, port, key, numwant, left: left === undefined ? null : BigInt(left) }
  return {
    announce: { infoHash, peerId, said: { ...said, event: EVENTS_BY_NUMBER[event]! } },
    hashes: [],
    passkey,
  }
}

/** Reads the string whose length byte is at `at`. Returns '' if it cannot be a passkey. */
function readPasskey(body: Buffer, at: number): string {
  const end = at + 1 + body[at]!
  const text = end > body.length ? '' : body.toString('latin1', at + 1, end)
  return PASSKEY_PATTERN.test(text) ? text : ''
}

export function parseProtoScrape(body: Buffer): FastCallRequest | null {
  if (!isSingleMessage(body)) return null
  const hashes: Uint8Array[] = []
  let at = 5
  for (; body[at] === 10; at += 22) {
    if (body[at + 1] !== 20 || at + 22 > body.length || hashes.length === MAX_HASHES) return null
    hashes.push(body.subarray(at + 2, at + 22))
  }
  const passkey = body[at] === 18 && at + 1 < body.length ? readPasskey(body, at + 1) : ''
  if (passkey !== '') at += 2 + passkey.length
  return at === body.length && hashes.length > 0 ? { announce: null, hashes, passkey } : null
}

/** Base class of fast-path RPCs. It holds the request and the client, and subclasses encode the response. */
abstract class FastCall implements RequestCodec, Waiter {
  readonly form = this
  protected readonly asked: FastCallRequest
  private readonly client: { readonly gone: boolean }
  private readonly done: () => void

  /** `done` is called when a deferred response is ready. */
  constructor(request: FastCallRequest, client: { readonly gone: boolean }, done: () => void) {
    this.asked = request
    this.client = client
    this.done = done
  }

  get gone(): boolean {
    return this.client.gone
  }

  answer(): void {
    this.done()
  }

  readAnnounce(query: AnnounceQuery): void {
    const { infoHash, peerId, said } = this.asked.announce!
    query.fill(infoHash, peerId, said)
  }

  readScrape(query: ScrapeQuery): void {
    query.fill(this.asked.hashes)
  }

  show(credential: PresentedCredential): void {
    const { passkey } = this.asked
    if (passkey !== '') credential.passkeyIn(passkey, 0, passkey.length)
  }

  abstract announced(
    counts: Counts,
    intervals: Intervals,
    clientAddress: ClientAddress,
    peers: Uint8Array,
    count4: number,
    count6: number,
  ): void
  abstract scraped(counts: readonly Counts[]): void
  abstract failed(why: FailureKind, reason: string): void
}

/** For each failure: the HTTP status, the Connect code name and the gRPC status number. */
const CODES: { readonly [why in FailureKind]: { status: number; name: string; number: number } } = {
  invalid: { status: 400, name: 'invalid_argument', number: 3 },
  unauthenticated: { status: 401, name: 'unauthenticated', number: 16 },
  forbidden: { status: 403, name: 'permission_denied', number: 7 },
  nobody: { status: 400, name: 'failed_precondition', number: 9 },
  unavailable: { status: 503, name: 'unavailable', number: 14 },
  unknown: { status: 504, name: 'deadline_exceeded', number: 4 },
}

export class JsonCall extends FastCall {
  status = 200
  body = ''

  announced(
    { seeders, leechers, completed }: Counts,
    { interval, min }: Intervals,
    clientAddress: ClientAddress,
    bytes: Uint8Array,
    count4: number,
    count6: number,
  ): void {
    let peers = ''
    for (let i = 0, at = 0; i < count4 + count6; i++, at += 2) {
      const v6 = i >= count4
      const address = v6 ? formatIPv6(bytes, at) : formatIPv4(bytes, at)
      at += v6 ? 16 : 4
      const port = (bytes[at]! << 8) | bytes[at + 1]!
      peers += `${i === 0 ? '' : ','}{"address":"${address}","port":${port}}`
    }
    this.status = 200
    this.body =
      `{"peers":[${peers}],"seeders":${seeders},"leechers":${leechers},"completed":${completed >>> 0},` +
      `"intervalSeconds":${interval},"minIntervalSeconds":${min},"externalAddress":"${addressText(clientAddress)}"}`
  }

  scraped(counts: readonly Counts[]): void {
    const { hashes } = this.asked
    const swarms = counts.map(({ seeders, leechers, completed }, i) => {
      const infoHash = Buffer.from(hashes[i]!).toString('base64')
      const figures = `"seeders":${seeders},"leechers":${leechers},"completed":${completed >>> 0}`
      return `{"infoHash":"${infoHash}",${figures}}`
    })
    this.status = 200
    this.body = `{"swarms":[${swarms.join(',')}]}`
  }

  failed(why: FailureKind, message: string): void {
    const { status, name } = CODES[why]
    this.status = status
    this.body = JSON.stringify({ code: name, message })
  }
}

/**
 * Buffer for encoding messages of unknown length. It fits 1,000 peers of up to 60 bytes and the other fields.
 */
const scratch = Buffer.alloc(64 * 1024)

function put(at: number, tag: number, value: number): number {
  if (value === 0) return at
  scratch[at] = tag
  return putVarint(at + 1, value)
}

function putVarint(from: number, value: number): number {
  let at = from
  let rest = value
  for (; rest > 127; rest = Math.floor(rest / 128)) scratch[at++] = (rest & 0x7f) | 0x80
  scratch[at] = rest
  return at + 1
}

function putText(at: number, tag: number, text: string): number {
  scratch[at] = tag
  scratch[at + 1] = text.length
  return at + 2 + scratch.write(text, at + 2, 'latin1')
}

export class ProtoCall extends FastCall {
  /** The response message with its 5-byte gRPC prefix. Empty on error. */
  body = Buffer.alloc(0)
  trailer: { readonly [name: string]: string } = {}

  announced(
    { seeders, leechers, completed }: Counts,
    { interval, min }: Intervals,
    clientAddress: ClientAddress,
    bytes: Uint8Array,
    count4: number,
    count6: number,
  ): void {
    let o = 5
    for (let i = 0, at = 0; i < count4 + count6; i++, at += 2) {
      const v6 = i >= count4
      const address = v6 ? formatIPv6(bytes, at) : formatIPv4(bytes, at)
      at += v6 ? 16 : 4
      scratch[o] = 10
      const end = put(putText(o + 2, 10, address), 16, (bytes[at]! << 8) | bytes[at + 1]!)
      scratch[o + 1] = end - o - 2
      o = end
    }
    o = put(put(put(o, 16, seeders), 24, leechers), 32, completed >>> 0)
    this.written(putText(put(put(o, 40, interval), 48, min), 58, addressText(clientAddress)))
  }

  scraped(counts: readonly Counts[]): void {
    let o = 5
    for (const [i, { seeders, leechers, completed }] of counts.entries()) {
      scratch.set([10, 0, 10, 20], o)
      scratch.set(this.asked.hashes[i]!, o + 4)
      const end = put(put(put(o + 24, 16, seeders), 24, leechers), 32, completed >>> 0)
      scratch[o + 1] = end - o - 2
      o = end
    }
    this.written(o)
  }

  private written(end: number): void {
    scratch[0] = 0
    scratch.writeUInt32BE(end - 5, 1)
    this.body = Buffer.from(scratch.subarray(0, end))
    this.trailer = { 'grpc-status': '0' }
  }

  failed(why: FailureKind, reason: string): void {
    this.body = Buffer.alloc(0)
    this.trailer = { 'grpc-status': String(CODES[why].number), 'grpc-message': encodeURIComponent(reason) }
  }
}
