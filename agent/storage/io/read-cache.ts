// A torrent's read cache for uploads. Chunks are read once for all peers, cached until they are evicted, and
// lent to sockets without copying. Adjacent requests from the same event loop iteration are merged into one
// read. There is no read-ahead beyond the requested chunks.

import { CHUNK_BYTES, type ChunkOwner, type MemorySlab } from '../fs/memory.ts'

/** Maximum number of chunks in one read. */
const MAX_CHUNKS_PER_READ = 16

/** The operations that the read cache needs from a torrent's store. */
export type ReadCacheBackend = {
  pieceBytes(piece: number): number
  read(piece: number, begin: number, views: readonly Uint8Array[]): Promise<void>
  onPieceLoaded(piece: number): void
  onPieceReadError(piece: number, error: Error): void
}

export class ReadCache implements ChunkOwner {
  private readonly memorySlab: MemorySlab
  private readonly backend: ReadCacheBackend
  private readonly chunksPerPiece: number
  /**
   * Maps a chunk key (piece index times chunks per piece, plus the chunk's index in the piece) to a memory
   * chunk.
   */
  private readonly memoryChunkByKey = new Map<number, number>()
  private readonly chunkKeysToRead = new Set<number>()
  private readonly chunkKeysBeingRead = new Set<number>()

  constructor(memory: MemorySlab, backend: ReadCacheBackend, pieceLengthBytes: number) {
    this.memorySlab = memory
    this.backend = backend
    this.chunksPerPiece = Math.ceil(pieceLengthBytes / CHUNK_BYTES)
  }

  addDownloadedChunk(piece: number, chunk: number, memoryChunk: number): void {
    const key = piece * this.chunksPerPiece + chunk
    this.evictChunk(key)
    this.memoryChunkByKey.set(key, memoryChunk)
    this.memorySlab.moveToCache(memoryChunk, this, key)
  }

  evictFromCache(key: number): void {
    this.memoryChunkByKey.delete(key)
  }

  /**
   * Returns cached bytes, which the caller must release after writing them to a socket. Returns null if they
   * must be read from disk first.
   */
  borrowCachedBlock(piece: number, begin: number, length: number): Uint8Array | null {
    const key = piece * this.chunksPerPiece + Math.floor(begin / CHUNK_BYTES)
    const from = begin % CHUNK_BYTES
    const chunk = this.memoryChunkByKey.get(key)
    if (chunk === undefined) return null
    if (from + length > CHUNK_BYTES) return this.copyAcrossChunks(key, from, length)
    this.memorySlab.pinChunk(chunk)
    const at = chunk * CHUNK_BYTES + from
    return this.memorySlab.bytes.subarray(at, at + length)
  }

  /** Schedules a disk read. The backend's `onPieceLoaded` or `onPieceReadError` is called afterwards. */
  loadBlockIntoCache(piece: number, begin: number, length: number): void {
    if (this.chunkKeysToRead.size === 0) setImmediate(() => this.startQueuedReads())
    const first = piece * this.chunksPerPiece
    const last = first + Math.floor((begin + length - 1) / CHUNK_BYTES)
    for (let key = first + Math.floor(begin / CHUNK_BYTES); key <= last; key++) this.chunkKeysToRead.add(key)
  }

  /** Retries pending reads after memory has become available. */
  retryPendingReads(): void {
    if (this.chunkKeysToRead.size > 0) this.startQueuedReads()
  }

  /** Invalidates the cached chunks of a piece, or of all pieces if `piece` is null. */
  invalidate(piece: number | null): void {
    for (const key of this.memoryChunkByKey.keys())
      if (piece === null || this.pieceOfChunkKey(key) === piece) this.evictChunk(key)
    for (const key of this.chunkKeysBeingRead)
      if (piece === null || this.pieceOfChunkKey(key) === piece) this.chunkKeysBeingRead.delete(key)
    if (piece === null) this.chunkKeysToRead.clear()
  }

  /**
   * Copies a range that crosses a chunk boundary. This is allowed, but requests for aligned blocks never need
   * it.
   */
  private copyAcrossChunks(key: number, from: number, length: number): Uint8Array | null {
    const bytes = Buffer.allocUnsafeSlow(length)
    for (let done = 0; done < length; key++) {
      const chunk = this.memoryChunkByKey.get(key)
      if (chunk === undefined) return null
      const at = chunk * CHUNK_BYTES + (done === 0 ? from : 0)
      const end = Math.min((chunk + 1) * CHUNK_BYTES, at + length - done)
      done += this.memorySlab.bytes.copy(bytes, done, at, end)
    }
    return bytes
  }

  private evictChunk(key: number): void {
    const chunk = this.memoryChunkByKey.get(key)
    if (chunk === undefined) return
    this.memoryChunkByKey.delete(key)
    this.memorySlab.removeChunkFromCache(chunk)
  }

  private startQueuedReads(): void {
    const cachedPieces = new Set<number>()
    let run: number[] = []
    let first = 0
    for (const key of [...this.chunkKeysToRead].sort((a, b) => a - b)) {
      if (this.memoryChunkByKey.has(key)) cachedPieces.add(this.pieceOfChunkKey(key))
      else if (!this.chunkKeysBeingRead.has(key)) {
        const chunk = this.memorySlab.allocateReadCacheChunk(this, key)
        // Stop if no cache chunk is free. The remaining reads are retried when memory becomes available.
        if (chunk === -1) break
        this.chunkKeysBeingRead.add(key)
        const isAdjacent =
          key === first + run.length && this.pieceOfChunkKey(key) === this.pieceOfChunkKey(first)
        if (run.length > 0 && (!isAdjacent || run.length === MAX_CHUNKS_PER_READ)) {
          void this.readChunks(first, run)
          run = []
        }
        if (run.length === 0) first = key
        run.push(chunk)
      }
      this.chunkKeysToRead.delete(key)
    }
    if (run.length > 0) void this.readChunks(first, run)
    for (const piece of cachedPieces) this.backend.onPieceLoaded(piece)
  }

  private async readChunks(first: number, chunks: readonly number[]): Promise<void> {
    const piece = this.pieceOfChunkKey(first)
    const begin = (first % this.chunksPerPiece) * CHUNK_BYTES
    let bytesLeft = this.backend.pieceBytes(piece) - begin
    const views = chunks.map((chunk) => {
      const at = chunk * CHUNK_BYTES
      const length = Math.min(CHUNK_BYTES, bytesLeft)
      bytesLeft -= length
      return this.memorySlab.bytes.subarray(at, at + length)
    })
    const error = await this.backend.read(piece, begin, views).then(
      () => null,
      (reason: Error) => reason,
    )
    for (const [i, chunk] of chunks.entries()) {
      // Cache the chunk only if it is still wanted: the torrent may have been closed, or the piece
      // invalidated, during the read.
      const wanted = this.chunkKeysBeingRead.delete(first + i)
      if (wanted && error === null) this.memoryChunkByKey.set(first + i, chunk)
      else this.memorySlab.removeChunkFromCache(chunk)
      this.memorySlab.unpinChunk(chunk)
    }
    if (error === null) this.backend.onPieceLoaded(piece)
    else this.backend.onPieceReadError(piece, error)
  }

  private pieceOfChunkKey(key: number): number {
    return Math.floor(key / this.chunksPerPiece)
  }
}
