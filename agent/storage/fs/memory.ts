// A fixed-size memory slab shared by the torrents on one disk, divided into 64 KiB chunks. It holds incoming
// blocks and the read cache for uploads. Cached chunks are evicted to make space for incoming blocks.

/** A chunk holds four blocks. Pieces never share a chunk, so a piece's last chunk may be partly empty. */
export const CHUNK_BYTES = 64 * 1024
const NO_CHUNK = -1
/**
 * Offset of the first chunk. Large Node buffers start 16 bytes after a page boundary. There, AMD CPUs copy
 * from the page cache at a third of their speed, because `rep movsb` is slow if the destination is less than
 * 64 bytes after the source, modulo 4096.
 */
const FIRST_CHUNK_OFFSET_BYTES = 1024
/**
 * Maximum fraction of the chunks for incoming blocks. The same limit applies to chunks that are pinned for
 * uploads, so that downloads and uploads cannot starve each other.
 */
const MAX_SLAB_FRACTION_PER_USE = 0.75
/**
 * Maximum number of spare chunks: cached chunks that were already sent, or were downloaded and not yet
 * requested. The limit is low because the OS page cache also has the data, and reusing recent memory is
 * faster.
 */
const MAX_SPARE_CHUNKS = 64

/** Owner of cached chunks, which is notified when one of them is evicted. */
export type ChunkOwner = { evictFromCache(key: number): void }

export class MemorySlab {
  readonly bytes: Buffer
  readonly chunksCount: number
  private readonly freeChunkStack: number[]
  /** The owner of each cached chunk, its key there, and the set that has the chunk while it is not pinned. */
  private readonly cacheEntries: ({ owner: ChunkOwner; key: number; lru: Set<number> } | null)[]
  private readonly pinCountByChunk: Int32Array
  /** The cached chunks that no socket is reading, oldest first. Spare chunks are evicted first. */
  private readonly spareChunks = new Set<number>()
  private readonly unsentChunks = new Set<number>()
  private downloadChunkCount = 0
  private pinnedChunkCount = 0
  /** True if an allocation failed, so that `onMemoryAvailable` is due when a chunk becomes available. */
  private allocationFailed = false
  /** Called when a chunk becomes available after an allocation has failed. */
  onMemoryAvailable: () => void = () => {}

  constructor(bytes: number) {
    const count = Math.max(4, Math.floor(bytes / CHUNK_BYTES))
    this.chunksCount = count
    const totalBytes = FIRST_CHUNK_OFFSET_BYTES + count * CHUNK_BYTES
    this.bytes = Buffer.from(new ArrayBuffer(totalBytes), FIRST_CHUNK_OFFSET_BYTES)
    // The free list is a stack with the lowest chunks on top, so pages that are never needed stay untouched.
    this.freeChunkStack = Array.from({ length: count }, (_, i) => count - 1 - i)
    this.cacheEntries = new Array(count).fill(null)
    this.pinCountByChunk = new Int32Array(count)
  }

  /**
   * Allocates a chunk for incoming blocks. Returns its index, or -1 if none is available; `onMemoryAvailable`
   * is then called later.
   */
  allocateDownloadChunk(): number {
    const chunk = this.takeChunk(this.downloadChunkCount)
    if (chunk !== NO_CHUNK) this.downloadChunkCount++
    return chunk
  }

  /** Frees a chunk that was allocated for incoming blocks, and discards its contents. */
  freeDownloadChunk(chunk: number): void {
    this.downloadChunkCount--
    this.returnToFreeList(chunk)
  }

  /** Moves a chunk of downloaded blocks into the read cache, where it stays until it is evicted. */
  moveToCache(chunk: number, owner: ChunkOwner, key: number): void {
    this.downloadChunkCount--
    this.cacheEntries[chunk] = { owner, key, lru: this.spareChunks }
    this.addToLru(chunk)
  }

  /**
   * Allocates a pinned cache chunk for a disk read. Returns its index, or -1 if none is available;
   * `onMemoryAvailable` is then called later.
   */
  allocateReadCacheChunk(owner: ChunkOwner, key: number): number {
    const chunk = this.takeChunk(this.pinnedChunkCount)
    if (chunk !== NO_CHUNK) {
      this.cacheEntries[chunk] = { owner, key, lru: this.unsentChunks }
      this.pinCountByChunk[chunk] = 1
      this.pinnedChunkCount++
    }
    return chunk
  }

  /** Pins a cached chunk while a socket reads it, so that it cannot be reused. */
  pinChunk(chunk: number): void {
    if (this.pinCountByChunk[chunk]!++ > 0) return
    this.pinnedChunkCount++
    const entry = this.cacheEntries[chunk]!
    entry.lru.delete(chunk)
    entry.lru = this.spareChunks
  }

  /** Unpins a chunk after a socket write or disk read has finished with it. */
  unpinChunk(chunk: number): void {
    if (--this.pinCountByChunk[chunk]! > 0) return
    this.pinnedChunkCount--
    if (this.cacheEntries[chunk] === null) this.returnToFreeList(chunk)
    else this.addToLru(chunk)
  }

  /** Removes a chunk from the cache. If a socket is still reading it, it is freed when it is unpinned. */
  removeChunkFromCache(chunk: number): void {
    this.cacheEntries[chunk]?.lru.delete(chunk)
    this.cacheEntries[chunk] = null
    if (this.pinCountByChunk[chunk] === 0) this.returnToFreeList(chunk)
  }

  /** Takes a free chunk, or evicts one, for a use that already has `usedCount` chunks. */
  private takeChunk(usedCount: number): number {
    if (usedCount < this.chunksCount * MAX_SLAB_FRACTION_PER_USE) {
      const chunk =
        this.freeChunkStack.pop() ?? this.evictOldest(this.spareChunks) ?? this.evictOldest(this.unsentChunks)
      if (chunk !== undefined) return chunk
    }
    this.allocationFailed = true
    return NO_CHUNK
  }

  private evictOldest(chunks: Set<number>): number | undefined {
    const [chunk] = chunks
    if (chunk === undefined) return undefined
    chunks.delete(chunk)
    const { owner, key } = this.cacheEntries[chunk]!
    owner.evictFromCache(key)
    this.cacheEntries[chunk] = null
    return chunk
  }

  private returnToFreeList(chunk: number): void {
    this.freeChunkStack.push(chunk)
    this.notifyMemoryAvailable()
  }

  private notifyMemoryAvailable(): void {
    if (!this.allocationFailed) return
    this.allocationFailed = false
    queueMicrotask(this.onMemoryAvailable)
  }

  private addToLru(chunk: number): void {
    this.cacheEntries[chunk]!.lru.add(chunk)
    if (this.spareChunks.size > MAX_SPARE_CHUNKS) this.returnToFreeList(this.evictOldest(this.spareChunks)!)
    this.notifyMemoryAvailable()
  }
}
