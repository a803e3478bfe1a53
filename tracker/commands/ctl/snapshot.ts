// Implements `skep ctl snapshot`: take a Raft snapshot, save a backup file, or verify one. Restoring is in
// restore.ts.

import { existsSync, statSync } from 'node:fs'
import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { IO } from '@skep/runtime/exit-codes.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import { SnapshotResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { backupChunksOf } from '../../admin/client/client.ts'
import {
  type BackupHeader,
  describeMissingShards,
  encodeBackupWithChecksum,
  openBackup,
  readFileAsStream,
  verifyBackupFile,
  writeBackup,
} from '../../replica/snapshot/backup-file.ts'
import type { BootstrapRecord } from '../../swarm/entries/entry.ts'
import { rehashSnapshot } from '../../swarm/machine/backup-conversion.ts'
import { UNITS_PER_PAGE } from '../../swarm/table/layout.ts'
import { protoJson } from './format.ts'
import { readBackupHeader, runRestore } from './restore.ts'
import { backupOfAllShards, loadBackup, mergeBackups, randomHashKey, shardOfBackup } from './shard-backup.ts'
import { hasOtherShards } from './shard-leaders.ts'
import { CONNECTION_CONFIG_KEYS, type CtlContext, type CtlSubcommand } from './subcommand.ts'

export const SNAPSHOT_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'snapshot',
    summary: 'Take a snapshot, or save, check or restore a backup.',
    args: [
      [
        '[action]',
        'take (snapshot now and compact the log), save FILE, check FILE, restore FILE or merge FILE PARTS',
        'take',
      ],
      [
        '[file]',
        'backup file; restore loads it into the running cluster, or creates a new cluster if --data-dir is empty',
      ],
      ['[parts...]', 'for merge: one scheduled backup of each shard, starting with shard 0'],
    ],
    options: [
      [
        '--with-credentials',
        'For save: keep passkeys, client keys and tokens valid after a restore. Keep such a file secret.',
      ],
      ['--shard-only', 'For save: only the shard of the selected replica, even if other shards are down.'],
      ['--dry-run', 'For restore: only report what would be replaced.'],
      [
        '--yes-replace <id>',
        'For restore: confirm replacing all swarms of the running cluster with this ID.',
      ],
    ],
    configKeys: [...CONNECTION_CONFIG_KEYS, 'name', 'replicaAddress', 'memoryBytes'],
    isOffline: ([action]) => action === 'check' || action === 'merge',
    runsWithoutNetworkKey: ([action]) => action === 'restore',
    targetsOneReplica: ([action]) => action !== 'save',
    run: runSnapshot,
  },
]

/**
 * Runs `skep ctl snapshot take`, `save`, `check`, `restore` or `merge`. All actions except `take` need a
 * file.
 */
async function runSnapshot(
  context: CtlContext,
  action = 'take',
  file?: string,
  ...parts: string[]
): Promise<void> {
  parseChoice('snapshot', action, ['take', 'save', 'check', 'restore', 'merge'])
  if (action === 'take' && file !== undefined)
    throw new UsageError(
      'snapshot take writes to the data directory and takes no file; for a backup, use snapshot save FILE',
    )
  if (action === 'take') return await takeSnapshot(context)
  if (file === undefined) throw new UsageError(`snapshot ${action} needs a file`)
  if (action === 'merge') return await mergeBackupFiles(context, file, parts)
  if (parts.length > 0) throw new UsageError(`snapshot ${action} takes one file`)
  if (action === 'save') return await saveBackup(context, file, backupOfRunningCluster(context))
  return action === 'check' ? await checkBackup(context, file) : await runRestore(context, file)
}

async function takeSnapshot({ client, printResult }: CtlContext): Promise<void> {
  const response = await client.snapshot({})
  printResult(
    protoJson(SnapshotResponseSchema, response),
    `took a snapshot at index ${response.snapshotIndex} and compacted the log`,
  )
}

async function* backupOfRunningCluster(context: CtlContext): AsyncGenerator<Uint8Array> {
  const { client, options } = context
  const includeCredentials = options.withCredentials === true
  if (options.shardOnly !== true && hasOtherShards(await client.status({})))
    yield* backupOfAllShards(context, includeCredentials)
  else yield* rehashBackup(backupChunksOf(client.saveSnapshot({ includeCredentials })))
}

async function mergeBackupFiles(context: CtlContext, file: string, parts: string[]): Promise<void> {
  if (parts.length === 0) throw new UsageError('snapshot merge needs a new file and the backup of each shard')
  if (existsSync(file))
    throw new UsageError(`snapshot merge writes to its first file, but ${file} already exists`)
  const shards: number[] = []
  for (const part of parts) {
    const header = await readBackupHeader(part)
    shards.push(shardOfBackup(header))
  }
  if (shards[0] !== 0 || new Set(shards).size < shards.length)
    throw new UsageError(
      `snapshot merge needs one backup of each shard, starting with shard 0, but these are of shards ${shards.join(', ')}`,
    )
  const backups = await Promise.all(parts.map((part) => loadBackup(readFileAsStream(part))))
  const { clusterId } = backups[0]!.header
  const foreign = backups.findIndex(({ header }) => (header.deploymentId ?? clusterId) !== clusterId)
  if (foreign >= 0)
    throw new UsageError(`snapshot merge: ${parts[foreign]} is from another deployment than ${parts[0]}`)
  return await saveBackup(context, file, mergeBackups(backups))
}

async function saveBackup(
  { printResult }: CtlContext,
  file: string,
  pieces: AsyncIterable<Uint8Array>,
): Promise<void> {
  const bytes = await writeBackup(file, pieces).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
    throw new ExitError(`${file}: ${describeSaveError(error as NodeJS.ErrnoException)}`, IO)
  })
  const header = await verifyBackupFile(readFileAsStream(file))

  printResult({ file, ...header, bytes }, `${file}: ${describeBackup(header, bytes)}`)
}

function describeSaveError({ code, message }: NodeJS.ErrnoException): string {
  if (code === 'ENOENT') return 'the directory does not exist; create it or choose another path'
  return code === 'EACCES' ? 'permission denied; choose a writable directory' : message
}

/**
 * Rehashes the backup's swarm table with a random key, because its original order would leak information
 * about the cluster's hash key.
 */
async function* rehashBackup(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { header, chunks } = await openBackup(source)
  yield* encodeBackupWithChecksum(header, rehashSnapshot(chunks, randomHashKey()))
}

/** Describes a backup file: its size, cluster ID, log index and table capacity. */
function describeBackup(header: BackupHeader, fileBytes: number): string {
  const { clusterId, index, bootstrapRecord, hasCredentials } = header
  const missing = describeMissingShards(header)
  const { limits } = bootstrapRecord as BootstrapRecord
  const capacity = `${formatCount(limits.torrents, 'torrent')} and ${formatCount(limits.pages4 * UNITS_PER_PAGE, 'IPv4 peer')}`
  return `${formatSize(BigInt(fileBytes))}, intact backup of cluster ${clusterId} at log index ${index}, with capacity for ${capacity}, ${hasCredentials ? 'with' : 'without'} credentials${missing === null ? '' : `\nwarning: ${missing}`}`
}

async function checkBackup({ printResult }: CtlContext, file: string): Promise<void> {
  const header = await readBackupHeader(file)
  printResult({ file, ...header }, `${file}: ${describeBackup(header, statSync(file).size)}`)
}
