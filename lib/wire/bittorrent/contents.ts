// Parses a torrent's info dictionary (BEP 3, 47, 52) into its layout: one byte stream that is divided into
// pieces and mapped to files. Accepts what libtorrent, Transmission or aria2 accept, if all data can be
// verified.

import { MAX_TORRENT_FILE_BYTES } from '../limits.ts'
import {
  type Bencode,
  type BencodeLimits,
  decode,
  decodeItems,
  describeError,
  quoteForError,
} from './bencode.ts'
import {
  type Dictionary,
  InvalidTorrentError,
  invalidFieldError,
  isDictionary,
  isList,
  type NameDecoder,
  nameDecoderFor,
} from './file-names.ts'

/**
 * A SHA-1 or SHA-256 function. With node:crypto: `(name, bytes) => createHash(name).update(bytes).digest()`.
 */
export type Hash = (name: 'sha1' | 'sha256', bytes: Uint8Array) => Uint8Array

/** A file and its position in the torrent's byte stream. */
export type ContentFile = {
  /**
   * Path below the torrent's folder, or just the name in a single-file torrent. Components are never empty,
   * but are untrusted: they may be `..` or contain `/`.
   */
  readonly path: readonly string[]
  readonly lengthBytes: number
  /** Offset in the byte stream. In v2 it is always aligned to a piece. */
  readonly offsetBytes: number
  /**
   * True for a padding file (BEP 47 or BitComet's): zeros that align the next file. They are never written
   * and, where possible, not requested.
   */
  readonly padding: boolean
  readonly executable: boolean
  /** True for a symbolic link (BEP 47). */
  readonly isLink?: true
  /** Root of the file's Merkle tree over 16 KiB blocks (BEP 52). Null for v1 and for an empty file. */
  readonly piecesRoot: Uint8Array | null
}

export type Contents = {
  /** SHA-1 of the info dictionary (20 bytes), or null for a v2-only torrent. */
  readonly infoHashV1: Uint8Array | null
  /** SHA-256 of the info dictionary (32 bytes), or null for a v1-only torrent. */
  readonly infoHashV2: Uint8Array | null
  /** Untrusted, like `path`. The info-hash in hex if the torrent has no name. */
  readonly name: string
  /** True if peers may come only from the torrent's trackers (BEP 27). */
  readonly private: boolean
  /** True if `name` is a folder that contains the files. */
  readonly folder: boolean
  readonly files: readonly ContentFile[]
  /** Length of the byte stream, including alignment gaps. */
  readonly lengthBytes: number
  readonly pieceLengthBytes: number
  readonly piecesCount: number
  /** The concatenated 20-byte SHA-1 piece hashes, or null for a v2-only torrent. */
  readonly pieceHashes: Uint8Array | null
  /** The original bytes of the info dictionary, as served to peers (BEP 9). */
  readonly infoBytes: Uint8Array
}

export type ReadContentsResult =
  { readonly ok: true; readonly contents: Contents } | { readonly ok: false; readonly reason: string }

/** Depth and values are libtorrent's defaults. Each directory level of a v2 torrent adds to the depth. */
export const METAINFO_LIMITS: BencodeLimits = {
  depth: 100,
  bytes: MAX_TORRENT_FILE_BYTES,
  values: 3_000_000,
  lenient: true,
}
/**
 * Maximum piece count of a v2 torrent, which can claim any size in a few bytes. libtorrent has the same
 * limit.
 */
const MAX_PIECES = 2 ** 21
/**
 * Characters in the full paths of all files. A torrent spells its name and each v2 directory only once, so a
 * small torrent could otherwise expand to more than fits in memory.
 */
const MAX_TOTAL_PATH_LENGTH = 2 ** 27
const PIECE_HASH_BYTES = 20
const ROOT_BYTES = 32
/** Flags in a file's `attr` (BEP 47): `l`, `p` and `x`. */
const ATTR_SYMLINK = 0x6c
const ATTR_PADDING = 0x70
const ATTR_EXECUTABLE = 0x78
/** Minimum piece length in v2. */
const MIN_PIECE_BYTES = 16 * 1024
const MAX_PIECE_BYTES = 2 ** 31 - 1

/**
 * Parses a bare info dictionary, as peers send it (BEP 9). Never throws. The result contains views into
 * `info`.
 */
