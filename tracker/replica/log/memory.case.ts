// In-memory LogDisk for tests. It can delay writes, inject failures, and lose unsynced data
// in a crash. It has no clock or randomness: the caller decides when writes complete and what a crash leaves.

import type { KeyValuePair, KeyValueStore, LogDisk, SnapshotFileWriter } from './disk.ts'
import { CHECKPOINT_SLOT_BYTES } from './disk.ts'
import { LogLocked } from './log.ts'

type UnsyncedWrite = { readonly puts: readonly [string, Uint8Array][]; readonly deletes: readonly string[] }

/** Specifies which unsynced data survives a crash. */
export type CrashOptions = {
  /** Returns true if an unsynced write, indexed from the oldest, survives. By default none does. */
  readonly unsyncedWriteSurvives?: (index: number, count: number) => boolean
  /**
   * True if unsynced writes to the log's checkpoint file survive the crash. Defaults to true, as when only
   * the process is killed.
   */
  readonly keepsUnsyncedCheckpoint?: boolean
}

export type MemoryDisk = LogDisk & {
  /** Makes writes fail. With 'fails-but-lands', the data is written before the error is thrown. */
  injectedWriteFault: 'none' | 'full' | 'fails' | 'fails-but-lands'
  /** Awaited after a write becomes visible and before it is durable, to simulate disk latency. */
  simulateWriteLatency: (() => Promise<void>) | null
  /** Number of writes, for tests that assert that nothing was written.  */
  writeCount: number
  syncedWriteCount: number
  /** Simulates a crash and returns the disk after the reboot. Writes to the old disk never complete. */
  crashAndReboot(what?: CrashOptions): MemoryDisk
  /** All stored values by hex key, so that tests can corrupt them. */
  readonly valuesByHexKey: Map<string, Uint8Array>
  readonly snapshotFilesByName: Map<string, Uint8Array>
}

export function memoryDisk(name = 'memory'): MemoryDisk {
  return new InMemoryDisk(name)
}

class InMemoryDisk implements MemoryDisk {
  readonly location: string
  injectedWriteFault: MemoryDisk['injectedWriteFault'] = 'none'
  simulateWriteLatency: MemoryDisk['simulateWriteLatency'] = null
  writeCount = 0
  syncedWriteCount = 0
  valuesByHexKey = new Map<string, Uint8Array>()
  snapshotFilesByName = new Map<string, Uint8Array>()
  private durableValues = new Map<string, Uint8Array>()
  private unsyncedWrites: UnsyncedWrite[] = []
  private checkpointBytes: Uint8Array | null = null
  private durableCheckpointBytes: Uint8Array | null = null
  private isDirectoryInitialized = false
  private isStoreOpen = false
  private hasCrashed = false

  constructor(location: string) {
    this.location = location
  }

  async initDirectoryIfEmpty(): Promise<boolean> {
    const isNew = !this.isDirectoryInitialized
    this.isDirectoryInitialized = true
    return isNew
  }

  async openStore(): Promise<KeyValueStore> {
    if (this.isStoreOpen) throw new LogLocked(this.location, 'this process')
    if (this.injectedWriteFault === 'full') throw new Error('ENOSPC: no space left')
    this.isStoreOpen = true
    return {
      write: (puts, deletes, sync) => this.write(puts, deletes, sync),
      get: (key) => this.valuesByHexKey.get(toHex(key)),
      range: (from, to) => this.range(toHex(from), toHex(to)),
      reclaimDeletedSpace: async () => {},
      close: async () => {
        this.isStoreOpen = false
      },
    }
  }

  private async write(
    puts: readonly KeyValuePair[],
    deletes: readonly Uint8Array[],
    sync: boolean,
  ): Promise<void> {
    this.writeCount++
    if (this.hasCrashed) return new Promise(() => {})
    if (this.injectedWriteFault === 'full') throw new Error('ENOSPC: no space left on device')
    if (this.injectedWriteFault === 'fails') throw new Error('EIO: i/o error')
    const write: UnsyncedWrite = {
      puts: puts.map(({ key, value }) => [toHex(key), Uint8Array.from(value)]),
      deletes: deletes.map(toHex),
    }
    applyWrite(this.valuesByHexKey, write)
    this.unsyncedWrites.push(write)
    if (this.simulateWriteLatency !== null) await this.simulateWriteLatency()
    if (this.hasCrashed) return new Promise(() => {})
    if (this.injectedWriteFault === 'fails-but-lands') throw new Error('EIO: i/o error')
    if (!sync) return
    this.syncedWriteCount++
    for (const w of this.unsyncedWrites) applyWrite(this.durableValues, w)
    this.unsyncedWrites = []
  }

