// Disk resources shared by all torrents in a process: memory for blocks, open file handles and hashing
// threads. Each disk has its own, because an unresponsive disk never returns them. Unused memory costs
// nothing, and the downloads on all disks share one budget. Per-torrent state is in `TorrentStore`
// (storage/store.ts).

import { FileHandleCache } from '../fs/handles.ts'
import { CHUNK_BYTES, MemorySlab } from '../fs/memory.ts'
import { PerDisk } from '../fs/mount-points.ts'
import type { Preallocate } from '../fs/preallocate.ts'
import { SpaceReserve } from '../fs/space-reserve.ts'
import type { WriteBoundary } from '../guard/boundary.ts'
import { LedgerRegistry } from '../guard/registry.ts'
import { HashBatcher } from './hashing/batcher.ts'
import { HashPool } from './hashing/pool.ts'

export type DiskOptions = {
  /** Memory for incoming blocks and the read cache, across all torrents on one disk. */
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
/**
 * This many files in a piece count as one more chunk. Tiny files are slow to create, so further pieces would
 * only wait in memory.
 */
const FILES_PER_BUDGET_CHUNK = 8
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
  /** The average number of files in a piece. */
  readonly filesPerPiece: number
  readonly slab: MemorySlab
  /** Sets the maximum number of pieces that the torrent may download at once. */
  setMaxPartialPieces(pieces: number): void
  onMemoryAvailable(): void
}

export class SharedDiskResources {
  readonly slabs: PerDisk<MemorySlab>
  readonly fileHandles: PerDisk<FileHandleCache>
  readonly registry: LedgerRegistry
  readonly spaceReserve = new SpaceReserve()
  readonly hashPool = new HashPool()
  readonly hashBatcher = new HashBatcher()
  readonly rehashCompletedFiles: boolean
  readonly preallocate: Preallocate | null
  /** Called when a buffer becomes available after an incoming block could not get one. */
  onMemoryAvailable: () => void = () => {}
  private readonly memoryConsumers = new Set<MemoryConsumer>()
  /** The stores of the torrents that are still downloading. */
  private readonly downloadingConsumers = new Set<MemoryConsumer>()
  private chunksPerDownload = 0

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
    this.fileHandles = new PerDisk(() => new FileHandleCache(maxOpenFiles ?? DEFAULT_MAX_OPEN_FILES))
    this.slabs = new PerDisk(() => {
      const slab = new MemorySlab(bufferMemoryBytes ?? DEFAULT_BUFFER_MEMORY_BYTES)
      slab.onMemoryAvailable = () => {
        for (const consumer of this.memoryConsumers) consumer.onMemoryAvailable()
        this.onMemoryAvailable()
      }
      return slab
    })
  }

  /** Returns a block that was borrowed from the read cache, after the socket has written it. */
  returnBorrowedBlock(bytes: Uint8Array): void {
    for (const slab of this.slabs.values())
      if (bytes.buffer === slab.bytes.buffer)
        slab.unpinChunk(Math.floor((bytes.byteOffset - slab.bytes.byteOffset) / CHUNK_BYTES))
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
    this.rebalanceMemory(consumer)
  }

  unregister(consumer: MemoryConsumer): void {
    this.memoryConsumers.delete(consumer)
    if (this.downloadingConsumers.delete(consumer)) this.rebalanceMemory(consumer)
  }

  private rebalanceMemory(changed: MemoryConsumer): void {
    const { slab } = changed
    const chunks = Math.floor((slab.chunksCount * INCOMING_MEMORY_FRACTION) / this.downloadingConsumers.size)
    this.hashBatcher.maxBatchBytes = (chunks * CHUNK_BYTES) / 2
    // Among many downloads, one more or less rarely changes the share of the others.
    const affected = chunks === this.chunksPerDownload ? [changed] : this.downloadingConsumers
    this.chunksPerDownload = chunks
    for (const consumer of affected) {
      if (!this.downloadingConsumers.has(consumer)) continue
      const fileChunks = Math.floor(consumer.filesPerPiece / FILES_PER_BUDGET_CHUNK)
      const needs = Math.min(
        MAX_BUDGET_CHUNKS_PER_PIECE,
        Math.ceil(consumer.pieceLengthBytes / CHUNK_BYTES) + fileChunks,
      )
      consumer.setMaxPartialPieces(Math.max(MIN_CONCURRENT_PIECES, Math.floor(chunks / needs)))
    }
  }

  async close(): Promise<void> {
    await this.hashPool.close()
    for (const handles of this.fileHandles.values()) await handles.close()
  }
}