export function readContents(info: Uint8Array, hash: Hash): ReadContentsResult {
  const decoded = decode(info, { ...METAINFO_LIMITS, encodedItemsKey: 'files' })
  if (!decoded.ok) return { ok: false, reason: describeError(decoded) }
  try {
    if (!isDictionary(decoded.value)) throw invalidFieldError('info', decoded.value, 'a dictionary')
    return { ok: true, contents: contentsOf(decoded.value, info, hash) }
  } catch (error) {
    if (error instanceof InvalidTorrentError) return { ok: false, reason: error.message }
    throw error
  }
}

/**
 * Returns the length of a piece. In a v2-only torrent a piece ends with its file. Otherwise only the last
 * piece is shorter.
 */
export function pieceBytes(contents: Contents, piece: number): number {
  const { pieceLengthBytes, lengthBytes, files } = contents
  const from = piece * pieceLengthBytes
  if (contents.infoHashV1 !== null) return Math.min(pieceLengthBytes, lengthBytes - from)
  const { offsetBytes, lengthBytes: fileLength } = files[fileAt(contents, from)]!
  return Math.min(pieceLengthBytes, offsetBytes + fileLength - from)
}

/**
 * Returns the length of a piece without the padding file (BEP 47) that ends it. Only these bytes need to be
 * downloaded.
 */
export function unpaddedPieceBytes(contents: Contents, piece: number): number {
  const from = piece * contents.pieceLengthBytes
  const bytes = pieceBytes(contents, piece)
  const { padding, offsetBytes } = contents.files[fileAt(contents, from + bytes - 1)]!
  return padding && offsetBytes > from ? offsetBytes - from : bytes
}

/** Returns the file count and total size, excluding padding files. */
export function sizeOf({ files }: Contents): { readonly filesCount: number; readonly sizeBytes: number } {
  const dataFiles = files.filter(({ padding }) => !padding)
  return {
    filesCount: dataFiles.length,
    sizeBytes: dataFiles.reduce((sum, file) => sum + file.lengthBytes, 0),
  }
}

/**
 * Returns the index of the file that contains the offset. An offset in an alignment gap maps to the preceding
 * file.
 */
export function fileAt({ files }: Contents, offsetBytes: number): number {
  let [low, high] = [0, files.length - 1]
  while (low < high) {
    const middle = (low + high + 1) >>> 1
    if (files[middle]!.offsetBytes <= offsetBytes) low = middle
    else high = middle - 1
  }
  // Skip empty files, which have the same offset as the next one.
  while (low > 0 && files[low]!.lengthBytes === 0) low--
  return low
}

/**
 * Parses a decoded info dictionary, whose `files` are still encoded. `raw` is its original encoding.
 * `encoding` is the .torrent's field, for names that are not UTF-8. Throws if the dictionary is invalid.
 */
export function contentsOf(info: Dictionary, raw: Uint8Array, hash: Hash, encoding = ''): Contents {
  const version = info.get('meta version')
  const names = nameDecoderFor(encoding)
  const hasV1 = info.has('pieces') && (info.has('files') || info.has('length'))
  if ((typeof version !== 'number' && typeof version !== 'bigint') || version < 2)
    return parseInfo(info, raw, hash, names, 'v1')
  try {
    if (version !== 2) throw invalidFieldError('info.meta version', version, '1 or 2')
    return parseInfo(info, raw, hash, names, hasV1 ? 'hybrid' : 'v2')
  } catch (error) {
    // BEP 52 lets a client fall back to one swarm if the halves of a hybrid torrent are inconsistent.
    // Clients without v2 support download such a torrent by its v1 half anyway.
    if (hasV1 && error instanceof InvalidTorrentError) return parseInfo(info, raw, hash, names, 'v1')
    throw error
  }
}

