// The stored form of a torrent's resume data (agent/storage/io/resume.ts).
//
// offset  bytes
//  0       8     "skepres1"
//  8       4     CRC-32 of the rest
// 12             bencoded dictionary: torrent, have, partial, stats, links, skipped, unverified,
//                and optionally doubt. With many files, `deflated` (RFC 1951) replaces `stats`.

import { constants, crc32, deflateRawSync, inflateRawSync } from 'node:zlib'
import { type Bencode, decode, encode } from '@skep/wire/bittorrent/bencode.ts'

const MAGIC = Buffer.from('skepres1')
const HEADER_BYTES = MAGIC.length + 4
const BENCODE_LIMITS = { depth: 4, bytes: 64 * 1024 * 1024, values: 2_000_000 }

/** Returns resume data with which all files are hashed, and lost ones count as missing, or null. */
export function withoutFileStats(bytes: Uint8Array): Uint8Array | null {
  const state = decodeDictionary(bytes)
  const stats = state && statsOf(state)
  if (!(stats instanceof Uint8Array)) return null
  return withHeader(
    encode({
      ...Object.fromEntries(state!),
      stats: new Uint8Array(stats.length),
      deflated: undefined,
      doubt: undefined,
    }),
  )
}

export function withHeader(body: Uint8Array): Uint8Array {
  const bytes = Buffer.alloc(HEADER_BYTES + body.length)
  bytes.set(MAGIC)
  bytes.writeUInt32BE(crc32(body), MAGIC.length)
  bytes.set(body, HEADER_BYTES)
  return bytes
}

export function decodeDictionary(bytes: Uint8Array): ReadonlyMap<string, Bencode> | null {
  const all = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  if (all.length < HEADER_BYTES || !all.subarray(0, MAGIC.length).equals(MAGIC)) return null
  const body = all.subarray(HEADER_BYTES)
  if (all.readUInt32BE(MAGIC.length) !== crc32(body)) return null
  const decoded = decode(body, BENCODE_LIMITS)
  return decoded.ok && decoded.value instanceof Map ? decoded.value : null
}

/** Compresses consecutive parts into one stream, without holding all of them in memory. */
export function deflateParts(parts: Iterable<Uint8Array>): Uint8Array {
  const options = { level: 1, finishFlush: constants.Z_SYNC_FLUSH }
  const finalBlock = deflateRawSync('')
  return Buffer.concat([...Array.from(parts, (part) => deflateRawSync(part, options)), finalBlock])
}

/** Returns the encoded metadata of the files, or undefined if it is missing or invalid. */
export function statsOf(state: ReadonlyMap<string, Bencode>): Bencode | undefined {
  const deflated = state.get('deflated')
  if (!(deflated instanceof Uint8Array)) return state.get('stats') ?? state.get('marks')
  try {
    return inflateRawSync(deflated, { maxOutputLength: BENCODE_LIMITS.bytes })
  } catch {
    return undefined
  }
}
