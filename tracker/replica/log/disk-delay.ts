// Fault injection that delays the log's writes without losing or reordering them.

import { setTimeout as wait } from 'node:timers/promises'
import type { LogDisk } from './disk.ts'

export class DiskDelay {
  private delayMs = 0
  private untilMs = 0

  /** Delays each write by `delayMs` for the next `forMs`. A `forMs` of 0 ends the fault. */
  begin(delayMs: number, forMs: number): void {
    this.delayMs = delayMs
    this.untilMs = performance.now() + forMs
  }

  async wait(): Promise<void> {
    const leftMs = this.untilMs - performance.now()
    if (leftMs > 0) await wait(Math.min(this.delayMs, leftMs))
  }
}

/** Patches `disk` so that its store waits for the injected delay before each write. */
export function withDiskDelay(disk: LogDisk, diskDelay: DiskDelay): LogDisk {
  const open = disk.openStore.bind(disk)
  disk.openStore = async () => {
    const store = await open()
    const write = store.write.bind(store)
    store.write = async (...args) => {
      await diskDelay.wait()
      await write(...args)
    }
    return store
  }
  return disk
}
