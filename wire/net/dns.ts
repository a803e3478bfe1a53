// Encodes and decodes multicast DNS messages (RFC 1035 section 4, RFC 6762). Names are strings of
// dot-separated labels, in which a literal dot or backslash is escaped with a backslash.
//
// Decoding never throws. Rejects names that are not UTF-8, compression pointers that do not point backward,
// and messages with a nonzero opcode or response code (RFC 6762 section 18.11).
//
// Layout, with sizes in bytes:
//   header    ID 2, flags 2, then counts: questions 2, answers 2, authorities 2, additionals 2
//   question  name, type 2, class 2 (top bit: unicast response requested)
//   record    name, type 2, class 2 (top bit: cache flush), TTL 4, length 2, data

import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from './ip.ts'

export const MDNS_GROUP_4 = '224.0.0.251'
export const MDNS_GROUP_6 = 'ff02::fb'
export const MDNS_PORT = 5353

export type Question = {
  readonly name: string
  /** A type name such as 'PTR' or 'ANY', or an unknown type's number as a string. */
  readonly type: string
  readonly unicast: boolean
}

export type RecordData =
  | { readonly type: 'PTR'; readonly target: string }
  | { readonly type: 'SRV'; readonly port: number; readonly target: string }
  /** The strings are Latin-1, with one character per byte. */
  | { readonly type: 'TXT'; readonly strings: readonly string[] }
  | { readonly type: 'A' | 'AAAA'; readonly address: string }
  /** Asserts that the name has only these record types. */
  | { readonly type: 'NSEC'; readonly types: readonly string[] }
  /** Any other type. Its data is discarded. */
  | { readonly type: 'OTHER'; readonly number: number }

export type DnsRecord = RecordData & {
  readonly name: string
  /** 0 withdraws the record. */
  readonly ttlSeconds: number
  /** The cache-flush bit: the record replaces all cached ones with the same name and type. */
  readonly flush: boolean
}

export type DnsMessage = {
  readonly id: number
  readonly response: boolean
  /** The TC bit: more known answers follow in another message. */
  readonly truncated: boolean
  readonly questions: readonly Question[]
  readonly answers: readonly DnsRecord[]
  readonly authorities: readonly DnsRecord[]
  readonly additionals: readonly DnsRecord[]
}

const TYPE_NUMBER_BY_NAME: Readonly<Record<string, number>> = {
  A: 1,
  PTR: 12,
  TXT: 16,
  AAAA: 28,
  SRV: 33,
  NSEC: 47,
  ANY: 255,
}
const TYPE_NAME_BY_NUMBER = new Map(
  Object.entries(TYPE_NUMBER_BY_NAME).map(([name, number]) => [number, name]),
)
const CLASS_IN = 1
const UNICAST_OR_FLUSH_BIT = 0x8000
const FLAG_RESPONSE = 0x8000
const FLAG_AUTHORITATIVE = 0x0400
const FLAG_TRUNCATED = 0x0200
/** Mask of the opcode and response code. */
const OPCODE_RCODE_MASK = 0x780f

/** Maximum message size in bytes (RFC 6762 section 17). */
const MAX_MESSAGE_BYTES = 9000
const MAX_NAME_BYTES = 255
const MAX_LABEL_BYTES = 63
/** Maximum number of questions and records per message. */
const MAX_RECORDS = 512
const HEADER_BYTES = 12

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const encoder = new TextEncoder()

/** Escapes dots and backslashes in a label. */
export const escapeLabel = (label: string): string => label.replace(/[.\\]/g, '\\$&')

/** Splits a name into unescaped labels. */
export const labelsOf = (name: string): string[] =>
  (name.match(/(?:\\.|[^.\\])+/gsu) ?? []).map((label) => label.replace(/\\(.)/gsu, '$1'))

/** Compares names, ignoring the case of ASCII letters. */
export const sameName = (a: string, b: string): boolean =>
  a.length === b.length && (a === b || foldAsciiCase(a) === foldAsciiCase(b))
const foldAsciiCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase())

class MalformedMessageError extends Error {}

class Reader {
  offset = 0
  private readonly bytes: Uint8Array
  private readonly view: DataView

  constructor(bytes: Uint8Array) {
    this.bytes = bytes
    this.view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  }

  private advance(count: number): number {
    const from = this.offset
    if (from + count > this.bytes.length) throw new MalformedMessageError()
    this.offset += count
    return from
  }

  uint16(): number {
    return this.view.getUint16(this.advance(2))
  }

  uint32(): number {
    return this.view.getUint32(this.advance(4))
  }

  readBytes(count: number): Uint8Array {
    const from = this.advance(count)
    return this.bytes.subarray(from, from + count)
  }

