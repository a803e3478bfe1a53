// Encodes a torrent's resume data: the pieces and blocks that are on disk, and the state of each file at that
// time. Rejects data that is damaged or belongs to another torrent; the files are then hashed instead.

import { type Bencode, type Encodable, encode } from '@skep/wire/bittorrent/bencode.ts'
import { type Contents, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import { isValidBitfield } from '../../torrent/state/bitfield.ts'
import { FileStatSnapshot, WORDS_PER_FILE } from '../fs/file-state.ts'
import { decodeDictionary, deflateParts, statsOf, withHeader } from '../schema/resume.ts'

export type ResumeData = {
  /** Bitfield of the verified pieces, high bit first (BEP 3). */
  readonly have: Uint8Array
  /** For each partial piece, a bitfield of its blocks on disk, high bit first. */
  readonly partial: ReadonlyMap<number, Uint8Array>
  /**
   * The size, timestamps and inode of each file, with the parts file last. Null if the file was missing or
   * must be hashed.
   */
  readonly fileStats: readonly (FileStatSnapshot | null)[]
  /** Skipped files. Their bytes in pieces shared with wanted files are stored in the parts file. */
  readonly skippedFiles: ReadonlySet<number>
  /** Completely downloaded files that have not been verified on disk yet. */
  readonly unverifiedFiles: ReadonlySet<number>
  /** The pieces of doubted files that have passed, and a hash of the files' metadata then (doubt.ts). */
  readonly doubtProgress?: { readonly fingerprint: Uint8Array; readonly pieces: Uint8Array } | undefined
}

/**
 * Stored size of one file's metadata: size, mtime, ctime and inode as signed big-endian 64-bit integers.
 * All zeros stand for null.
 */
const STORED_WORDS = 4
const STORED_FILE_STAT_BYTES = STORED_WORDS * 8
/** Each save copies the resume data several times, so the metadata of more files is compressed in parts. */
const FILES_PER_PART = 8192
const BLOCK_BYTES = 16 * 1024

/** Encodes resume data in the format of agent/storage/schema/resume.ts. */
export function encodeResumeData(contents: Contents, state: ResumeData): Uint8Array {
  const parts = encodeFileStats(state.fileStats)
  const body = encode({
    torrent: concatInfoHashes(contents),
    have: state.have,
    partial: [...state.partial].map(([piece, blocks]): Encodable => [piece, blocks]),
    ...(state.fileStats.length > FILES_PER_PART
      ? { deflated: deflateParts(parts) }
      : { stats: Buffer.concat([...parts]) }),
    links: new Uint8Array(state.fileStats.length).map((_, i) =>
      Number(state.fileStats[i]?.hardLinkCount ?? 1),
    ),
    skipped: [...state.skippedFiles],
    unverified: [...state.unverifiedFiles],
    doubt: state.doubtProgress && [state.doubtProgress.fingerprint, state.doubtProgress.pieces],
  })
  return withHeader(body)
}

/** Decodes resume data. Returns null if it is invalid or belongs to another torrent. Never throws. */
export function decodeResumeData(contents: Contents, bytes: Uint8Array): ResumeData | null {
  const state = decodeDictionary(bytes)
  if (state === null) return null
  const [torrent, have] = [state.get('torrent'), state.get('have')]
  // Resume data without `stats` has the keys `marks`, `aside` and `unproven` instead.
  const stats = statsOf(state)
  if (!(torrent instanceof Uint8Array) || !concatInfoHashes(contents).equals(torrent)) return null
  if (!(have instanceof Uint8Array) || !isValidBitfield(have, contents.piecesCount)) return null
  if (!(stats instanceof Uint8Array) || stats.length !== (contents.files.length + 1) * STORED_FILE_STAT_BYTES)
    return null
  const filesCount = contents.files.length
  const partial = decodePartialPieces(contents, state.get('partial'))
  const skippedFiles = decodeIndexSet(state.get('skipped') ?? state.get('aside'), filesCount)
  const unverifiedFiles = decodeIndexSet(state.get('unverified') ?? state.get('unproven'), filesCount)
  if (partial === null || skippedFiles === null || unverifiedFiles === null) return null
  const doubt = state.get('doubt')
  const [fingerprint, pieces] = Array.isArray(doubt) ? doubt : []
  return {
    ...(fingerprint instanceof Uint8Array &&
      pieces instanceof Uint8Array &&
      pieces.length === have.length && { doubtProgress: { fingerprint, pieces: Uint8Array.from(pieces) } }),
    have: Uint8Array.from(have),
    partial,
    fileStats: decodeFileStats(stats, state.get('links')),
    skippedFiles,
    unverifiedFiles,
  }
}

/** Returns the torrent's info-hash, or the v1 and v2 hashes concatenated for a hybrid torrent. */
function concatInfoHashes(contents: Contents): Buffer {
  return Buffer.concat([contents.infoHashV1 ?? Buffer.alloc(0), contents.infoHashV2 ?? Buffer.alloc(0)])
}

/** Decodes a list of `[piece, block bitfield]` pairs. Returns null if any pair is invalid. */
function decodePartialPieces(contents: Contents, list: Bencode | undefined): Map<number, Uint8Array> | null {
  if (!Array.isArray(list)) return null
  const found = new Map<number, Uint8Array>()
  for (const pair of list as readonly Bencode[]) {
    if (!Array.isArray(pair) || pair.length !== 2) return null
    const [piece, blocks] = pair as [Bencode, Bencode]
    if (!isIndexBelow(piece, contents.piecesCount) || !(blocks instanceof Uint8Array)) return null
    if (!isValidBitfield(blocks, Math.ceil(pieceBytes(contents, piece) / BLOCK_BYTES))) return null
    found.set(piece, Uint8Array.from(blocks))
  }
  return found
}

function decodeIndexSet(list: Bencode | undefined, below: number): Set<number> | null {
  if (!Array.isArray(list)) return null
  const all = list as readonly Bencode[]
  return all.every((one) => isIndexBelow(one, below)) ? new Set(all as number[]) : null
}

function isIndexBelow(value: Bencode, below: number): value is number {
  return typeof value === 'number' && value >= 0 && value < below
}

/** Yields the metadata in parts, each of which overwrites the previous one. */
function* encodeFileStats(stats: readonly (FileStatSnapshot | null)[]): Generator<Uint8Array> {
  const bytes = new Uint8Array(Math.min(stats.length, FILES_PER_PART) * STORED_FILE_STAT_BYTES)
  const view = new DataView(bytes.buffer)
  for (let first = 0; first < stats.length; first += FILES_PER_PART) {
    const count = Math.min(FILES_PER_PART, stats.length - first)
    for (let i = 0; i < count; i++)
      for (let at = 0; at < STORED_WORDS; at++)
        view.setBigInt64((i * STORED_WORDS + at) * 8, stats[first + i]?.word(at) ?? 0n)
    yield bytes.subarray(0, count * STORED_FILE_STAT_BYTES)
  }
}

function decodeFileStats(bytes: Uint8Array, linkCounts: Bencode | undefined): (FileStatSnapshot | null)[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const length = bytes.length / STORED_FILE_STAT_BYTES
  const words = new BigInt64Array(length * WORDS_PER_FILE)
  return Array.from({ length }, (_, i) => {
    for (let at = 0; at < STORED_WORDS; at++)
      words[i * WORDS_PER_FILE + at] = view.getBigInt64((i * STORED_WORDS + at) * 8)
    words[i * WORDS_PER_FILE + STORED_WORDS] = BigInt(
      (linkCounts instanceof Uint8Array && linkCounts[i]) || 1,
    )
    const stat = new FileStatSnapshot(words, i)
    return stat.ctimeNs || stat.inode ? stat : null
  })
}
