// In-memory LogDisk for tests and the simulator. It can delay writes, inject failures, and lose unsynced data
// in a crash. It has no clock or randomness: the caller decides when writes complete and what a crash leaves.

import type { BlobWriter, KeyValue, LogDisk, Pair } from './disk.ts'
import { MARK_SLOT_BYTES } from './disk.ts'
import { LogLocked } from './log.ts'

type UnsyncedWrite = { readonly puts: readonly [string, Uint8Array][]; readonly deletes: readonly string[] }

/** Specifies which unsynced data survives a crash. */
export type CrashOptions = {
  /** Returns true if an unsynced write, indexed from the oldest, survives. By default none does. */
  readonly survives?: (index: number, count: number) => boolean
  /**
   * True if unsynced writes to the mark file (the log's checkpoint) survive. Defaults to true, as when only
   * the process is killed.
   */
  readonly keepsUnsyncedMark?: boolean
}

export type MemoryDisk = LogDisk & {
  /** Makes writes fail. With 'fails-but-lands', the data is written before the error is thrown. */
  fault: 'none' | 'full' | 'fails' | 'fails-but-lands'
  /** Awaited after a write becomes visible and before it is durable, to simulate disk latency. */
  delay: (() => Promise<void>) | null
  /** Number of writes, for tests that assert that nothing was written. `syncs` counts the synced ones. */
  writes: number
  syncs: number
  /** Simulates a crash and returns the disk after the reboot. Writes to the old disk never complete. */
  crash(what?: CrashOptions): MemoryDisk
  /** All stored values by hex key, so that tests can corrupt them. */
  readonly values: Map<string, Uint8Array>
  readonly blobs: Map<string, Uint8Array>
}

export const memoryDisk = (name = 'memory'): MemoryDisk => new InMemoryDisk(name)

class InMemoryDisk implements MemoryDisk {
  readonly location: string
  fault: MemoryDisk['fault'] = 'none'
  delay: MemoryDisk['delay'] = null
  writes = 0
  syncs = 0
  values = new Map<string, Uint8Array>()
  blobs = new Map<string, Uint8Array>()
  private durableValues = new Map<string, Uint8Array>()
  private unsyncedWrites: UnsyncedWrite[] = []
  private mark: Uint8Array | null = null
  private durableMark: Uint8Array | null = null
  private claimed = false
  private isStoreOpen = false
  private crashed = false
  private bootCount = 1

  constructor(location: string) {
    this.location = location
  }

  async prepareDirectory(): Promise<boolean> {
    const isNew = !this.claimed
    this.claimed = true
    return isNew
  }

  async openStore(): Promise<KeyValue> {
    if (this.isStoreOpen) throw new LogLocked(this.location, 'this process')
    if (this.fault === 'full') throw new Error('ENOSPC: no space left')
    this.isStoreOpen = true
    return {
      write: (puts, deletes, sync) => this.write(puts, deletes, sync),
      get: (key) => this.values.get(toHex(key)),
      range: (from, to) => this.range(toHex(from), toHex(to)),
      reclaim: async () => {},
      close: async () => {
        this.isStoreOpen = false
      },
    }
  }

  private async write(puts: readonly Pair[], deletes: readonly Uint8Array[], sync: boolean): Promise<void> {
    this.writes++
    if (this.crashed) return new Promise(() => {})
    if (this.fault === 'full') throw new Error('ENOSPC: no space left on device')
    if (this.fault === 'fails') throw new Error('EIO: i/o error')
    const write: UnsyncedWrite = {
      puts: puts.map(({ key, value }) => [toHex(key), Uint8Array.from(value)]),
      deletes: deletes.map(toHex),
    }
    applyWrite(this.values, write)
    this.unsyncedWrites.push(write)
    if (this.delay !== null) await this.delay()
    if (this.crashed) return new Promise(() => {})
    if (this.fault === 'fails-but-lands') throw new Error('EIO: i/o error')
    if (!sync) return
    this.syncs++
    for (const w of this.unsyncedWrites) applyWrite(this.durableValues, w)
    this.unsyncedWrites = []
  }

  private async *range(from: string, to: string): AsyncGenerator<Pair> {
    for (const key of [...this.values.keys()].filter((k) => k >= from && k < to).sort())
      yield { key: Uint8Array.from(Buffer.from(key, 'hex')), value: this.values.get(key)! }
  }

  crash(what: CrashOptions = {}): MemoryDisk {
    this.crashed = true
    const next = new InMemoryDisk(this.location)
    next.claimed = this.claimed
    next.bootCount = this.bootCount + 1
    next.durableValues = new Map(this.durableValues)
    this.unsyncedWrites.forEach((w, i) => {
      if (what.survives?.(i, this.unsyncedWrites.length) ?? false) applyWrite(next.durableValues, w)
    })
    next.values = new Map(next.durableValues)
    next.mark = what.keepsUnsyncedMark === false ? this.durableMark : this.mark
    next.durableMark = next.mark
    next.blobs = new Map(this.blobs)
    return next
  }

  readMark(): Uint8Array | null {
    return this.mark === null ? null : Uint8Array.from(this.mark)
  }
  writeMark(slot: number, bytes: Uint8Array): void {
    if (this.crashed) return
    this.mark = this.mark === null ? new Uint8Array(2 * MARK_SLOT_BYTES) : Uint8Array.from(this.mark)
    this.mark.set(bytes, slot * MARK_SLOT_BYTES)
  }
  async syncMark(): Promise<void> {
    this.durableMark = this.mark
  }

  async createBlob(name: string): Promise<BlobWriter> {
    const parts: Uint8Array[] = []
    const failing = (): void => {
      if (this.fault !== 'none') throw new Error(this.fault === 'full' ? 'ENOSPC' : 'EIO')
    }
    return {
      write: async (more) => {
        failing()
        for (const p of more) parts.push(Uint8Array.from(p))
        if (!this.crashed) this.blobs.set(`${name}.part`, Buffer.concat(parts))
      },
      finish: async () => {
        failing()
        if (this.crashed) return new Promise(() => {})
        this.blobs.delete(`${name}.part`)
        this.blobs.set(name, Buffer.concat(parts))
      },
      abort: async () => {
        this.blobs.delete(`${name}.part`)
      },
    }
  }
  async readBlob(name: string): Promise<AsyncIterable<Uint8Array> | null> {
    const blob = this.blobs.get(name)
    if (blob === undefined) return null
    return (async function* () {
      for (let at = 0; at < blob.byteLength; at += 1000) yield blob.subarray(at, at + 1000)
    })()
  }
  async listBlobs(): Promise<string[]> {
    return [...this.blobs.keys()]
  }
  async removeBlob(name: string): Promise<void> {
    if (!this.crashed) this.blobs.delete(name)
  }

  bootNumber(): number {
    return this.bootCount
  }
  async release(): Promise<void> {
    this.isStoreOpen = false
  }
  async destroy(): Promise<void> {
    this.claimed = false
    this.values.clear()
    this.durableValues.clear()
    this.blobs.clear()
    this.unsyncedWrites = []
    this.mark = this.durableMark = null
  }
}

const toHex = (key: Uint8Array): string =>
  Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('hex')

const applyWrite = (map: Map<string, Uint8Array>, write: UnsyncedWrite): void => {
  for (const key of write.deletes) map.delete(key)
  for (const [key, value] of write.puts) map.set(key, value)
}