  /**
   * Reads a possibly compressed name. Each pointer must lead before everything read so far, which rules out
   * loops.
   */
  name(): string {
    const labels: string[] = []
    let total = 1
    let at = this.offset
    let first = at
    let end = -1
    for (;;) {
      const length = this.bytes[at]
      if (length === undefined) throw new MalformedMessageError()
      if (length >= 0xc0) {
        const to = ((length & 0x3f) << 8) | (this.bytes[at + 1] ?? 0)
        if (at + 2 > this.bytes.length || to >= first) throw new MalformedMessageError()
        if (end < 0) end = at + 2
        at = first = to
        continue
      }
      if (length > MAX_LABEL_BYTES || at + 1 + length > this.bytes.length) throw new MalformedMessageError()
      at += 1 + length
      if (length === 0) break
      total += 1 + length
      if (total > MAX_NAME_BYTES) throw new MalformedMessageError()
      labels.push(escapeLabel(decoder.decode(this.bytes.subarray(at - length, at))))
    }
    this.offset = end < 0 ? at : end
    return labels.join('.')
  }
}

/** Decodes a message. Returns null if it is malformed or mDNS must ignore it. */
export function decodeDns(bytes: Uint8Array): DnsMessage | null {
  if (bytes.length < HEADER_BYTES || bytes.length > MAX_MESSAGE_BYTES) return null
  const reader = new Reader(bytes)
  try {
    const id = reader.uint16()
    const flags = reader.uint16()
    const counts = [reader.uint16(), reader.uint16(), reader.uint16(), reader.uint16()] as const
    if ((flags & OPCODE_RCODE_MASK) !== 0 || counts[0] + counts[1] + counts[2] + counts[3] > MAX_RECORDS)
      return null
    const readMany = <T>(count: number, readOne: () => T): T[] => Array.from({ length: count }, readOne)
    return {
      id,
      response: (flags & FLAG_RESPONSE) !== 0,
      truncated: (flags & FLAG_TRUNCATED) !== 0,
      questions: readMany(counts[0], () => readQuestion(reader)),
      answers: readMany(counts[1], () => readRecord(reader)),
      authorities: readMany(counts[2], () => readRecord(reader)),
      additionals: readMany(counts[3], () => readRecord(reader)),
    }
  } catch (error) {
    // TextDecoder throws a TypeError for invalid UTF-8.
    if (error instanceof MalformedMessageError || error instanceof TypeError) return null
    throw error
  }
}

const typeName = (number: number): string => TYPE_NAME_BY_NUMBER.get(number) ?? String(number)

function readQuestion(reader: Reader): Question {
  const name = reader.name()
  const type = typeName(reader.uint16())
  return { name, type, unicast: (reader.uint16() & UNICAST_OR_FLUSH_BIT) !== 0 }
}

function readRecord(reader: Reader): DnsRecord {
  const name = reader.name()
  const number = reader.uint16()
  const flush = (reader.uint16() & UNICAST_OR_FLUSH_BIT) !== 0
  const ttlSeconds = reader.uint32()
  const length = reader.uint16()
  const end = reader.offset + length
  const data = readRecordData(reader, number, length)
  // Skip any record data that was not parsed.
  if (reader.offset > end) throw new MalformedMessageError()
  reader.readBytes(end - reader.offset)
  return { name, ttlSeconds, flush, ...data }
}

function readRecordData(reader: Reader, number: number, length: number): RecordData {
  switch (typeName(number)) {
    case 'PTR':
      return { type: 'PTR', target: reader.name() }
    case 'SRV': {
      reader.readBytes(4)
      const port = reader.uint16()
      return { type: 'SRV', port, target: reader.name() }
    }
    case 'TXT': {
      const bytes = reader.readBytes(length)
      const strings: string[] = []
      for (let at = 0; at < bytes.length; at += 1 + bytes[at]!) {
        if (at + 1 + bytes[at]! > bytes.length) throw new MalformedMessageError()
        strings.push(String.fromCharCode(...bytes.subarray(at + 1, at + 1 + bytes[at]!)))
      }
      return { type: 'TXT', strings }
    }
    case 'A':
      if (length !== 4) throw new MalformedMessageError()
      return { type: 'A', address: formatIPv4(reader.readBytes(4)) }
    case 'AAAA':
      if (length !== 16) throw new MalformedMessageError()
      return { type: 'AAAA', address: formatIPv6(reader.readBytes(16)) }
    default:
      return { type: 'OTHER', number }
  }
}

class Writer {
  readonly bytes: number[] = []
  /** Offsets of the names already written, keyed by lowercase name, for compression. */
  private readonly nameOffsets = new Map<string, number>()

