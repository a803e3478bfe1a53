// Measures the latency of a synced write, which is the lower bound for committing a change.

import { closeSync, fdatasyncSync, openSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { quantile } from '../../stats/statistics.ts'

export type SyncedWriteLatency = {
  readonly medianMs: number
  readonly p99Ms: number
  readonly writeCount: number
}

/** Times `count` appends of `bytes` to a temporary file in `folder`, each followed by fdatasync. */
export function measureSyncedWrites(folder: string, bytes: number, writeCount: number): SyncedWriteLatency {
  const path = join(folder, 'synced-writes.tmp')
  const fd = openSync(path, 'w')
  const block = new Uint8Array(bytes).fill(1)
  const times: number[] = []
  try {
    for (let i = 0; i < writeCount; i++) {
      const begin = performance.now()
      writeSync(fd, block)
      fdatasyncSync(fd)
      times.push(performance.now() - begin)
    }
  } finally {
    closeSync(fd)
    rmSync(path, { force: true })
  }
  return { medianMs: quantile(times, 0.5), p99Ms: quantile(times, 0.99), writeCount }
}
