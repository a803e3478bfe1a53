// Disk resources shared by all torrents in a process: the memory slab for blocks, open file handles and
// hashing threads. It also divides the memory among downloading torrents. Per-torrent state is in `Store`
// (agent/storage/store.ts).

import { FileHandleCache } from '../fs/handles.ts'
import { CHUNK_BYTES, MemorySlab } from '../fs/memory.ts'
import type { Preallocate } from '../fs/preallocate.ts'
import type { Boundary } from '../guard/boundary.ts'
import { Registry } from '../guard/registry.ts'
import { HashBatcher } from '../hashing/batcher.ts'
import { HashPool } from '../hashing/pool.ts'

export type DiskOptions = {
  /** Total memory for incoming blocks and the read cache, across all torrents. */
  readonly memoryBytes?: number
  readonly maxOpenFiles?: number
  /** Rehash every completed file from disk, even if only the agent wrote to it. */
  readonly recheckAll?: boolean
  /** Allocates a file's full size before the first write. Without it, files are sparse. */
  readonly preallocate?: Preallocate | null
  /** Where torrents may write. Without it, each torrent stays inside its own directory. */
  readonly boundary?: Boundary
}

const DEFAULT_MEMORY_BYTES = 48 * 1024 * 1024
const DEFAULT_MAX_OPEN_FILES = 128
/** Memory budget, in chunks, of a large piece that is written as it arrives. */
const LARGE_PIECE_CHUNKS = 64
/** Fraction of the memory that incoming blocks may use. */
const INCOMING_MEMORY_FRACTION = 0.75
/**
 * Number of pieces that each torrent may always download at once. If they exceed the torrent's share of
 * memory, they are written to disk before they are complete.
 */
const MIN_PARTIAL_PIECES = 2

/** A torrent's store, as a consumer of the shared memory. */
export type MemoryConsumer = {
  /** Piece length, which determines the memory that a partial piece needs. */
  readonly pieceLengthBytes: number
  /** Sets the maximum number of pieces that the torrent may download at once. */
  setMaxPartialPieces(pieces: number): void
  onMemoryAvailable(): void
}

export class Disk {
  readonly slab: MemorySlab
  readonly handles: FileHandleCache
  readonly registry: Registry
  readonly hashPool = new HashPool()
  readonly hashBatcher = new HashBatcher()
  readonly recheckAll: boolean
  readonly preallocate: Preallocate | null
  /** Called when memory becomes available after `offsetFor` returned -1. */
  onMemoryAvailable: () => void = () => {}
  private readonly consumers = new Set<MemoryConsumer>()
  /** The stores of the torrents that are still downloading. */
  private readonly downloadingConsumers = new Set<MemoryConsumer>()

  constructor({ memoryBytes, maxOpenFiles, recheckAll, preallocate, boundary }: DiskOptions = {}) {
    this.registry = new Registry(boundary)
    this.recheckAll = recheckAll ?? false
    this.preallocate = preallocate ?? null
    this.slab = new MemorySlab(memoryBytes ?? DEFAULT_MEMORY_BYTES, false)
    this.handles = new FileHandleCache(maxOpenFiles ?? DEFAULT_MAX_OPEN_FILES)
    this.slab.onMemoryAvailable = () => {
      for (const consumer of this.consumers) consumer.onMemoryAvailable()
      this.onMemoryAvailable()
    }
  }

  /** The buffer that offsets from `Store.offsetFor` refer to. */
  get memory(): Buffer {
    return this.slab.bytes
  }

  /** Releases a buffer from `Store.lend` after the socket has written it. */
  release(bytes: Uint8Array): void {
    const { buffer, byteOffset } = this.slab.bytes
    if (bytes.buffer === buffer) this.slab.release(Math.floor((bytes.byteOffset - byteOffset) / CHUNK_BYTES))
  }

  /**
   * Registers a store and whether it is downloading. Downloading stores share the memory equally and are
   * notified whenever their share changes.
   */
  register(consumer: MemoryConsumer, isDownloading: boolean): void {
    this.consumers.add(consumer)
    if (isDownloading === this.downloadingConsumers.has(consumer)) return
    if (isDownloading) this.downloadingConsumers.add(consumer)
    else this.downloadingConsumers.delete(consumer)
    this.rebalanceMemory()
  }

  unregister(consumer: MemoryConsumer): void {
    this.consumers.delete(consumer)
    if (this.downloadingConsumers.delete(consumer)) this.rebalanceMemory()
  }

  private rebalanceMemory(): void {
    const chunks = Math.floor(
      (this.slab.chunksCount * INCOMING_MEMORY_FRACTION) / this.downloadingConsumers.size,
    )
    this.hashBatcher.maxBytes = (chunks * CHUNK_BYTES) / 2
    for (const consumer of this.downloadingConsumers) {
      const needs = Math.min(LARGE_PIECE_CHUNKS, Math.ceil(consumer.pieceLengthBytes / CHUNK_BYTES))
      consumer.setMaxPartialPieces(Math.max(MIN_PARTIAL_PIECES, Math.floor(chunks / needs)))
    }
  }

  async close(): Promise<void> {
    await this.hashPool.close()
    await this.handles.close()
  }
}
