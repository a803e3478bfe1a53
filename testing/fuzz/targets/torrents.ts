// Fuzz targets for magnet links, resume data and v2 hash messages (BEP 52). Magnet links and resume data must
// survive a round trip, and no wrong piece hash may be accepted.

import { hash as sumOf } from 'node:crypto'
import { crc32 } from 'node:zlib'
import { FileStatSnapshot } from '@skep/agent/storage/fs/file-state.ts'
import { decodeResumeData, encodeResumeData } from '@skep/agent/storage/io/resume.ts'
import { TEST_TORRENT_METADATA } from '@skep/agent/storage/sim/restarts.ts'
import { PieceRoots } from '@skep/agent/torrent/state/piece-layers.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import type { Contents, Hash } from '@skep/wire/bittorrent/contents.ts'
import { decodeHashes, encodeHashes } from '@skep/wire/bittorrent/hash-messages.ts'
import { magnetLink, readMagnet } from '@skep/wire/bittorrent/magnet.ts'
import {
  type HashRequest,
  LEAF_BYTES,
  merkleRoot,
  NODE_BYTES,
  treeWidthFor,
  verifyProof,
} from '@skep/wire/bittorrent/merkle.ts'
import { mutateBytes, mutateText, randomBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_LINK_LENGTH = 3000
const SAMPLE_MAGNET_LINKS = [
  `magnet:?xt=urn:btih:${'c1'.repeat(20)}&xt=urn:btmh:1220${'7a'.repeat(32)}&dn=C%2B%2B+notes%20%C3%A9&xl=20005`,
  `magnet:?xt=urn:btih:YEX6DQDLXISUVHOJ6UM3GNNKPQJWPKEK&tr=udp%3A%2F%2Ft.example%3A6969&tr.2=http://u.example/a+b`,
  `magnet:?xt.1=urn:btih:${'0f'.repeat(20)}&x.pe=10.0.0.1:6881&x.pe=[2001:db8::1]:1&ws=https://w.example/&so=0,2,4-7`,
]

const MAX_RESUME_BYTES = 1000
const SAMPLE_RESUME_DATA = encodeResumeData(TEST_TORRENT_METADATA, {
  have: Uint8Array.of(0xff, 0, 0x20),
  partial: new Map([[9, Uint8Array.of(0xa0)]]),
  skippedFiles: new Set([1]),
  unverifiedFiles: new Set([0]),
  fileStats: [new FileStatSnapshot(BigInt64Array.of(5n, 2n, 7n, 9n, 1n)), null, null, null],
})

/** Piece counts of the two files. One fits in a single hash request, and the other needs several. */
const FILE_PIECE_COUNTS = [5, 1030] as const
/** One in this many cases uses the large file, which costs 100 times as much. */
const LARGE_ONE_IN = 256
const hash: Hash = (name, bytes) => sumOf(name, bytes, 'buffer')

function randomTorrent(random: Random): { contents: Contents; layers: Map<string, Uint8Array> } {
  const layers = new Map<string, Uint8Array>()
  let lengthBytes = 0
  const files = FILE_PIECE_COUNTS.map((count) => {
    const nodes = randomBytes(random, count * NODE_BYTES)
    const piecesRoot = merkleRoot(nodes, treeWidthFor(count), hash)
    layers.set(latin1(piecesRoot), nodes)
    const offsetBytes = lengthBytes
    lengthBytes += count * LEAF_BYTES
    const file = { path: [`${count}`], lengthBytes: count * LEAF_BYTES, offsetBytes, piecesRoot }
    return { ...file, padding: false, executable: false }
  })
  const sizes = { lengthBytes, pieceLengthBytes: LEAF_BYTES, piecesCount: lengthBytes / LEAF_BYTES }
  const hashes = { infoHashV1: null, infoHashV2: randomBytes(random, 32), pieceHashes: null }
  const said = { name: 'a', private: false, folder: true, infoBytes: new Uint8Array() }
  return { contents: { ...said, ...sizes, ...hashes, files }, layers }
}

export function torrentTargets(): FuzzTarget[] {
  let fixture: { contents: Contents; pieceLayers: PieceRoots; roots: Uint8Array[] } | null = null
  return [
    defineTarget('magnet links', (random, keep) => {
      const link = mutateText(
        random,
        SAMPLE_MAGNET_LINKS[random.below(SAMPLE_MAGNET_LINKS.length)]!,
        MAX_LINK_LENGTH,
      )
      keep(link)
      const read = readMagnet(link)
      if (!read.ok) return
      const written = magnetLink(read.magnet)
      const again = readMagnet(written)
      if (!again.ok || magnetLink(again.magnet) !== written)
        throw new Error(`the link changes in a parse and format round trip: ${written}`)
    }),
    defineTarget('resume data', (random, keep) => {
      const bytes = Buffer.from(mutateBytes(random, SAMPLE_RESUME_DATA, MAX_RESUME_BYTES))
      // Fix the CRC, or the reader would reject the data before parsing it.
      if (bytes.length >= 12) bytes.writeUInt32BE(crc32(bytes.subarray(12)), 8)
      keep(bytes)
      const read = decodeResumeData(TEST_TORRENT_METADATA, bytes)
      if (
        read !== null &&
        decodeResumeData(TEST_TORRENT_METADATA, encodeResumeData(TEST_TORRENT_METADATA, read)) === null
      )
        throw new Error('the accepted resume data cannot be saved again')
    }),
    defineTarget('v2 hash messages', (random, keep) => {
      if (fixture === null) {
        const { contents, layers } = randomTorrent(random)
        const roots = contents.files.map(({ piecesRoot }) => piecesRoot!)
        fixture = { contents, roots, pieceLayers: new PieceRoots(contents, layers, hash) }
      }
      const { contents, pieceLayers, roots } = fixture
      const requester = new PieceRoots(contents, new Map(), hash)
      const large = random.below(LARGE_ONE_IN) === 0
      const wanted = requester
        .requestsForMissingHashes(8)
        .filter(({ piecesRoot }) => (piecesRoot === roots[1]) === large)
      const request: HashRequest =
        random.below(2) === 0
          ? wanted[random.below(wanted.length)]!
          : {
              piecesRoot: roots[large ? 1 : 0]!,
              baseLayer: random.below(12),
              index: random.below(70) * 2 ** random.below(5),
              length: 2 ** random.below(11),
              proofLayers: random.below(12),
            }
      const response = pieceLayers.hashesFor(request)
      if (response !== null && verifyProof(request, response, hash) === null)
        throw new Error('a wrong hash response was accepted')
      const good = encodeHashes(request, response ?? new Uint8Array())
      const bytes = random.below(4) === 0 ? good : mutateBytes(random, good, good.length + 64)
      keep(bytes)
      const said = decodeHashes(bytes)
      if (said === null) return
      pieceLayers.hashesFor(said.request)
      if (!requester.verifyAndAddHashes(said.request, said.hashes)) return
      for (let piece = 0; piece < (large ? contents.piecesCount : FILE_PIECE_COUNTS[0]); piece++) {
        const [accepted, actual] = [requester.expectedRootOf(piece), pieceLayers.expectedRootOf(piece)!]
        if (accepted !== null && Buffer.compare(accepted.root, actual.root) !== 0)
          throw new Error(`a wrong hash of piece ${piece} was accepted`)
      }
    }),
  ]
}
