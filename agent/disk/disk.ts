// What all torrents of a process share of disk and memory: one slab for blocks, open files, and how many
// pieces each torrent may have in memory at once. Refuses: to know torrents; each has a `Store` (store.ts).

import { Handles } from './handles.ts'
import { Company } from './hashing/company.ts'
import { HashPool } from './hashing/pool.ts'
import { CHUNK_BYTES, Memory } from './memory.ts'
import type { Boundary } from './ownership/boundary.ts'
import { Registry } from './ownership/registry.ts'
import type { Preallocate } from './preallocate.ts'

export type DiskOptions = {
  /** For blocks on their way in and for what peers are served from, all torrents together. */
  readonly memoryBytes?: number
  readonly openFilesMost?: number
  /** Files that have become whole are read back in full, whoever has written them. */
  readonly recheckAll?: boolean
  /** Gives a file all its room before it is written to; without it files are sparse. */
  readonly preallocate?: Preallocate | null
  /** Where torrents may write. Without it, each torrent stays inside its own directory. */
  readonly boundary?: Boundary
}

const MEMORY_BYTES = 48 * 1024 * 1024
const OPEN_FILES_MOST = 128
/** Of a piece that goes to disk as it comes. */
const LARGE_PIECE_CHUNKS = 64
/** Blocks on their way in may fill three quarters of the memory. */
const ARRIVING_SHARE = 0.75
/** A torrent has these whatever its share is; then pieces begun go to disk before they are whole. */
const PIECES_LEAST = 2

/** A torrent's store. */
export type Sharer = {
  /** In the memory while it is on its way in. */
  readonly pieceLengthBytes: number
  /** It may have so many pieces on their way in. */
  buffers(pieces: number): void
  room(): void
}

export class Disk {
  readonly slab: Memory
  readonly handles: Handles
  readonly registry: Registry
  readonly hashing = new HashPool()
  readonly company = new Company()
  readonly recheckAll: boolean
  readonly preallocate: Preallocate | null
  /** There is room again after a `place` of -1. */
  onRoom: () => void = () => {}
  private readonly sharers = new Set<Sharer>()
  /** Of those, the ones that lack pieces. */
  private readonly loading = new Set<Sharer>()

  constructor({ memoryBytes, openFilesMost, recheckAll, preallocate, boundary }: DiskOptions = {}) {
    this.registry = new Registry(boundary)
    this.recheckAll = recheckAll ?? false
    this.preallocate = preallocate ?? null
    this.slab = new Memory(memoryBytes ?? MEMORY_BYTES, false)
    this.handles = new Handles(openFilesMost ?? OPEN_FILES_MOST)
    this.slab.onRoom = () => {
      for (const sharer of this.sharers) sharer.room()
      this.onRoom()
    }
  }

  /** Where `Store.place` points to. */
  get memory(): Buffer {
    return this.slab.bytes
  }

  /** What `Store.lend` gave, once its socket has taken it. */
  release(bytes: Uint8Array): void {
    const { buffer, byteOffset } = this.slab.bytes
    if (bytes.buffer === buffer) this.slab.release(Math.floor((bytes.byteOffset - byteOffset) / CHUNK_BYTES))
  }

  /** Each torrent that lacks pieces has its share of the memory: told at once, and when it changes. */
  share(sharer: Sharer, loads: boolean): void {
    this.sharers.add(sharer)
    if (loads === this.loading.has(sharer)) return
    if (loads) this.loading.add(sharer)
    else this.loading.delete(sharer)
    this.tell()
  }

  leave(sharer: Sharer): void {
    this.sharers.delete(sharer)
    if (this.loading.delete(sharer)) this.tell()
  }

  private tell(): void {
    const chunks = Math.floor((this.slab.chunksCount * ARRIVING_SHARE) / this.loading.size)
    this.company.bytesMost = (chunks * CHUNK_BYTES) / 2
    for (const sharer of this.loading) {
      const needs = Math.min(LARGE_PIECE_CHUNKS, Math.ceil(sharer.pieceLengthBytes / CHUNK_BYTES))
      sharer.buffers(Math.max(PIECES_LEAST, Math.floor(chunks / needs)))
    }
  }

  async close(): Promise<void> {
    await this.hashing.close()
    await this.handles.close()
  }
}
