// Published torrent metadata: name, size, piece length, file count and private flag. The first publication
// wins, and only a token holder can replace it. The data is stored in a chain of 64-byte blocks that belongs
// to the torrent's record and is freed with it. Names are validated by the RPC schema before they reach the
// log.
//
// Publication record in the log, in words:
//   0     name length in bytes (bits 0-7), PRIVATE_TORRENT_FLAG, PUBLISHED_WITH_TOKEN_FLAG
//   1-5   info_hash
//   6-7   size in bytes (low, high)
//   8     piece length in bytes, 0 if unknown
//   9     number of files, 0 if unknown
//   10-   name in UTF-8, zero-padded
//
// In every block, word 0 is the next block + 1. In the first block, word 1 is word 0 of the record, words 2-5
// are its words 6-9, word 6 is the cluster time in seconds, and 36 bytes of the name follow. Each further
// block holds 60 more bytes of the name.

import {
  CTRL_METADATA_FREE_LIST_OFFSET,
  CTRL_METADATA_HIGH_WATER_OFFSET,
  CTRL_PUBLISHED_COUNT_OFFSET,
  publicationBlockCapacity,
  TORRENT_METADATA_LINK_OFFSET,
  TORRENT_RECORD_WORDS,
} from './layout.ts'
import type { Store } from './store.ts'

/** Maximum length of a published torrent name in UTF-8 bytes. The minimum is 1. */
export const MAX_PUBLICATION_NAME_BYTES = 255

const NAME_LENGTH_MASK = 0xff
const PRIVATE_TORRENT_FLAG = 0x100
const PUBLISHED_WITH_TOKEN_FLAG = 0x200

const RECORD_HEADER_WORDS = 10
const NAME_OFFSET_IN_FIRST_BLOCK = 7
const NAME_OFFSET_IN_LATER_BLOCKS = 1

export type Publication = {
  readonly name: string
  readonly sizeBytes: bigint
  /** Piece length in bytes, or 0 if it is unknown. */
  readonly pieceLengthBytes: number
  readonly filesCount: number
  /** The private flag (BEP 27), as stated by the publisher. */
  readonly private: boolean
  /** When the torrent was published, in seconds of cluster time (the replicated clock). */
  readonly publishedSeconds: number
  /** True if the publisher presented a write token. */
  readonly hadWriteToken: boolean
}

/** Returns the size in 32-bit words of a publication record in the Raft log, given its first word. */
export function publicationRecordWordCount(word0: number): number {
  return RECORD_HEADER_WORDS + (((word0 & NAME_LENGTH_MASK) + 3) >>> 2)
}

/** Encodes a publication record for the log. Throws a RangeError if the name is empty or too long. */
export function encodePublicationRecord(
  infoHash: Uint8Array,
  metadata: Omit<Publication, 'publishedSeconds'>,
): Int32Array<ArrayBuffer> {
  const name = new TextEncoder().encode(metadata.name)
  if (name.length === 0 || name.length > MAX_PUBLICATION_NAME_BYTES)
    throw new RangeError(
      `a torrent name must have 1 to ${MAX_PUBLICATION_NAME_BYTES} bytes, got ${name.length}`,
    )
  const words = new Int32Array(publicationRecordWordCount(name.length))
  const bytes = new Uint8Array(words.buffer)
  words[0] =
    name.length |
    (metadata.private ? PRIVATE_TORRENT_FLAG : 0) |
    (metadata.hadWriteToken ? PUBLISHED_WITH_TOKEN_FLAG : 0)
  bytes.set(infoHash, 4)
  words[6] = Number(metadata.sizeBytes & 0xffffffffn)
  words[7] = Number((metadata.sizeBytes >> 32n) & 0xffffffffn)
  words[8] = metadata.pieceLengthBytes
  words[9] = metadata.filesCount
  bytes.set(name, RECORD_HEADER_WORDS * 4)
  return words
}

/**
 * True if the `publish` setting allows this publication. The state machine checks it again, because the
 * setting may have changed since the proposal.
 */
export function mayPublish(store: Store, byToken: boolean): boolean {
  const { publish } = store.settings
  return publish === 'anyone' || (publish === 'token' && byToken)
}

export function wasPublishedWithToken(words: Int32Array, at: number): boolean {
  return (words[at]! & PUBLISHED_WITH_TOKEN_FLAG) !== 0
}

/** Returns the number of blocks for a name. The first block holds 36 bytes of it and each further one 60. */
function blockCountForName(nameBytes: number): number {
  return (
    1 +
    Math.ceil(
      Math.max(0, nameBytes - (TORRENT_RECORD_WORDS - NAME_OFFSET_IN_FIRST_BLOCK) * 4) /
        ((TORRENT_RECORD_WORDS - NAME_OFFSET_IN_LATER_BLOCKS) * 4),
    )
  )
}

/**
 * Stores the record at words[at..] as the publication of torrent `k`, replacing any previous one. Returns
 * false and keeps the previous one if there is no space. The writer must hold the torrent's seqlock.
 */
export function writePublication(store: Store, k: number, words: Int32Array, at: number): boolean {
  const nameBytes = words[at]! & NAME_LENGTH_MASK
  const blocks = allocateBlocks(store, blockCountForName(nameBytes))
  if (blocks === null) return false
  freePublication(store, k)
  const P = store.publicationBlocks
  const nameWords = (nameBytes + 3) >>> 2
  let done = 0
  blocks.forEach((number, i) => {
    const b = number * TORRENT_RECORD_WORDS
    P[b] = (blocks[i + 1] ?? -1) + 1
    if (i === 0) {
      P[b + 1] = words[at]!
      for (let j = 0; j < 4; j++) P[b + 2 + j] = words[at + 6 + j]!
      P[b + 6] = Math.floor(store.timeMs / 1000)
    }
    for (
      let to = i === 0 ? NAME_OFFSET_IN_FIRST_BLOCK : NAME_OFFSET_IN_LATER_BLOCKS;
      to < TORRENT_RECORD_WORDS && done < nameWords;
      to++
    )
      P[b + to] = words[at + RECORD_HEADER_WORDS + done++]!
  })
  store.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET] = blocks[0]! + 1
  store.controlWords[CTRL_PUBLISHED_COUNT_OFFSET]!++
  return true
}

