// The piece layers of a v2 torrent (BEP 52), which give the expected Merkle root of each piece. They come
// from the .torrent file or, for a magnet link, from peers. Rejects hashes that do not lead to the file's
// root.

import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import { type Contents, fileAt, type Hash } from '@skep/wire/bittorrent/contents.ts'
import {
  buildHashesResponse,
  buildLayersFrom,
  type HashRequest,
  isValidHashRequest,
  LEAF_BYTES,
  merkleRoot,
  NODE_BYTES,
  treeHeightFor,
  treeWidthFor,
  uncleHashCount,
  verifyProof,
} from '@skep/wire/bittorrent/merkle.ts'

/** Number of hashes per request, as in other clients. */
const HASHES_PER_REQUEST = 512

/** The piece layer of a file with more than one piece. Identical files share one. */
type FilePieceLayer = {
  readonly root: Uint8Array
  readonly lengthBytes: number
  readonly piecesCount: number
  /** The concatenated 32-byte piece roots, or null if none is known. */
  pieceHashes: Uint8Array | null
  /** The first index of each range of 512 piece hashes that must still be requested from peers. */
  readonly missingRangeStarts: Set<number>
  /** The missing ranges for which `pieceHashes` holds hashes that came without a proof. */
  readonly unprovenRangeStarts: Set<number>
  /**
   * The tree's layers up to the root. Computed on the first request and cached, because rehashing is
   * expensive.
   */
  upperTreeLayers: readonly Uint8Array[] | null
}

export class PieceRoots {
  private readonly contents: Contents
  private readonly hash: Hash
  private readonly layerByFileRoot = new Map<string, FilePieceLayer>()
  /** Layers by file index. */
  private readonly layerByFileIndex: (FilePieceLayer | undefined)[]
  /** Height of the piece layer above the leaves. */
  private readonly pieceLayerHeight: number
  /** File indices by Merkle root, built on the first request for block hashes. */
  private fileIndexByRoot: Map<string, number> | null = null
  /** Number of piece layers that still lack hashes. */
  private incompleteLayerCount = 0
  /** Callbacks waiting for missing hashes. */
  private hashWaiters: (() => void)[] = []
  /** True from `cancelWaiting` until its caller resets it. */
  isWaitingCanceled = false

  /** `known` holds the piece layers from a .torrent file. Invalid layers are treated as missing. */
  constructor(contents: Contents, known: ReadonlyMap<string, Uint8Array>, hash: Hash) {
    this.contents = contents
    this.hash = hash
    this.pieceLayerHeight = treeHeightFor(contents.pieceLengthBytes / LEAF_BYTES)
    this.layerByFileIndex = contents.files.map(({ piecesRoot, lengthBytes }) => {
      if (piecesRoot === null || lengthBytes <= contents.pieceLengthBytes) return undefined
      const name = latin1(piecesRoot)
      const layer = this.layerByFileRoot.get(name) ?? this.newLayer(piecesRoot, lengthBytes, known.get(name))
      this.layerByFileRoot.set(name, layer)
      return layer
    })
  }

  /** True if the root of every piece is known. */
  get hasAllHashes(): boolean {
    return this.incompleteLayerCount === 0
  }

  /**
   * Returns a piece's expected root and the width of its tree in leaves, or null if the root is not known
   * yet.
   */
  expectedRootOf(piece: number): { readonly root: Uint8Array; readonly width: number } | null {
    const { pieceLengthBytes, files } = this.contents
    const at = this.fileIndexOfPiece(piece)
    const layer = this.layerByFileIndex[at]
    const { lengthBytes, offsetBytes, piecesRoot } = files[at]!
    if (layer === undefined)
      return piecesRoot && { root: piecesRoot, width: treeWidthFor(Math.ceil(lengthBytes / LEAF_BYTES)) }
    const indexInFile = piece - offsetBytes / pieceLengthBytes
    if (
      layer.pieceHashes === null ||
      layer.missingRangeStarts.has(indexInFile - (indexInFile % HASHES_PER_REQUEST))
    )
      return null
    return {
      root: layer.pieceHashes.subarray(indexInFile * NODE_BYTES, (indexInFile + 1) * NODE_BYTES),
      width: pieceLengthBytes / LEAF_BYTES,
    }
  }

  /**
   * Waits until the piece's expected Merkle root is known. Resolves to null if waiting is cancelled first.
   */
  async waitForExpectedRoot(piece: number): Promise<ReturnType<PieceRoots['expectedRootOf']>> {
    for (;;) {
      const found = this.expectedRootOf(piece)
      if (found !== null || this.isWaitingCanceled) return found
      await new Promise<void>((resolve) => this.hashWaiters.push(resolve))
    }
  }

