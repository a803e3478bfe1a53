// A fixed-size memory slab shared by all torrents, divided into 64 KiB chunks. It holds incoming blocks and
// the read cache for uploads. Cached chunks are evicted to make space for incoming blocks.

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
const MAX_EVICT_FIRST_CHUNKS = 64

/** Owner of cached chunks, which is notified when one of them is evicted. */
export type ChunkOwner = { evictFromCache(key: number): void }

export class MemorySlab {
  readonly bytes: Buffer
  readonly chunksCount: number
  private readonly freeChunkStack: Int32Array
  private freeChunkCount: number
  /** The read cache that owns each chunk, or null if the chunk is not cached. */
  private readonly cacheOwnerByChunk: (ChunkOwner | null)[]
  private readonly cacheKeyByChunk: Float64Array
  private readonly pinCountByChunk: Int32Array
  /**
   * LRU list of the cached chunks that no socket is reading. It is circular, with its sentinel at index
   * `chunksCount`.
   */
  private readonly lruNext: Int32Array
  private readonly lruPrevious: Int32Array
  /**
   * 1 for each spare chunk: a cached chunk that was already sent, or downloaded and not yet requested. Spare
   * chunks have their own LRU list (sentinel `chunksCount + 1`) and are evicted first.
   */
  private readonly evictFirstFlagByChunk: Uint8Array
  private evictFirstChunkCount = 0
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
    this.freeChunkStack = Int32Array.from({ length: count }, (_, i) => count - 1 - i)
    this.freeChunkCount = count
    this.cacheOwnerByChunk = new Array(count).fill(null)
    this.cacheKeyByChunk = new Float64Array(count)
    this.pinCountByChunk = new Int32Array(count)
    this.lruNext = new Int32Array(count + 2).fill(NO_CHUNK)
    this.lruPrevious = new Int32Array(count + 2).fill(NO_CHUNK)
    for (const ring of [count, count + 1]) this.lruNext[ring] = this.lruPrevious[ring] = ring
    this.evictFirstFlagByChunk = new Uint8Array(count)
  }

  /**
   * Allocates a chunk for incoming blocks. Returns its index, or -1 if none is available; `onMemoryAvailable`
   * is then called later.
   */
  allocateDownloadChunk(): number {
    const chunk =
      this.downloadChunkCount < this.chunksCount * MAX_SLAB_FRACTION_PER_USE
        ? this.takeFreeOrEvictedChunk()
        : NO_CHUNK
    if (chunk === NO_CHUNK) this.allocationFailed = true
    else this.downloadChunkCount++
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
    this.cacheOwnerByChunk[chunk] = owner
    this.cacheKeyByChunk[chunk] = key
    this.evictFirstFlagByChunk[chunk] = 1
    this.addToLru(chunk)
  }

  /**
   * Allocates a pinned cache chunk for a disk read. Returns its index, or -1 if none is available;
   * `onMemoryAvailable` is then called later.
   */
  allocateReadCacheChunk(owner: ChunkOwner, key: number): number {
    const chunk =
      this.pinnedChunkCount < this.chunksCount * MAX_SLAB_FRACTION_PER_USE
        ? this.takeFreeOrEvictedChunk()
        : NO_CHUNK
    if (chunk === NO_CHUNK) this.allocationFailed = true
    else {
      this.cacheOwnerByChunk[chunk] = owner
      this.cacheKeyByChunk[chunk] = key
      this.pinCountByChunk[chunk] = 1
      this.evictFirstFlagByChunk[chunk] = 0
      this.pinnedChunkCount++
    }
    return chunk
  }

  /** Pins a cached chunk while a socket reads it, so that it cannot be reused. */
  pinChunk(chunk: number): void {
    if (this.pinCountByChunk[chunk]!++ > 0) return
    this.pinnedChunkCount++
    this.removeFromLru(chunk)
    this.evictFirstFlagByChunk[chunk] = 1
  }

  /** Unpins a chunk after a socket write or disk read has finished with it. */
  unpinChunk(chunk: number): void {
    if (--this.pinCountByChunk[chunk]! > 0) return
    this.pinnedChunkCount--
    if (this.cacheOwnerByChunk[chunk] === null) this.returnToFreeList(chunk)
    else this.addToLru(chunk)
  }

  /** Removes a chunk from the cache. If a socket is still reading it, it is freed when it is unpinned. */
  removeChunkFromCache(chunk: number): void {
    this.cacheOwnerByChunk[chunk] = null
    if (this.pinCountByChunk[chunk]! > 0) return
    this.removeFromLru(chunk)
    this.returnToFreeList(chunk)
  }

  private takeFreeOrEvictedChunk(): number {
    if (this.freeChunkCount > 0) return this.freeChunkStack[--this.freeChunkCount]!
    const [first, second] = [this.lruNext[this.chunksCount + 1]!, this.lruNext[this.chunksCount]!]
    const chunk = first < this.chunksCount ? first : second
    if (chunk === this.chunksCount) return NO_CHUNK
    this.evictFromCache(chunk)
    return chunk
  }

  private evictFromCache(chunk: number): void {
    this.removeFromLru(chunk)
    this.cacheOwnerByChunk[chunk]!.evictFromCache(this.cacheKeyByChunk[chunk]!)
    this.cacheOwnerByChunk[chunk] = null
  }

  private returnToFreeList(chunk: number): void {
    this.freeChunkStack[this.freeChunkCount++] = chunk
    this.notifyMemoryAvailable()
  }

  private notifyMemoryAvailable(): void {
    if (!this.allocationFailed) return
    this.allocationFailed = false
    queueMicrotask(this.onMemoryAvailable)
  }

  private addToLru(chunk: number): void {
    const ring = this.chunksCount + this.evictFirstFlagByChunk[chunk]!
    const last = this.lruPrevious[ring]!
    this.lruNext[last] = this.lruPrevious[ring] = chunk
    this.lruPrevious[chunk] = last
    this.lruNext[chunk] = ring
    if (this.evictFirstFlagByChunk[chunk] === 1 && ++this.evictFirstChunkCount > MAX_EVICT_FIRST_CHUNKS) {
      const oldest = this.lruNext[ring]!
      this.evictFromCache(oldest)
      this.returnToFreeList(oldest)
    }
    this.notifyMemoryAvailable()
  }

  private removeFromLru(chunk: number): void {
    if (this.evictFirstFlagByChunk[chunk] === 1) this.evictFirstChunkCount--
    const [before, after] = [this.lruPrevious[chunk]!, this.lruNext[chunk]!]
    this.lruNext[before] = after
    this.lruPrevious[after] = before
  }
}