  uint16(value: number): void {
    this.bytes.push((value >>> 8) & 0xff, value & 0xff)
  }

  uint32(value: number): void {
    this.uint16(value >>> 16)
    this.uint16(value & 0xffff)
  }

  /** Writes a name. With `compress`, a suffix that was already written becomes a pointer. */
  name(name: string, compress: boolean): void {
    const labels = labelsOf(name)
    for (let i = 0; i < labels.length; i++) {
      const rest = foldAsciiCase(labels.slice(i).map(escapeLabel).join('.'))
      const before = this.nameOffsets.get(rest)
      if (compress && before !== undefined) {
        this.uint16(0xc000 | before)
        return
      }
      if (this.bytes.length < 0x4000 && before === undefined) this.nameOffsets.set(rest, this.bytes.length)
      const label = encoder.encode(labels[i]!)
      if (label.length > MAX_LABEL_BYTES)
        throw new RangeError(`invalid DNS label length: ${label.length} bytes`)
      this.bytes.push(label.length, ...label)
    }
    this.bytes.push(0)
  }
}

/**
 * Encodes a message. Throws a RangeError for a label over 63 bytes, a TXT string over 255 bytes or an invalid
 * address.
 */
export function encodeDns(message: DnsMessage): Uint8Array {
  const { questions, answers, authorities, additionals } = message
  const writer = new Writer()
  writer.uint16(message.id)
  writer.uint16(
    (message.response ? FLAG_RESPONSE | FLAG_AUTHORITATIVE : 0) | (message.truncated ? FLAG_TRUNCATED : 0),
  )
  for (const part of [questions, answers, authorities, additionals]) writer.uint16(part.length)
  for (const { name, type, unicast } of questions) {
    writer.name(name, true)
    writer.uint16(TYPE_NUMBER_BY_NAME[type] ?? Number(type))
    writer.uint16(CLASS_IN | (unicast ? UNICAST_OR_FLUSH_BIT : 0))
  }
  for (const record of [...answers, ...authorities, ...additionals]) {
    writer.name(record.name, true)
    writer.uint16(record.type === 'OTHER' ? record.number : TYPE_NUMBER_BY_NAME[record.type]!)
    writer.uint16(CLASS_IN | (record.flush ? UNICAST_OR_FLUSH_BIT : 0))
    writer.uint32(record.ttlSeconds)
    const at = writer.bytes.length
    writer.uint16(0)
    writeRecordData(writer, record)
    const length = writer.bytes.length - at - 2
    writer.bytes[at] = length >>> 8
    writer.bytes[at + 1] = length & 0xff
  }
  return Uint8Array.from(writer.bytes)
}

/** Only PTR data uses name compression, because some decoders do not support it in other records. */
function writeRecordData(writer: Writer, record: DnsRecord): void {
  switch (record.type) {
    case 'PTR':
      writer.name(record.target, true)
      return
    case 'SRV':
      writer.uint32(0)
      writer.uint16(record.port)
      writer.name(record.target, false)
      return
    case 'TXT':
      // An empty TXT record has one empty string (RFC 6763 section 6.1).
      for (const text of record.strings.length === 0 ? [''] : record.strings) {
        if (text.length > 255) throw new RangeError(`TXT string too long: ${text.length} bytes`)
        writer.bytes.push(text.length, ...Array.from(text, (character) => character.charCodeAt(0) & 0xff))
      }
      return
    case 'A':
    case 'AAAA': {
      const address = record.type === 'A' ? parseIPv4(record.address) : parseIPv6(record.address)
      if (address === null)
        throw new RangeError(`${record.address} is not a valid address for an ${record.type} record`)
      writer.bytes.push(...address)
      return
    }
    case 'NSEC': {
      writer.name(record.name, false)
      const numbers = record.types.map((type) => TYPE_NUMBER_BY_NAME[type]!)
      const map = new Uint8Array((Math.max(...numbers) >>> 3) + 1)
      for (const number of numbers) map[number >>> 3]! |= 0x80 >>> (number & 7)
      writer.bytes.push(0, map.length, ...map)
    }
  }
}

/**
 * Returns a record's type and uncompressed data for probe tie-breaking, in which the lexicographically later
 * record wins (RFC 6762 section 8.2).
 */
export function tieBreakBytes(record: DnsRecord): Uint8Array {
  const writer = new Writer()
  writer.uint16(record.type === 'OTHER' ? record.number : TYPE_NUMBER_BY_NAME[record.type]!)
  if (record.type === 'PTR') writer.name(record.target, false)
  else writeRecordData(writer, record)
  return Uint8Array.from(writer.bytes)
}
