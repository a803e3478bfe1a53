// What a torrent holds, as its info dictionary says it (BEP 3, 47, 52): one run of bytes, cut into pieces and
// laid out over files. Accepts what libtorrent, Transmission or aria2 accept, if all data can be verified.

import { type Bencode, type BencodeLimits, decode, describeError, quote } from './bencode.ts'
import { type Dictionary, invalid, isDictionary, isList, type Names, namesIn, Refused } from './file-names.ts'

/** SHA-1 or SHA-256; with node:crypto `(name, bytes) => createHash(name).update(bytes).digest()`. */
export type Hash = (name: 'sha1' | 'sha256', bytes: Uint8Array) => Uint8Array

/** A file and where its bytes stand in the torrent's run of bytes. */
export type ContentFile = {
  /**
   * Below the torrent's own folder; the only name of a torrent of one file. Components are never empty, but
   * are untrusted: they may be `..` or contain `/`.
   */
  readonly path: readonly string[]
  readonly lengthBytes: number
  /** In version 2 always at the beginning of a piece. */
  readonly offsetBytes: number
  /** Zeros that only align the next file (BEP 47): never written, never asked for where it can be helped. */
  readonly padding: boolean
  readonly executable: boolean
  /** Root of its Merkle tree over blocks of 16 KiB (BEP 52); null: version 1, or an empty file. */
  readonly piecesRoot: Uint8Array | null
}

export type Contents = {
  /** SHA-1 of the info dictionary, 20 bytes; null: of version 2 only. */
  readonly infoHashV1: Uint8Array | null
  /** SHA-256 of it, 32 bytes; null: of version 1 only. */
  readonly infoHashV2: Uint8Array | null
  /** Untrusted, like `path`. The info-hash in hex if the torrent has no name. */
  readonly name: string
  /** Peers are to be had from its trackers only (BEP 27). */
  readonly private: boolean
  /** The name is a folder. */
  readonly folder: boolean
  readonly files: readonly ContentFile[]
  /** Of the run of bytes, gaps between aligned files included. */
  readonly lengthBytes: number
  readonly pieceLengthBytes: number
  readonly piecesCount: number
  /** SHA-1 of each piece, 20 bytes after 20 bytes; null: of version 2 only. */
  readonly pieceHashes: Uint8Array | null
  /** The info dictionary as it stands: what peers are sent who have a magnet link only (BEP 9). */
  readonly infoBytes: Uint8Array
}

export type ReadContents =
  | { readonly ok: true; readonly contents: Contents }
  | { readonly ok: false; readonly reason: string }

/** Depth and values are libtorrent's defaults. Each directory level of a v2 torrent adds to the depth. */
export const METAINFO_LIMITS: BencodeLimits = {
  depth: 100,
  bytes: 32 * 1024 * 1024,
  values: 3_000_000,
  lenient: true,
}
/** Of a torrent of version 2, which may name any size in few bytes; libtorrent takes as many. */
const PIECES_MOST = 2 ** 21
/**
 * Characters in the full paths of all files. A torrent spells its name and each v2 directory only once, so a
 * small torrent could otherwise expand to more than fits in memory.
 */
const MAX_TOTAL_PATH_LENGTH = 2 ** 27
const PIECE_HASH_BYTES = 20
const ROOT_BYTES = 32
/** In `attr` of a file (BEP 47): `l`, `p` and `x`. */
const SYMLINK = 0x6c
const PADDING = 0x70
const EXECUTABLE = 0x78
/** Of a piece in version 2. */
const PIECE_LEAST_BYTES = 16 * 1024
const PIECE_MOST_BYTES = 2 ** 31 - 1

/**
 * `info`: the info dictionary alone, as peers send it (BEP 9). Never throws, whatever the bytes are; what it
 * returns has views into them.
 */
export function readContents(info: Uint8Array, hash: Hash): ReadContents {
  const decoded = decode(info, METAINFO_LIMITS)
  if (!decoded.ok) return { ok: false, reason: describeError(decoded) }
  try {
    if (!isDictionary(decoded.value)) throw invalid('info', decoded.value, 'a dictionary')
    return { ok: true, contents: contentsOf(decoded.value, info, hash) }
  } catch (error) {
    if (error instanceof Refused) return { ok: false, reason: error.message }
    throw error
  }
}

/**
 * Bytes of a piece as peers ask for them and hash them. In version 2 alone a piece ends with its file; where
 * there is a version 1, only the last piece is shorter than the others.
 */
export function pieceBytes(contents: Contents, piece: number): number {
  const { pieceLengthBytes, lengthBytes, files } = contents
  const from = piece * pieceLengthBytes
  if (contents.infoHashV1 !== null) return Math.min(pieceLengthBytes, lengthBytes - from)
  const { offsetBytes, lengthBytes: of } = files[fileAt(contents, from)]!
  return Math.min(pieceLengthBytes, offsetBytes + of - from)
}