function parseInfo(
  info: Dictionary,
  raw: Uint8Array,
  hash: Hash,
  names: NameDecoder,
  format: 'v1' | 'v2' | 'hybrid',
): Contents {
  const pieceLengthBytes = info.get('piece length')
  if (!isByteCount(pieceLengthBytes) || pieceLengthBytes < 1 || pieceLengthBytes > MAX_PIECE_BYTES)
    throw invalidFieldError('info.piece length', pieceLengthBytes, `1 to ${MAX_PIECE_BYTES} bytes`)
  const infoHashV1 = format === 'v2' ? null : hash('sha1', raw)
  const infoHashV2 = format === 'v1' ? null : hash('sha256', raw)
  const name = names.torrentName(info) ?? (infoHashV1 ?? infoHashV2!).toHex()
  const v2Files = format === 'v1' ? null : filesOfTree(info, pieceLengthBytes, names.treeKey)
  const v1Files = format === 'v2' ? null : filesOfList(info, name, names.filePath)
  const files =
    v1Files === null
      ? v2Files!
      : v2Files === null
        ? v1Files
        : mergeHybridFiles(v1Files, v2Files, pieceLengthBytes)
  if (files.every(({ padding }) => padding))
    throw new InvalidTorrentError(`${v1Files === null ? 'info.file tree' : 'info.files'} lists no files`)
  const { offsetBytes, lengthBytes: last } = files.findLast((file) => file.lengthBytes > 0) ?? files[0]!
  const lengthBytes = offsetBytes + last
  const piecesCount = Math.ceil(lengthBytes / pieceLengthBytes)
  if (v1Files === null && piecesCount > MAX_PIECES)
    throw new InvalidTorrentError(
      `the files in info.file tree need ${piecesCount} pieces; the limit is ${MAX_PIECES}`,
    )
  let pathLength = files.length * name.length
  for (const { path } of files) for (const component of path) pathLength += component.length + 1
  if (pathLength > MAX_TOTAL_PATH_LENGTH)
    throw new InvalidTorrentError(
      `the paths of all files have ${pathLength} characters; the limit is ${MAX_TOTAL_PATH_LENGTH}`,
    )
  const privateFlag = info.get('private')
  return {
    infoHashV1,
    infoHashV2,
    name,
    // Any integer but 0, as in libtorrent and Transmission.
    private: typeof privateFlag === 'bigint' || (typeof privateFlag === 'number' && privateFlag !== 0),
    folder: v1Files === null ? !isOneFile(info) : isList(info.get('files')),
    files,
    lengthBytes,
    pieceLengthBytes,
    piecesCount,
    pieceHashes: v1Files === null ? null : readPieceHashes(info, piecesCount),
    infoBytes: raw,
  }
}

/** A partial hash at the end is ignored, as in aria2. */
function readPieceHashes(info: Dictionary, piecesCount: number): Uint8Array {
  const pieces = info.get('pieces')
  const length = piecesCount * PIECE_HASH_BYTES
  if (pieces instanceof Uint8Array && Math.floor(pieces.length / PIECE_HASH_BYTES) === piecesCount)
    return pieces.subarray(0, length)
  throw invalidFieldError(
    'info.pieces',
    pieces,
    `a string of ${length} bytes (${PIECE_HASH_BYTES} for each piece)`,
  )
}

/** Returns the v1 files: a single file or a list. Pieces span all of them, including padding. */
function filesOfList(info: Dictionary, name: string, pathOf: NameDecoder['filePath']): ContentFile[] {
  const list = info.get('files')
  if (!isList(list)) {
    if (list === undefined || info.has('length')) return [parseFileEntry(info, 'info', [name], 0, null)]
    throw invalidFieldError('info.files', list, 'a list')
  }
  let offsetBytes = 0
  return Array.from(decodeItems(list), (entry, index) => {
    const field = `info.files[${index}]`
    if (!isDictionary(entry)) throw invalidFieldError(field, entry, 'a dictionary')
    // A padding file's own path is ignored.
    const path = hasAttribute(entry, ATTR_PADDING)
      ? ['.pad', String(entry.get('length'))]
      : pathOf(entry, field)
    const file = parseFileEntry(entry, field, path, offsetBytes, null)
    offsetBytes += file.lengthBytes
    // BitComet's padding files are older than BEP 47, and have only their name as a mark.
    const isBitCometPadding =
      path.at(-1)!.startsWith('_____padding_file_') &&
      offsetBytes % Number(info.get('piece length')) === 0 &&
      !info.has('file tree')
    return isBitCometPadding ? { ...file, padding: true } : file
  })
}

/**
 * Returns the v2 files from the file tree, in which a file is an entry with an empty key. Each file starts on
 * a piece boundary.
 */
