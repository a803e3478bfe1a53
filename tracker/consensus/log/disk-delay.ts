// Fault injection that delays the log's writes without losing or reordering them.

import { setTimeout as wait } from 'node:timers/promises'
import type { LogDisk } from './disk.ts'

export class InjectedDiskDelay {
  private delayPerWriteMs = 0
  private delayingEndsAtMs = 0

  /** Delays each write by `delayMs` for the next `forMs`. A `forMs` of 0 ends the fault. */
  startDelayingWrites(delayMs: number, forMs: number): void {
    this.delayPerWriteMs = delayMs
    this.delayingEndsAtMs = performance.now() + forMs
  }

  async waitBeforeWrite(): Promise<void> {
    const leftMs = this.delayingEndsAtMs - performance.now()
    if (leftMs > 0) await wait(Math.min(this.delayPerWriteMs, leftMs))
  }
}

/** Patches `disk` so that its store waits for the injected delay before each write. */
export function withDiskDelay(disk: LogDisk, diskDelay: InjectedDiskDelay): LogDisk {
  const open = disk.openStore.bind(disk)
  disk.openStore = async () => {
    const store = await open()
    const write = store.write.bind(store)
    store.write = async (...args) => {
      await diskDelay.waitBeforeWrite()
      await write(...args)
    }
    return store
  }
  return disk
}
