// Startup helpers: initialize the log of a new cluster, and read the log's tail for the core's cache.

import type { Entry } from '@skep/raft'
import type { LogStore } from './log.ts'

/**
 * Initializes an empty log with the cluster's first configuration, as a snapshot at index 1, term 1.
 * Idempotent.
 */
export async function initializeLog(
  log: Pick<LogStore, 'snapshot' | 'createSnapshot' | 'append'>,
  voters: readonly number[],
  learners: readonly number[] = [],
): Promise<void> {
  if (log.snapshot !== null) return
  const confState = { voters, learners, votersOutgoing: [], learnersNext: [], autoLeave: false }
  const writer = await log.createSnapshot({ index: 1, term: 1, confState }, false)
  const snapshot = await writer.commit()
  await log.append({ hardState: { term: 1, vote: 0, commit: 1 }, entries: [], snapshot })
}

/** Returns the latest entries, oldest first. Their total size may exceed `maxBytes` by one entry. */
export function newestEntries(log: LogStore, maxBytes: number): Entry[] {
  const out: Entry[] = []
  let bytes = 0
  for (let index = log.lastIndex; index >= log.firstIndex && bytes < maxBytes; index--) {
    const entry = log.readEntries(index, index + 1, 0)![0]!
    bytes += entry.data.byteLength
    out.push(entry)
  }
  return out.reverse()
}