  private async *range(from: string, to: string): AsyncGenerator<KeyValuePair> {
    for (const key of [...this.valuesByHexKey.keys()].filter((k) => k >= from && k < to).sort())
      yield { key: Uint8Array.from(Buffer.from(key, 'hex')), value: this.valuesByHexKey.get(key)! }
  }

  crashAndReboot(what: CrashOptions = {}): MemoryDisk {
    this.hasCrashed = true
    const next = new InMemoryDisk(this.location)
    next.isDirectoryInitialized = this.isDirectoryInitialized
    next.durableValues = new Map(this.durableValues)
    this.unsyncedWrites.forEach((w, i) => {
      if (what.unsyncedWriteSurvives?.(i, this.unsyncedWrites.length) ?? false)
        applyWrite(next.durableValues, w)
    })
    next.valuesByHexKey = new Map(next.durableValues)
    next.checkpointBytes =
      what.keepsUnsyncedCheckpoint === false ? this.durableCheckpointBytes : this.checkpointBytes
    next.durableCheckpointBytes = next.checkpointBytes
    next.snapshotFilesByName = new Map(this.snapshotFilesByName)
    return next
  }

  readCheckpointFile(): Uint8Array | null {
    return this.checkpointBytes === null ? null : Uint8Array.from(this.checkpointBytes)
  }
  writeCheckpointSlot(slot: number, bytes: Uint8Array): void {
    if (this.hasCrashed) return
    this.checkpointBytes =
      this.checkpointBytes === null
        ? new Uint8Array(2 * CHECKPOINT_SLOT_BYTES)
        : Uint8Array.from(this.checkpointBytes)
    this.checkpointBytes.set(bytes, slot * CHECKPOINT_SLOT_BYTES)
  }
  async syncCheckpointFile(): Promise<void> {
    this.durableCheckpointBytes = this.checkpointBytes
  }

  async createSnapshotFile(name: string): Promise<SnapshotFileWriter> {
    const parts: Uint8Array[] = []
    const failing = (): void => {
      if (this.injectedWriteFault !== 'none')
        throw new Error(this.injectedWriteFault === 'full' ? 'ENOSPC' : 'EIO')
    }
    return {
      write: async (more) => {
        failing()
        for (const p of more) parts.push(Uint8Array.from(p))
        if (!this.hasCrashed) this.snapshotFilesByName.set(`${name}.part`, Buffer.concat(parts))
      },
      finish: async () => {
        failing()
        if (this.hasCrashed) return new Promise(() => {})
        this.snapshotFilesByName.delete(`${name}.part`)
        this.snapshotFilesByName.set(name, Buffer.concat(parts))
      },
      abort: async () => {
        this.snapshotFilesByName.delete(`${name}.part`)
      },
    }
  }
  async readSnapshotFile(name: string): Promise<AsyncIterable<Uint8Array> | null> {
    const blob = this.snapshotFilesByName.get(name)
    if (blob === undefined) return null
    return (async function* () {
      for (let at = 0; at < blob.byteLength; at += 1000) yield blob.subarray(at, at + 1000)
    })()
  }
  async listSnapshotFiles(): Promise<string[]> {
    return [...this.snapshotFilesByName.keys()]
  }
  async removeSnapshotFile(name: string): Promise<void> {
    if (!this.hasCrashed) this.snapshotFilesByName.delete(name)
  }

  async releaseDirectory(): Promise<void> {
    this.isStoreOpen = false
  }
  async deleteAllData(): Promise<void> {
    this.isDirectoryInitialized = false
    this.valuesByHexKey.clear()
    this.durableValues.clear()
    this.snapshotFilesByName.clear()
    this.unsyncedWrites = []
    this.checkpointBytes = this.durableCheckpointBytes = null
  }
}

function toHex(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('hex')
}

function applyWrite(map: Map<string, Uint8Array>, write: UnsyncedWrite): void {
  for (const key of write.deletes) map.delete(key)
  for (const [key, value] of write.puts) map.set(key, value)
}
