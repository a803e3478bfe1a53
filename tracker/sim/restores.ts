// Online restores in a simulated cluster: an earlier copy of a leader's table replaces the current one,
// through the real log and table. admin/control/restore.ts does this in production. A failed proposal aborts
// the restore. Each record is sent as its own chunk, so that a restore has many.

import type { Directory } from '../replica/directory/directory.ts'
import type { Member } from '../replica/member.ts'
import { replaceSwarmsEntry, restoreChunkEntry } from '../swarm/entries/entry.ts'
import { restoreChunksOf, torrentRecordWordCount } from '../swarm/snapshot/restore-chunks.ts'
import type { NodeEnvironment } from './host.ts'
import { proposeClusterVersionIfReady } from './upgrade.ts'

type LeaderMember = Pick<Member<unknown>, 'peers' | 'otherMemberIds' | 'propose'>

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
  backUpAndRestoreIfRequested(environment: NodeEnvironment, member: LeaderMember): void {
    if (!this.isRestoreRequested || environment.store.clusterId === '') return
    this.isRestoreRequested = false
    const chunks = this.savedBackupChunks
    this.savedBackupChunks = [...restoreChunksOf(environment.store)].flatMap(splitChunkIntoRecords)
    if (chunks !== null) void proposeRestore(environment, member, chunks)
  }
}

async function proposeRestore(
  environment: NodeEnvironment,
  member: LeaderMember,
  chunks: readonly Int32Array[],
): Promise<void> {
  const id = [environment.random.nextUint32() | 0, environment.random.nextUint32() | 0] as const
  environment.recordTraceEvent('restore', chunks.length)
  for (const [number, chunk] of chunks.entries())
    if ((await member.propose(restoreChunkEntry(id, number, chunk))) !== 'committed') return
  await member.propose(replaceSwarmsEntry(id, chunks.length, false))
}

/** Splits a chunk of backup data into one chunk per torrent record. */
function splitChunkIntoRecords(chunk: Int32Array): Int32Array[] {
  const found: Int32Array[] = []
  for (let at = 0; at < chunk.length; at += torrentRecordWordCount(chunk, at))
    found.push(chunk.slice(at, at + torrentRecordWordCount(chunk, at)))
  return found
}

/** Runs the leader's periodic tasks: version upgrade, restore and passkey creation. */
export function runUpgradeRestoreAndPasskeyTasks(
  environment: NodeEnvironment,
  member: LeaderMember,
  directory: Directory,
  deadAfterMs: number,
): void {
  proposeClusterVersionIfReady(environment, member, directory, deadAfterMs)
  environment.backupRestores.backUpAndRestoreIfRequested(environment, member)
  environment.sharedPasskey.enableAndCreatePasskey(environment, member)
}