function filesOfTree(
  info: Dictionary,
  pieceLengthBytes: number,
  nameOf: (key: string) => string,
): ContentFile[] {
  const tree = info.get('file tree')
  if (!isDictionary(tree)) throw invalidFieldError('info.file tree', tree, 'a dictionary in a v2 torrent')
  if (pieceLengthBytes < MIN_PIECE_BYTES || (pieceLengthBytes & (pieceLengthBytes - 1)) !== 0)
    throw invalidFieldError(
      'info.piece length',
      pieceLengthBytes,
      'a power of two of at least 16384 in a v2 torrent',
    )
  const files: ContentFile[] = []
  let offsetBytes = 0
  // The decoder's depth limit bounds this recursion.
  const add = (folder: readonly string[], key: string, entry: Bencode): void => {
    if (key === '') throw new InvalidTorrentError('info.file tree has an entry with an empty name')
    const path = [...folder, nameOf(key)]
    const field = `info.file tree[${quoteForError(path.at(-1)!)}]`
    if (!isDictionary(entry)) throw invalidFieldError(field, entry, 'a dictionary')
    const attrs = entry.get('')
    if (attrs === undefined) {
      for (const [inner, below] of entry) add(path, inner, below)
      return
    }
    if (!isDictionary(attrs)) throw invalidFieldError(`${field}[""]`, attrs, 'a dictionary')
    if (entry.size > 1) throw new InvalidTorrentError(`${field} is both a file and a directory`)
    const root = attrs.get('pieces root')
    const file = parseFileEntry(attrs, field, path, offsetBytes, root instanceof Uint8Array ? root : null)
    if (file.padding)
      throw new InvalidTorrentError(`${field} is a padding file, which a v2 file tree must not have`)
    if (file.lengthBytes > 0 && file.piecesRoot?.length !== ROOT_BYTES)
      throw invalidFieldError(`${field}.pieces root`, root, `a string of ${ROOT_BYTES} bytes`)
    files.push(file)
    offsetBytes += Math.ceil(file.lengthBytes / pieceLengthBytes) * pieceLengthBytes
  }
  for (const [key, entry] of tree) add([], key, entry)
  return files
}

/** True if the tree has a single file at its root, and thus no folder. */
function isOneFile(info: Dictionary): boolean {
  const tree = info.get('file tree') as Dictionary
  const [entry] = tree.values()
  return tree.size === 1 && isDictionary(entry) && entry.has('')
}

/**
 * Merges a hybrid torrent's v1 file list, including padding, with the v2 roots. Throws if the two disagree.
 */
function mergeHybridFiles(
  v1Files: readonly ContentFile[],
  v2Files: readonly ContentFile[],
  pieceLengthBytes: number,
): ContentFile[] {
  const mismatch = new InvalidTorrentError('info.files and info.file tree describe different files')
  if (v1Files.filter(({ padding }) => !padding).length !== v2Files.length) throw mismatch
  let at = 0
  return v1Files.map((file) => {
    if (file.padding) return file
    const { path, lengthBytes, piecesRoot } = v2Files[at++]!
    const samePath = path.length === file.path.length && path.every((name, i) => name === file.path[i])
    const aligned = lengthBytes === 0 || file.offsetBytes % pieceLengthBytes === 0
    if (!samePath || !aligned || file.lengthBytes !== lengthBytes) throw mismatch
    return { ...file, piecesRoot }
  })
}

/** `field` names the file in errors. */
function parseFileEntry(
  attrs: Dictionary,
  field: string,
  path: readonly string[],
  offsetBytes: number,
  root: Uint8Array | null,
): ContentFile {
  // BEP 47: a symbolic link may omit its length.
  const lengthBytes = attrs.get('length') ?? (hasAttribute(attrs, ATTR_SYMLINK) ? 0 : undefined)
  if (!isByteCount(lengthBytes))
    throw invalidFieldError(`${field}.length`, lengthBytes, 'an integer from 0 to 2^53 - 1')
  if (!Number.isSafeInteger(offsetBytes + lengthBytes))
    throw new InvalidTorrentError(`${field}.length takes the total size past the limit of 2^53 - 1 bytes`)
  // A spread in this literal would almost double the memory of each file.
  const file = {
    path,
    lengthBytes,
    offsetBytes,
    padding: hasAttribute(attrs, ATTR_PADDING),
    executable: hasAttribute(attrs, ATTR_EXECUTABLE),
    piecesRoot: lengthBytes === 0 ? null : root,
  }
  return hasAttribute(attrs, ATTR_SYMLINK) ? { ...file, isLink: true } : file
}

function hasAttribute(file: Dictionary, attribute: number): boolean {
  const attributes = file.get('attr')
  return attributes instanceof Uint8Array && attributes.includes(attribute)
}

function isByteCount(value: Bencode | undefined): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0
}
