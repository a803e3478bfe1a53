// Builds one backup from those of all shards. It is an ordinary backup file, so any number of shards can
// restore it.

import { Code, ConnectError } from '@connectrpc/connect'
import { backupChunksOf } from '../../admin/client/client.ts'
import {
  type BackupHeader,
  encodeBackupWithChecksum,
  openBackup,
} from '../../replica/snapshot/backup-file.ts'
import type { BootstrapRecord, HashKey } from '../../swarm/entries/entry.ts'
import { loadTableFromChunks } from '../../swarm/machine/backup-conversion.ts'
import { mergeShardTables } from '../../swarm/machine/merge.ts'
import { takeSnapshot } from '../../swarm/snapshot/snapshot.ts'
import type { Store } from '../../swarm/table/store.ts'
import { atShard, findShardLeaders } from './shard-leaders.ts'
import type { CtlContext } from './subcommand.ts'

type LoadedBackup = { readonly header: BackupHeader; readonly table: Store }

/** Returns a hash key for a backup's table. No cluster uses it, so the file may contain it. */
export function randomHashKey(): HashKey {
  return [...crypto.getRandomValues(new Int32Array(4))]
}

/** Returns the shard that wrote a backup. A backup of all shards counts as one of shard 0. */
export function shardOfBackup({ bootstrapRecord }: BackupHeader): number {
  return (bootstrapRecord as BootstrapRecord).shard ?? 0
}

export async function loadBackup(pieces: AsyncIterable<Uint8Array>): Promise<LoadedBackup> {
  const { header, chunks } = await openBackup(pieces)
  return { header, table: await loadTableFromChunks(chunks) }
}

/** Yields a backup file of all shards. Fails if a shard is unreachable or a slot moves meanwhile. */
export async function* backupOfAllShards(
  context: CtlContext,
  includeCredentials: boolean,
): AsyncGenerator<Uint8Array> {
  const { leaders, assertNoSlotMoved } = await findShardLeaders(context)
  const backups = await Promise.all(
    leaders.map(({ id, client }) =>
      atShard(id, loadBackup(backupChunksOf(client.saveSnapshot({ includeCredentials })))),
    ),
  )
  await assertNoSlotMoved('no backup was saved, so try again')
  yield* mergeBackups(backups)
}

/** Yields the merged backup file. `backups` starts with that of shard 0. */
export async function* mergeBackups(backups: readonly LoadedBackup[]): AsyncGenerator<Uint8Array> {
  const tables = backups.map(({ table }) => table)
  const merged = mergeShardTables(tables, randomHashKey())
  if (merged === null)
    throw new ConnectError(
      'the shards together exceed the largest possible table, so they do not fit into one backup; back up each shard with --backup-dir',
      Code.ResourceExhausted,
    )
  const { header } = backups[0]!
  const bootstrapRecord = {
    ...(header.bootstrapRecord as BootstrapRecord),
    limits: merged.buffers.limits,
  }
  const bytes = backups.reduce((sum, backup) => sum + backup.header.bytes, 0)
  const included = backups.map((backup) => shardOfBackup(backup.header))
  const missingShards = (header.missingShards ?? []).filter((id) => !included.includes(id))
  const chunks = async function* () {
    yield* takeSnapshot(merged).chunks()
  }
  yield* encodeBackupWithChecksum({ ...header, bytes, bootstrapRecord, missingShards }, chunks())
}
