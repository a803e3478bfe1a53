// Online restores in a simulated cluster: an earlier copy of a leader's table replaces the current one,
// through the real log and table. admin/control/restore.ts does this in production. A failed proposal aborts
// the restore. Each record is sent as its own chunk, so that a restore has many.

import type { Directory } from '../replica/directory/directory.ts'
import type { Member } from '../replica/member.ts'
import { replaceEntry, restoreChunkEntry } from '../swarm/entries/entry.ts'
import { RESTORE_MIN_VERSION } from '../swarm/snapshot/replace.ts'
import { recordWords, restoreChunksOf } from '../swarm/snapshot/restore-chunks.ts'
import type { NodeEnvironment } from './host.ts'
import { raiseClusterVersion } from './upgrade.ts'

type Leader = Pick<Member<unknown>, 'peers' | 'others' | 'propose'>

export class Restores {
  private requested = false
  private savedChunks: readonly Int32Array[] | null = null

  /** Requests a backup restore, which the leader performs in its next maintenance round. */
  request(): void {
    this.requested = true
  }

  /**
   * Handles a pending request: saves the current table, and restores the one saved by the previous request,
   * if any.
   */
  runOnce(environment: NodeEnvironment, member: Leader): void {
    if (!this.requested || environment.store.clusterVersion < RESTORE_MIN_VERSION) return
    this.requested = false
    const chunks = this.savedChunks
    this.savedChunks = [...restoreChunksOf(environment.store)].flatMap(splitRecords)
    if (chunks !== null) void proposeRestore(environment, member, chunks)
  }
}

async function proposeRestore(
  environment: NodeEnvironment,
  member: Leader,
  chunks: readonly Int32Array[],
): Promise<void> {
  const id = [environment.random.nextUint32() | 0, environment.random.nextUint32() | 0] as const
  environment.note('restore', chunks.length)
  for (const [number, chunk] of chunks.entries())
    if ((await member.propose(restoreChunkEntry(id, number, chunk))) !== 'committed') return
  await member.propose(replaceEntry(id, chunks.length, false))
}

/** Splits a chunk into one chunk per record. */
function splitRecords(chunk: Int32Array): Int32Array[] {
  const found: Int32Array[] = []
  for (let at = 0; at < chunk.length; at += recordWords(chunk, at))
    found.push(chunk.slice(at, at + recordWords(chunk, at)))
  return found
}

/** Runs the leader's periodic tasks: version upgrade, restore and passkey creation. */
export function runLeaderTasks(
  environment: NodeEnvironment,
  member: Leader,
  directory: Directory,
  deadAfterMs: number,
): void {
  raiseClusterVersion(environment, member, directory, deadAfterMs)
  environment.restores.runOnce(environment, member)
  environment.passkeys.runOnce(environment, member)
}
