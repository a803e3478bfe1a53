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
const SLAB_OFFSET_BYTES = 1024
/**
 * Maximum fraction of the chunks for incoming blocks, and also for chunks lent to sockets. This keeps either
 * use from starving the other.
 */
const MAX_CHUNK_FRACTION = 0.75
/**
 * Maximum number of spare chunks: cached chunks that were already sent, or were downloaded and not yet
 * requested. The limit is low because the OS page cache also has the data, and reusing recent memory is
 * faster.
 */
const MAX_SPARE_CHUNKS = 64

/** Owner of cached chunks. `forget` is called when one of them is evicted. */
export type ChunkOwner = { forget(key: number): void }

export class MemorySlab {
  readonly bytes: Buffer
  readonly chunksCount: number
  private readonly freeChunks: Int32Array
  private freeChunkCount: number
  /** For each cached chunk: its owner, its key, and the number of sockets that are reading it. */
  private readonly owners: (ChunkOwner | null)[]
  private readonly cacheKeys: Float64Array
  private readonly pinCounts: Int32Array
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
  private readonly spareFlags: Uint8Array
  private spareCount = 0
  private incomingCount = 0
  private lentCount = 0
  /** True if an allocation failed, so that `onMemoryAvailable` is due when a chunk becomes available. */
  private allocationFailed = false
  /** Called when a chunk becomes available after an allocation has failed. */
  onMemoryAvailable: () => void = () => {}

  /** If `shared` is set, the slab is a `SharedArrayBuffer` that other threads can hash. */
  constructor(bytes: number, shared: boolean) {
    const count = Math.max(4, Math.floor(bytes / CHUNK_BYTES))
    this.chunksCount = count
    const totalBytes = SLAB_OFFSET_BYTES + count * CHUNK_BYTES
    const memory = shared ? new SharedArrayBuffer(totalBytes) : new ArrayBuffer(totalBytes)
    this.bytes = Buffer.from(memory, SLAB_OFFSET_BYTES)
    // The free list is a stack with the lowest chunks on top, so pages that are never needed stay untouched.
    this.freeChunks = Int32Array.from({ length: count }, (_, i) => count - 1 - i)
    this.freeChunkCount = count
    this.owners = new Array(count).fill(null)
    this.cacheKeys = new Float64Array(count)
    this.pinCounts = new Int32Array(count)
    this.lruNext = new Int32Array(count + 2).fill(NO_CHUNK)
    this.lruPrevious = new Int32Array(count + 2).fill(NO_CHUNK)
    for (const ring of [count, count + 1]) this.lruNext[ring] = this.lruPrevious[ring] = ring
    this.spareFlags = new Uint8Array(count)
  }

  /**
   * Allocates a chunk for incoming blocks. Returns its index, or -1 if none is available; `onMemoryAvailable`
   * is then called later.
   */
  allocate(): number {
    const chunk =
      this.incomingCount < this.chunksCount * MAX_CHUNK_FRACTION ? this.takeFreeOrEvict() : NO_CHUNK
    if (chunk === NO_CHUNK) this.allocationFailed = true
    else this.incomingCount++
    return chunk
  }

  /** Frees a chunk from `allocate` and discards its contents. */
  deallocate(chunk: number): void {
    this.incomingCount--
    this.returnToFreeList(chunk)
  }

  /** Moves a chunk from `allocate` into the read cache, where it stays until it is evicted. */
  moveToCache(chunk: number, owner: ChunkOwner, key: number): void {
    this.incomingCount--
    this.owners[chunk] = owner
    this.cacheKeys[chunk] = key
    this.spareFlags[chunk] = 1
    this.addToLru(chunk)
  }

  /**
   * Allocates a cache chunk for a disk read. It is pinned until the caller calls `release`. Returns its
   * index, or -1 if none is available; `onMemoryAvailable` is then called later.
   */
  allocateForRead(owner: ChunkOwner, key: number): number {
    const chunk = this.lentCount < this.chunksCount * MAX_CHUNK_FRACTION ? this.takeFreeOrEvict() : NO_CHUNK
    if (chunk === NO_CHUNK) this.allocationFailed = true
    else {
      this.owners[chunk] = owner
      this.cacheKeys[chunk] = key
      this.pinCounts[chunk] = 1
      this.spareFlags[chunk] = 0
      this.lentCount++
    }
    return chunk
  }

  /** Pins a cached chunk while a socket reads it, so that it cannot be reused. */
  lend(chunk: number): void {
    if (this.pinCounts[chunk]!++ > 0) return
    this.lentCount++
    this.removeFromLru(chunk)
    this.spareFlags[chunk] = 1
  }

  /** Unpins a chunk after a socket has written it. */
  release(chunk: number): void {
    if (--this.pinCounts[chunk]! > 0) return
    this.lentCount--
    if (this.owners[chunk] === null) this.returnToFreeList(chunk)
    else this.addToLru(chunk)
  }

  /** Removes a chunk from the cache. If a socket is still reading it, it is freed on the last `release`. */
  drop(chunk: number): void {
    this.owners[chunk] = null
    if (this.pinCounts[chunk]! > 0) return
    this.removeFromLru(chunk)
    this.returnToFreeList(chunk)
  }

  private takeFreeOrEvict(): number {
    if (this.freeChunkCount > 0) return this.freeChunks[--this.freeChunkCount]!
    const [first, second] = [this.lruNext[this.chunksCount + 1]!, this.lruNext[this.chunksCount]!]
    const chunk = first < this.chunksCount ? first : second
    if (chunk === this.chunksCount) return NO_CHUNK
    this.forget(chunk)
    return chunk
  }

  private forget(chunk: number): void {
    this.removeFromLru(chunk)
    this.owners[chunk]!.forget(this.cacheKeys[chunk]!)
    this.owners[chunk] = null
  }

  private returnToFreeList(chunk: number): void {
    this.freeChunks[this.freeChunkCount++] = chunk
    this.notifyAvailable()
  }

  private notifyAvailable(): void {
    if (!this.allocationFailed) return
    this.allocationFailed = false
    queueMicrotask(this.onMemoryAvailable)
  }

  private addToLru(chunk: number): void {
    const ring = this.chunksCount + this.spareFlags[chunk]!
    const last = this.lruPrevious[ring]!
    this.lruNext[last] = this.lruPrevious[ring] = chunk
    this.lruPrevious[chunk] = last
    this.lruNext[chunk] = ring
    if (this.spareFlags[chunk] === 1 && ++this.spareCount > MAX_SPARE_CHUNKS) {
      const oldest = this.lruNext[ring]!
      this.forget(oldest)
      this.returnToFreeList(oldest)
    }
    this.notifyAvailable()
  }

  private removeFromLru(chunk: number): void {
    if (this.spareFlags[chunk] === 1) this.spareCount--
    const [before, after] = [this.lruPrevious[chunk]!, this.lruNext[chunk]!]
    this.lruNext[before] = after
    this.lruPrevious[after] = before
  }
}