/** What people call its size: padding is no part of it. */
export function sizeOf({ files }: Contents): { readonly filesCount: number; readonly sizeBytes: number } {
  const real = files.filter(({ padding }) => !padding)
  return { filesCount: real.length, sizeBytes: real.reduce((sum, file) => sum + file.lengthBytes, 0) }
}

/** Index of the file that this byte of the run lies in or, in the gap behind a file, of that file. */
export function fileAt({ files }: Contents, offsetBytes: number): number {
  let [low, high] = [0, files.length - 1]
  while (low < high) {
    const middle = (low + high + 1) >>> 1
    if (files[middle]!.offsetBytes <= offsetBytes) low = middle
    else high = middle - 1
  }
  // Empty files begin where the next one does.
  while (low > 0 && files[low]!.lengthBytes === 0) low--
  return low
}

/**
 * `raw`: the bytes that say `info`. `encoding`: of names that are no UTF-8, as the file beside it names it.
 * Throws: Refused.
 */
export function contentsOf(info: Dictionary, raw: Uint8Array, hash: Hash, encoding = ''): Contents {
  const version = info.get('meta version')
  const names = namesIn(encoding)
  const hasV1 = info.has('pieces') && (info.has('files') || info.has('length'))
  if ((typeof version !== 'number' && typeof version !== 'bigint') || version < 2)
    return parseInfo(info, raw, hash, names, 'v1')
  try {
    if (version !== 2) throw invalid('info.meta version', version, '1 or 2')
    return parseInfo(info, raw, hash, names, hasV1 ? 'hybrid' : 'v2')
  } catch (error) {
    // BEP 52 lets a client fall back to one swarm if the halves of a hybrid torrent are inconsistent.
    // Clients without v2 support download such a torrent by its v1 half anyway.
    if (hasV1 && error instanceof Refused) return parseInfo(info, raw, hash, names, 'v1')
    throw error
  }
}

function parseInfo(
  info: Dictionary,
  raw: Uint8Array,
  hash: Hash,
  names: Names,
  format: 'v1' | 'v2' | 'hybrid',
): Contents {
  const pieceLengthBytes = info.get('piece length')
  if (!isByteCount(pieceLengthBytes) || pieceLengthBytes < 1 || pieceLengthBytes > PIECE_MOST_BYTES)
    throw invalid('info.piece length', pieceLengthBytes, `1 to ${PIECE_MOST_BYTES} bytes`)
  const infoHashV1 = format === 'v2' ? null : hash('sha1', raw)
  const infoHashV2 = format === 'v1' ? null : hash('sha256', raw)
  const name = names.ofTorrent(info) ?? (infoHashV1 ?? infoHashV2!).toHex()
  const second = format === 'v1' ? null : filesOfTree(info, pieceLengthBytes, names.ofKey)
  const first = format === 'v2' ? null : filesOfList(info, name, names.ofPath)
  const files = first === null ? second! : second === null ? first : bothOf(first, second, pieceLengthBytes)
  if (files.every(({ padding }) => padding))
    throw new Refused(`${first === null ? 'info.file tree' : 'info.files'} lists no files`)
  const { offsetBytes, lengthBytes: last } = files.findLast((file) => file.lengthBytes > 0) ?? files[0]!
  const lengthBytes = offsetBytes + last
  const piecesCount = Math.ceil(lengthBytes / pieceLengthBytes)
  if (first === null && piecesCount > PIECES_MOST)
    throw new Refused(`the files in info.file tree need ${piecesCount} pieces; the limit is ${PIECES_MOST}`)
  let pathLength = files.length * name.length
  for (const { path } of files) for (const component of path) pathLength += component.length + 1
  if (pathLength > MAX_TOTAL_PATH_LENGTH)
    throw new Refused(
      `the paths of all files have ${pathLength} characters; the limit is ${MAX_TOTAL_PATH_LENGTH}`,
    )
  const privateFlag = info.get('private')
  return {
    infoHashV1,
    infoHashV2,
    name,
    // Any integer but 0, as in libtorrent and Transmission.
    private: typeof privateFlag === 'bigint' || (typeof privateFlag === 'number' && privateFlag !== 0),
    folder: first === null ? !isOneFile(info) : isList(info.get('files')),
    files,
    lengthBytes,
    pieceLengthBytes,
    piecesCount,
    pieceHashes: first === null ? null : hashesOf(info, piecesCount),
    infoBytes: raw,
  }
}

/** A partial hash at the end is ignored, as in aria2. */
function hashesOf(info: Dictionary, piecesCount: number): Uint8Array {
  const pieces = info.get('pieces')
  const length = piecesCount * PIECE_HASH_BYTES
  if (pieces instanceof Uint8Array && Math.floor(pieces.length / PIECE_HASH_BYTES) === piecesCount)
    return pieces.subarray(0, length)
  throw invalid('info.pieces', pieces, `a string of ${length} bytes (${PIECE_HASH_BYTES} for each piece)`)
}