  /** Stops waiting for hashes and releases all waiters. */
  cancelWaiting(): void {
    this.isWaitingCanceled = true
    this.wakeWaiters()
  }

  private wakeWaiters(): void {
    const waiting = this.hashWaiters
    this.hashWaiters = []
    for (const resume of waiting) resume()
  }

  /** Returns up to `max` hash requests for the missing hashes. */
  requestsForMissingHashes(max: number): HashRequest[] {
    const found: HashRequest[] = []
    for (const layer of this.layerByFileRoot.values())
      for (const index of layer.missingRangeStarts) {
        if (found.length === max) return found
        found.push(this.buildHashRequest(layer, index))
      }
    return found
  }

  /**
   * Verifies and stores a peer's response. Returns false if the proof is invalid or the request is not one
   * that we send.
   */
  verifyAndAddHashes(request: HashRequest, hashes: Uint8Array): boolean {
    const layer = this.layerByFileRoot.get(latin1(request.piecesRoot))
    if (layer === undefined) return false
    const { index, length, proofLayers } = this.buildHashRequest(layer, request.index)
    if (
      request.baseLayer !== this.pieceLayerHeight ||
      request.length !== length ||
      request.proofLayers !== proofLayers
    )
      return false
    if (!isValidHashRequest(request, layer.lengthBytes)) return false
    const verified = verifyProof(request, hashes, this.hash)
    if (verified === null || !bytesEqual(verified.node, layer.root)) return false
    if (!layer.missingRangeStarts.delete(index)) return true
    storeRange(layer, index, hashes)
    if (layer.missingRangeStarts.size === 0) this.incompleteLayerCount--
    this.wakeWaiters()
    return true
  }

  /**
   * Stores a response that has no proof. Its hashes count as missing until the file's whole piece layer has
   * arrived and leads to the file's root.
   */
  addUnprovenHashes({ piecesRoot, index }: HashRequest, hashes: Uint8Array): void {
    const layer = this.layerByFileRoot.get(latin1(piecesRoot))
    if (!layer?.missingRangeStarts.delete(index)) return
    const { missingRangeStarts, unprovenRangeStarts } = layer
    // The range moves to the end of the set, so that the other ranges are requested first.
    missingRangeStarts.add(index)
    unprovenRangeStarts.add(index)
    storeRange(layer, index, hashes)
    if (!missingRangeStarts.isSubsetOf(unprovenRangeStarts)) return
    unprovenRangeStarts.clear()
    if (!this.leadsToRoot(layer.pieceHashes!, layer.root)) return
    missingRangeStarts.clear()
    this.incompleteLayerCount--
    this.wakeWaiters()
  }

  private leadsToRoot(pieceHashes: Uint8Array, root: Uint8Array): boolean {
    const width = treeWidthFor(pieceHashes.length / NODE_BYTES)
    return bytesEqual(merkleRoot(pieceHashes, width, this.hash, this.pieceLayerHeight), root)
  }

  /**
   * Returns the hashes for a request at or above the piece layer. Returns null if the request is invalid, is
   * below that layer, or needs unknown hashes.
   */
  hashesFor(request: HashRequest): Uint8Array | null {
    const layer = this.layerByFileRoot.get(latin1(request.piecesRoot))
    if (layer === undefined || layer.pieceHashes === null || layer.missingRangeStarts.size > 0) return null
    if (request.baseLayer < this.pieceLayerHeight || !isValidHashRequest(request, layer.lengthBytes))
      return null
    layer.upperTreeLayers ??= buildLayersFrom(
      layer.pieceHashes,
      this.pieceLayerHeight,
      layer.lengthBytes,
      this.hash,
    )
    return buildHashesResponse(request, layer.upperTreeLayers, this.pieceLayerHeight, this.hash)
  }

  /**
   * Returns the request for a piece's block hashes. Returns null if its root is unknown, or it has one block
   * or too many for one response.
   */
  blockHashRequest(piece: number): HashRequest | null {
    const expected = this.expectedRootOf(piece)
    if (expected === null || expected.width < 2 || expected.width > HASHES_PER_REQUEST) return null
    const { piecesRoot, offsetBytes } = this.contents.files[this.fileIndexOfPiece(piece)]!
    const index = (piece - offsetBytes / this.contents.pieceLengthBytes) * expected.width
    return { piecesRoot: piecesRoot!, baseLayer: 0, index, length: expected.width, proofLayers: 0 }
  }

  /** True if `hashes` are the piece's block hashes. */
  verifyBlockHashes(piece: number, hashes: Uint8Array): boolean {
    const expected = this.expectedRootOf(piece)
    if (expected === null || hashes.length !== expected.width * NODE_BYTES) return false
    return bytesEqual(merkleRoot(hashes, expected.width, this.hash), expected.root)
  }

