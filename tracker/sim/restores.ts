// Online restores in a simulated cluster: an earlier copy of a leader's table replaces the current one,
// through the real log and table. admin/control/restore.ts does this in production. A failed proposal aborts
// the restore. Each record is sent as its own chunk, so that a restore has many.

import { replaceSwarmsEntry, restoreChunkEntry } from '../swarm/entries/entry.ts'
import { restoreChunksOf, torrentRecordsOf, wholeRecordOf } from '../swarm/snapshot/restore-chunks.ts'
import type { Leader } from './leader.ts'

export class SimulatedBackupRestores {
  private isRestoreRequested = false
  private savedBackupChunks: readonly Int32Array[] | null = null

  /** Requests a backup restore, which the leader performs in its next maintenance round. */
  requestRestore(): void {
    this.isRestoreRequested = true
  }

  /**
   * Handles a pending request: saves the current table, and restores the one saved by the previous request,
   * if any.
   */
  backUpAndRestoreIfRequested(leader: Leader): void {
    if (!this.isRestoreRequested) return
    this.isRestoreRequested = false
    const chunks = this.savedBackupChunks
    this.savedBackupChunks = [...restoreChunksOf(leader.store)].flatMap(splitChunkIntoRecords)
    if (chunks !== null) void proposeRestore(leader, chunks)
  }
}

async function proposeRestore(leader: Leader, chunks: readonly Int32Array[]): Promise<void> {
  const id = [leader.random.nextUint32() | 0, leader.random.nextUint32() | 0] as const
  leader.recordTraceEvent('restore', chunks.length)
  for (const [number, chunk] of chunks.entries())
    if ((await leader.propose(restoreChunkEntry(id, number, chunk))) !== 'committed') return
  await leader.propose(replaceSwarmsEntry(id, chunks.length, false))
}

/** Splits a chunk of backup data into one chunk per torrent record. */
function splitChunkIntoRecords(chunk: Int32Array): Int32Array[] {
  return Array.from(torrentRecordsOf(chunk), (record) => wholeRecordOf(record).slice())
}