/** Version 1: one file, or a list; its pieces go over them all, padding included. */
function filesOfList(info: Dictionary, name: string, pathOf: Names['ofPath']): ContentFile[] {
  const list = info.get('files')
  if (!isList(list)) {
    if (list === undefined || info.has('length')) return [fileOf(info, 'info', [name], 0, null)]
    throw invalid('info.files', list, 'a list')
  }
  let offsetBytes = 0
  return list.map((entry, index) => {
    const field = `info.files[${index}]`
    if (!isDictionary(entry)) throw invalid(field, entry, 'a dictionary')
    // The name of padding is nobody's concern.
    const path = has(entry, PADDING) ? ['.pad', String(entry.get('length'))] : pathOf(entry, field)
    const file = fileOf(entry, field, path, offsetBytes, null)
    offsetBytes += file.lengthBytes
    return file
  })
}

/** Version 2: a tree of folders; a file is what has a member without a name. Each begins with a piece. */
function filesOfTree(
  info: Dictionary,
  pieceLengthBytes: number,
  nameOf: (key: string) => string,
): ContentFile[] {
  const tree = info.get('file tree')
  if (!isDictionary(tree)) throw invalid('info.file tree', tree, 'a dictionary in a v2 torrent')
  if (pieceLengthBytes < PIECE_LEAST_BYTES || (pieceLengthBytes & (pieceLengthBytes - 1)) !== 0)
    throw invalid('info.piece length', pieceLengthBytes, 'a power of two of at least 16384 in a v2 torrent')
  const files: ContentFile[] = []
  let offsetBytes = 0
  // As deep as the limits let a file be.
  const add = (folder: readonly string[], key: string, entry: Bencode): void => {
    if (key === '') throw new Refused('info.file tree has an entry with an empty name')
    const path = [...folder, nameOf(key)]
    const field = `info.file tree[${quote(path.at(-1)!)}]`
    if (!isDictionary(entry)) throw invalid(field, entry, 'a dictionary')
    const said = entry.get('')
    if (said === undefined) {
      for (const [inner, below] of entry) add(path, inner, below)
      return
    }
    if (!isDictionary(said)) throw invalid(`${field}[""]`, said, 'a dictionary')
    if (entry.size > 1) throw new Refused(`${field} is both a file and a directory`)
    const root = said.get('pieces root')
    const file = fileOf(said, field, path, offsetBytes, root instanceof Uint8Array ? root : null)
    if (file.padding) throw new Refused(`${field} is a padding file, which a v2 file tree must not have`)
    if (file.lengthBytes > 0 && file.piecesRoot?.length !== ROOT_BYTES)
      throw invalid(`${field}.pieces root`, root, `a string of ${ROOT_BYTES} bytes`)
    files.push(file)
    offsetBytes += Math.ceil(file.lengthBytes / pieceLengthBytes) * pieceLengthBytes
  }
  for (const [key, entry] of tree) add([], key, entry)
  return files
}

/** A tree of one file is that file, and no folder around it. */
function isOneFile(info: Dictionary): boolean {
  const tree = info.get('file tree') as Dictionary
  const [entry] = tree.values()
  return tree.size === 1 && isDictionary(entry) && entry.has('')
}

/** A hybrid torrent: the list of version 1, padding included, with the roots of version 2. */
function bothOf(
  first: readonly ContentFile[],
  second: readonly ContentFile[],
  pieceLengthBytes: number,
): ContentFile[] {
  const mismatch = new Refused('info.files and info.file tree describe different files')
  if (first.filter(({ padding }) => !padding).length !== second.length) throw mismatch
  let at = 0
  return first.map((file) => {
    if (file.padding) return file
    const { path, lengthBytes, piecesRoot } = second[at++]!
    const samePath = path.length === file.path.length && path.every((name, i) => name === file.path[i])
    const aligned = lengthBytes === 0 || file.offsetBytes % pieceLengthBytes === 0
    if (!samePath || !aligned || file.lengthBytes !== lengthBytes) throw mismatch
    return { ...file, piecesRoot }
  })
}

/** `field` names the file in errors. */
function fileOf(
  said: Dictionary,
  field: string,
  path: readonly string[],
  offsetBytes: number,
  root: Uint8Array | null,
): ContentFile {
  // BEP 47: a symbolic link may omit its length.
  const lengthBytes = said.get('length') ?? (has(said, SYMLINK) ? 0 : undefined)
  if (!isByteCount(lengthBytes))
    throw invalid(`${field}.length`, lengthBytes, 'an integer from 0 to 2^53 - 1')
  if (!Number.isSafeInteger(offsetBytes + lengthBytes))
    throw new Refused(`${field}.length takes the total size past the limit of 2^53 - 1 bytes`)
  return {
    path,
    lengthBytes,
    offsetBytes,
    padding: has(said, PADDING),
    executable: has(said, EXECUTABLE),
    piecesRoot: lengthBytes === 0 ? null : root,
  }
}

function has(file: Dictionary, attribute: number): boolean {
  const attributes = file.get('attr')
  return attributes instanceof Uint8Array && attributes.includes(attribute)
}

const isByteCount = (value: Bencode | undefined): value is number =>
  typeof value === 'number' && Number.isInteger(value) && value >= 0