  /** Returns the number of file bytes in a piece, which is what its tree covers. */
  fileBytesInPiece(piece: number): number {
    const { offsetBytes, lengthBytes } = this.contents.files[this.fileIndexOfPiece(piece)]!
    const { pieceLengthBytes } = this.contents
    return Math.min(pieceLengthBytes, offsetBytes + lengthBytes - piece * pieceLengthBytes)
  }

  /**
   * Returns the piece whose block hashes a request asks for, or null if it is invalid or spans several
   * pieces.
   */
  pieceOfBlockHashRequest(request: HashRequest): number | null {
    const { files, pieceLengthBytes } = this.contents
    this.fileIndexByRoot ??= new Map(
      files.flatMap((file, i) => (file.piecesRoot ? [[latin1(file.piecesRoot), i]] : [])),
    )
    const file = files[this.fileIndexByRoot.get(latin1(request.piecesRoot)) ?? -1]
    if (file === undefined || request.baseLayer !== 0 || !isValidHashRequest(request, file.lengthBytes))
      return null
    const blocks = pieceLengthBytes / LEAF_BYTES
    if (request.length > Math.min(blocks, HASHES_PER_REQUEST)) return null
    return file.offsetBytes / pieceLengthBytes + Math.floor(request.index / blocks)
  }

  /**
   * Builds the response to a request for block hashes from all block hashes of the piece. Returns null if the
   * proof is not known.
   */
  blockHashResponse(request: HashRequest, piece: number, leaves: Uint8Array): Uint8Array | null {
    const width = this.expectedRootOf(piece)?.width
    if (width === undefined) return null
    const proofLayers = Math.min(request.proofLayers, treeHeightFor(width) - 1)
    const inside = { ...request, index: request.index % width, proofLayers }
    const found = buildHashesResponse(
      inside,
      buildLayersFrom(leaves, 0, width * LEAF_BYTES, this.hash),
      0,
      this.hash,
    )
    const above = uncleHashCount(request) - uncleHashCount(inside)
    if (above === 0) return found
    // The proof extends above the piece, where it continues as the proof of the piece's root.
    const proof = this.hashesFor({
      ...request,
      baseLayer: this.pieceLayerHeight,
      index: Math.floor(request.index / width),
      length: 1,
      proofLayers: above - 1,
    })
    if (proof === null) return null
    const all = new Uint8Array(found.length + above * NODE_BYTES)
    all.set(found)
    all.set(proof.subarray(NODE_BYTES), found.length)
    return all
  }

  private fileIndexOfPiece(piece: number): number {
    return fileAt(this.contents, piece * this.contents.pieceLengthBytes)
  }

  /**
   * Returns the layers in the format of a .torrent's `piece layers`. Valid only once all hashes are known.
   */
  asPieceLayers(): ReadonlyMap<string, Uint8Array> {
    return new Map([...this.layerByFileRoot].map(([name, { pieceHashes }]) => [name, pieceHashes!]))
  }

  private newLayer(root: Uint8Array, lengthBytes: number, known: Uint8Array | undefined): FilePieceLayer {
    const piecesCount = Math.ceil(lengthBytes / this.contents.pieceLengthBytes)
    const valid = known?.length === piecesCount * NODE_BYTES && this.leadsToRoot(known, root)
    const missingRangeStarts = new Set<number>()
    if (!valid)
      for (let index = 0; index < piecesCount; index += HASHES_PER_REQUEST) missingRangeStarts.add(index)
    if (!valid) this.incompleteLayerCount++
    return {
      root,
      lengthBytes,
      piecesCount,
      pieceHashes: valid ? known : null,
      missingRangeStarts,
      unprovenRangeStarts: new Set(),
      upperTreeLayers: null,
    }
  }

  /** Returns a request that includes the full proof up to the file's root. */
  private buildHashRequest({ root, lengthBytes, piecesCount }: FilePieceLayer, index: number): HashRequest {
    return {
      piecesRoot: root,
      baseLayer: this.pieceLayerHeight,
      index,
      length: Math.min(HASHES_PER_REQUEST, treeWidthFor(piecesCount)),
      proofLayers:
        treeHeightFor(treeWidthFor(Math.ceil(lengthBytes / LEAF_BYTES))) - this.pieceLayerHeight - 1,
    }
  }
}

/** Copies the range of piece hashes that starts at `index`, without the padding and the proof that follow. */
function storeRange(layer: FilePieceLayer, index: number, hashes: Uint8Array): void {
  layer.pieceHashes ??= new Uint8Array(layer.piecesCount * NODE_BYTES)
  const count = Math.min(HASHES_PER_REQUEST, layer.piecesCount - index)
  layer.pieceHashes.set(hashes.subarray(0, count * NODE_BYTES), index * NODE_BYTES)
}

function bytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.every((byte, i) => byte === b[i])
}