/** Allocates `count` zeroed blocks, or none and returns null. */
function allocateBlocks(store: Store, count: number): number[] | null {
  const c = store.controlWords
  const P = store.publicationBlocks
  const taken: number[] = []
  const maxBlocks = publicationBlockCapacity(store.limits)
  const [free, top] = [c[CTRL_METADATA_FREE_LIST_OFFSET]!, c[CTRL_METADATA_HIGH_WATER_OFFSET]!]
  while (taken.length < count) {
    let number = c[CTRL_METADATA_FREE_LIST_OFFSET]! - 1
    if (number >= 0) c[CTRL_METADATA_FREE_LIST_OFFSET] = P[number * TORRENT_RECORD_WORDS]!
    else {
      number = c[CTRL_METADATA_HIGH_WATER_OFFSET]!
      if (number >= maxBlocks) {
        c[CTRL_METADATA_FREE_LIST_OFFSET] = free
        c[CTRL_METADATA_HIGH_WATER_OFFSET] = top
        return null
      }
      c[CTRL_METADATA_HIGH_WATER_OFFSET] = number + 1
    }
    taken.push(number)
  }
  for (const number of taken) {
    copyBlockBeforeWrite(store, number)
    P[number * TORRENT_RECORD_WORDS] = 0
  }
  return taken
}

/** Removes a torrent's publication. The writer must hold the torrent's seqlock. */
export function freePublication(store: Store, k: number): void {
  let number = store.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET]! - 1
  if (number < 0) return
  const c = store.controlWords
  const P = store.publicationBlocks
  while (number >= 0) {
    const b = number * TORRENT_RECORD_WORDS
    const next = P[b]! - 1
    copyBlockBeforeWrite(store, number)
    P.fill(0, b, b + TORRENT_RECORD_WORDS)
    P[b] = c[CTRL_METADATA_FREE_LIST_OFFSET]!
    c[CTRL_METADATA_FREE_LIST_OFFSET] = number + 1
    number = next
  }
  store.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET] = 0
  c[CTRL_PUBLISHED_COUNT_OFFSET]!--
}

function copyBlockBeforeWrite(store: Store, number: number): void {
  store.regions.publications.copyBeforeWrite(number * TORRENT_RECORD_WORDS, TORRENT_RECORD_WORDS)
}

/**
 * Returns the publication of torrent `k`, or null if it has none. It is safe during a concurrent write, but
 * the result is valid only if the torrent's sequence number did not change.
 */
export function readPublication(store: Store, k: number): Publication | null {
  const words = new Int32Array(MAX_PUBLICATION_WORDS)
  return readPublicationWords(store, k, words) ? decodePublication(words) : null
}

/**
 * Maximum size in words of the metadata that `readPublicationWords` returns. It has the layout of a
 * publication record in the Raft log, except that word 1 holds the publication time.
 */
export const MAX_PUBLICATION_WORDS = RECORD_HEADER_WORDS + 64

/**
 * Like `readPublication`, but writes to `to` without allocating. Returns false if there is no publication.
 */
export function readPublicationWords(store: Store, k: number, to: Int32Array): boolean {
  const P = store.publicationBlocks
  const first = (store.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET]! - 1) * TORRENT_RECORD_WORDS
  if (first < 0 || first + TORRENT_RECORD_WORDS > P.length) return false
  to[0] = P[first + 1]!
  to[1] = P[first + 6]!
  for (let j = 0; j < 4; j++) to[6 + j] = P[first + 2 + j]!
  const nameBytes = to[0] & NAME_LENGTH_MASK
  const end = RECORD_HEADER_WORDS + ((nameBytes + 3) >>> 2)
  let done = RECORD_HEADER_WORDS
  let b = first
  for (let i = blockCountForName(nameBytes); i > 0 && b >= 0 && b + TORRENT_RECORD_WORDS <= P.length; i--) {
    for (
      let from = b === first ? NAME_OFFSET_IN_FIRST_BLOCK : NAME_OFFSET_IN_LATER_BLOCKS;
      from < TORRENT_RECORD_WORDS && done < end;
      from++
    )
      to[done++] = P[b + from]!
    b = (P[b]! - 1) * TORRENT_RECORD_WORDS
  }
  return true
}

/** Decodes the output of `readPublicationWords`. */
export function decodePublication(words: Int32Array<ArrayBuffer>): Publication {
  return {
    name: decodeName(words),
    sizeBytes: (BigInt(words[7]! >>> 0) << 32n) | BigInt(words[6]! >>> 0),
    pieceLengthBytes: words[8]! >>> 0,
    filesCount: words[9]! >>> 0,
    private: (words[0]! & PRIVATE_TORRENT_FLAG) !== 0,
    publishedSeconds: words[1]! >>> 0,
    hadWriteToken: (words[0]! & PUBLISHED_WITH_TOKEN_FLAG) !== 0,
  }
}

export function decodeName(words: Int32Array<ArrayBuffer>): string {
  return decoder.decode(
    new Uint8Array(words.buffer, words.byteOffset + RECORD_HEADER_WORDS * 4, words[0]! & NAME_LENGTH_MASK),
  )
}

const decoder = new TextDecoder()
