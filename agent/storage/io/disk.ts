// Disk resources shared by all torrents in a process: the memory slab for blocks, open file handles and
// hashing threads. It also divides the memory among downloading torrents. Per-torrent state is in
// `TorrentStore` (agent/storage/store.ts).

import { FileHandleCache } from '../fs/handles.ts'
import { CHUNK_BYTES, MemorySlab } from '../fs/memory.ts'
import type { Preallocate } from '../fs/preallocate.ts'
import type { WriteBoundary } from '../guard/boundary.ts'
import { LedgerRegistry } from '../guard/registry.ts'
import { HashBatcher } from './hashing/batcher.ts'
import { HashPool } from './hashing/pool.ts'

export type DiskOptions = {
  /** Total memory for incoming blocks and the read cache, across all torrents. */
  readonly bufferMemoryBytes?: number
  readonly maxOpenFiles?: number
  /** Rehash every completed file from disk, even if only the agent wrote to it. */
  readonly rehashCompletedFiles?: boolean
  /** Allocates a file's full size before the first write. Without it, files are sparse. */
  readonly preallocate?: Preallocate | null
  /** Where torrents may write. Without it, each torrent stays inside its own directory. */
  readonly boundary?: WriteBoundary
}

const DEFAULT_BUFFER_MEMORY_BYTES = 48 * 1024 * 1024
const DEFAULT_MAX_OPEN_FILES = 128
/**
 * Maximum memory, in 64 KiB chunks, that is budgeted for one piece. Larger pieces are written as they arrive.
 */
const MAX_BUDGET_CHUNKS_PER_PIECE = 64
/** Fraction of the memory that incoming blocks may use. */
const INCOMING_MEMORY_FRACTION = 0.75
/**
 * Number of pieces that each torrent may always download at once. If they exceed the torrent's share of
 * memory, they are written to disk before they are complete.
 */
const MIN_CONCURRENT_PIECES = 2

/** A torrent's store, as a consumer of the shared memory. */
export type MemoryConsumer = {
  /** Piece length, which determines the memory that a partial piece needs. */
  readonly pieceLengthBytes: number
  /** Sets the maximum number of pieces that the torrent may download at once. */
  setMaxPartialPieces(pieces: number): void
  onMemoryAvailable(): void
}

export class SharedDiskResources {
  readonly slab: MemorySlab
  readonly fileHandles: FileHandleCache
  readonly registry: LedgerRegistry
  readonly hashPool = new HashPool()
  readonly hashBatcher = new HashBatcher()
  readonly rehashCompletedFiles: boolean
  readonly preallocate: Preallocate | null
  /** Called when a buffer becomes available after an incoming block could not get one. */
  onMemoryAvailable: () => void = () => {}
  private readonly memoryConsumers = new Set<MemoryConsumer>()
  /** The stores of the torrents that are still downloading. */
  private readonly downloadingConsumers = new Set<MemoryConsumer>()

  constructor({
    bufferMemoryBytes,
    maxOpenFiles,
    rehashCompletedFiles,
    preallocate,
    boundary,
  }: DiskOptions = {}) {
    this.registry = new LedgerRegistry(boundary)
    this.rehashCompletedFiles = rehashCompletedFiles ?? false
    this.preallocate = preallocate ?? null
    this.slab = new MemorySlab(bufferMemoryBytes ?? DEFAULT_BUFFER_MEMORY_BYTES)
    this.fileHandles = new FileHandleCache(maxOpenFiles ?? DEFAULT_MAX_OPEN_FILES)
    this.slab.onMemoryAvailable = () => {
      for (const consumer of this.memoryConsumers) consumer.onMemoryAvailable()
      this.onMemoryAvailable()
    }
  }

  /** The shared buffer that incoming blocks are copied into. */
  get bufferSlab(): Buffer {
    return this.slab.bytes
  }

  /** Returns a block that was borrowed from the read cache, after the socket has written it. */
  returnBorrowedBlock(bytes: Uint8Array): void {
    const { buffer, byteOffset } = this.slab.bytes
    if (bytes.buffer === buffer)
      this.slab.unpinChunk(Math.floor((bytes.byteOffset - byteOffset) / CHUNK_BYTES))
  }

  /**
   * Registers a store and whether it is downloading. Downloading stores share the memory equally and are
   * notified whenever their share changes.
   */
  register(consumer: MemoryConsumer, isDownloading: boolean): void {
    this.memoryConsumers.add(consumer)
    if (isDownloading === this.downloadingConsumers.has(consumer)) return
    if (isDownloading) this.downloadingConsumers.add(consumer)
    else this.downloadingConsumers.delete(consumer)
    this.rebalanceMemory()
  }

  unregister(consumer: MemoryConsumer): void {
    this.memoryConsumers.delete(consumer)
    if (this.downloadingConsumers.delete(consumer)) this.rebalanceMemory()
  }

  private rebalanceMemory(): void {
    const chunks = Math.floor(
      (this.slab.chunksCount * INCOMING_MEMORY_FRACTION) / this.downloadingConsumers.size,
    )
    this.hashBatcher.maxBatchBytes = (chunks * CHUNK_BYTES) / 2
    for (const consumer of this.downloadingConsumers) {
      const needs = Math.min(MAX_BUDGET_CHUNKS_PER_PIECE, Math.ceil(consumer.pieceLengthBytes / CHUNK_BYTES))
      consumer.setMaxPartialPieces(Math.max(MIN_CONCURRENT_PIECES, Math.floor(chunks / needs)))
    }
  }

  async close(): Promise<void> {
    await this.hashPool.close()
    await this.fileHandles.close()
  }
}
