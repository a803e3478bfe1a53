// A torrent that is made here, as bytes (BEP 3, 12, 19, 27, 47, 52): in the form that libtorrent and
// mktorrent give it, so that the same files have the same info_hash wherever they are published. Refuses: to
// read files.

import { type Encodable, encode, latin1 } from '../../wire/bencode.ts'
import { type ContentFile, type Contents, type Hash, METAINFO_LIMITS } from '../../wire/contents.ts'
import { heightOf, LEAF_BYTES, merkleRoot, NODE_BYTES, widthOf } from '../../wire/merkle.ts'
import type { Sources } from './files.ts'

export type Version = 'v1' | 'v2' | 'hybrid'

/** What people say of a torrent beside its files. */
export type Words = {
  readonly name: string
  readonly private: boolean
  /** Announce URLs (BEP 12). */
  readonly tiers: readonly (readonly string[])[]
  readonly webSeeds: readonly string[]
  readonly comment: string | undefined
  readonly createdBy: string | undefined
  /** Seconds since 1970. */
  readonly createdAt: number | undefined
}

const SHA1_BYTES = 20
const PIECE_MOST_BYTES = 256 * 1024 * 1024
const AUTOMATIC_MOST_BYTES = 16 * 1024 * 1024

/**
 * As libtorrent chooses it: the list of hashes grows with the square root of the size, from pieces of 16 KiB
 * up to 2.7 MB to those of 16 MiB from 704 GB on.
 */
export function pieceLengthFor(sizeBytes: number): number {
  let length = LEAF_BYTES
  while (length < AUTOMATIC_MOST_BYTES && sizeBytes > Math.round((length / 10) ** 2)) length *= 2
  return length
}

/** Null: it will do. */
export function faultOfPieceLength(lengthBytes: number, sizeBytes: number): string | null {
  if (lengthBytes < LEAF_BYTES || lengthBytes > PIECE_MOST_BYTES || !Number.isInteger(Math.log2(lengthBytes)))
    return `invalid piece length of ${lengthBytes} bytes: expected a power of two from 16 KiB to 256 MiB`
  const [pieces, most] = [
    Math.ceil(sizeBytes / lengthBytes),
    Math.floor(METAINFO_LIMITS.bytes / (SHA1_BYTES + NODE_BYTES) / 2),
  ]
  return pieces > most ? `${pieces} pieces exceed the limit of ${most}; use a larger piece length` : null
}

/** The run of bytes that is hashed: with padding behind each file (BEP 47) where there is a version 2. */
export function layOut(
  { files, folder }: Sources,
  name: string,
  pieceLengthBytes: number,
  version: Version,
): Contents {
  const laid: ContentFile[] = []
  let lengthBytes = 0
  const add = (path: readonly string[], length: number, executable: boolean, padding: boolean): void => {
    laid.push({ path, lengthBytes: length, offsetBytes: lengthBytes, executable, padding, piecesRoot: null })
    lengthBytes += length
  }
  for (const file of files) {
    add(file.path, file.lengthBytes, file.executable, false)
    const gap = (pieceLengthBytes - (file.lengthBytes % pieceLengthBytes)) % pieceLengthBytes
    if (version !== 'v1' && folder && gap > 0) add(['.pad', String(gap)], gap, false, true)
  }
  return {
    ...{ name, folder, files: laid, lengthBytes, pieceLengthBytes, private: false },
    piecesCount: Math.ceil(lengthBytes / pieceLengthBytes),
    // Not known, and for none of those who read by it.
    ...{
      infoHashV1: new Uint8Array(SHA1_BYTES),
      infoHashV2: null,
      pieceHashes: null,
      infoBytes: new Uint8Array(),
    },
  }
}

/** What was hashed: SHA-1 of each piece, roots over the blocks of each piece, one after the other. */
export type Sums = { readonly sha1: Uint8Array | null; readonly roots: Uint8Array | null }

/** The .torrent file. */
export function torrentOf(contents: Contents, { sha1, roots }: Sums, words: Words, hash: Hash): Uint8Array {
  const { tiers, webSeeds, comment, createdBy, createdAt } = words
  const layers = new Map<string, Uint8Array>()
  const urls = tiers.flat()
  const info = {
    name: words.name,
    'piece length': contents.pieceLengthBytes,
    private: words.private ? 1 : undefined,
    ...(sha1 === null ? {} : { pieces: sha1, ...listOf(contents) }),
    ...(roots === null ? {} : { 'meta version': 2, 'file tree': treeOf(contents, roots, layers, hash) }),
  }
  return encode({
    announce: urls[0],
    'announce-list': urls.length > 1 ? tiers : undefined,
    comment: comment || undefined,
    'created by': createdBy || undefined,
    'creation date': createdAt,
    info,
    'piece layers': roots === null ? undefined : layers,
    'url-list': webSeeds.length > 1 ? webSeeds : webSeeds[0],
  })
}

const attributesOf = ({ executable, padding }: ContentFile): string | undefined =>
  padding ? 'p' : executable ? 'x' : undefined

function listOf({ files, folder }: Contents): Record<string, Encodable | undefined> {
  const said = files.map((file) => ({ attr: attributesOf(file), length: file.lengthBytes, path: file.path }))
  return folder ? { files: said } : { attr: said[0]!.attr, length: said[0]!.length }
}

type Tree = Map<string, Encodable>

/** Fills `layers`, which stand beside the info dictionary. */
function treeOf(contents: Contents, roots: Uint8Array, layers: Map<string, Uint8Array>, hash: Hash): Tree {
  const tree: Tree = new Map()
  for (const file of contents.files) {
    if (file.padding) continue
    let folder = tree
    const path = file.path.length === 0 ? [contents.name] : file.path
    for (const name of path.slice(0, -1)) {
      const inner = (folder.get(keyOf(name)) as Tree | undefined) ?? new Map()
      folder.set(keyOf(name), inner)
      folder = inner
    }
    const root = rootOf(contents, file, roots, layers, hash)
    const said = { attr: attributesOf(file), length: file.lengthBytes, 'pieces root': root }
    folder.set(keyOf(path.at(-1)!), { '': said })
  }
  return tree
}

/** Keys are bytes, one a character. */
const keyOf = (name: string): string => latin1(new TextEncoder().encode(name))

/** Undefined: of an empty file. */
function rootOf(
  { pieceLengthBytes }: Contents,
  { offsetBytes, lengthBytes }: ContentFile,
  roots: Uint8Array,
  layers: Map<string, Uint8Array>,
  hash: Hash,
): Uint8Array | undefined {
  if (lengthBytes === 0) return undefined
  const first = offsetBytes / pieceLengthBytes
  const count = Math.ceil(lengthBytes / pieceLengthBytes)
  const nodes = roots.slice(first * NODE_BYTES, (first + count) * NODE_BYTES)
  if (count === 1) return nodes
  // The last piece's tree has as many leaves as the others'.
  const rest = widthOf(Math.ceil((lengthBytes - (count - 1) * pieceLengthBytes) / LEAF_BYTES))
  const last = nodes.subarray((count - 1) * NODE_BYTES)
  last.set(merkleRoot(last, pieceLengthBytes / LEAF_BYTES / rest, hash, heightOf(rest)))
  const root = merkleRoot(nodes, widthOf(count), hash, heightOf(pieceLengthBytes / LEAF_BYTES))
  layers.set(latin1(root), nodes)
  return root
}
