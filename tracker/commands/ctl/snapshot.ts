// Implements `skep ctl snapshot`: take a Raft snapshot, save a backup file, merge several, or verify one.
// Restoring is in restore.ts.

import { existsSync, statSync } from 'node:fs'
import { Code, ConnectError } from '@connectrpc/connect'
import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import { SnapshotResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  BackupDamaged,
  backupWarningsOf,
  type EncodedBackup,
  encodeBackup,
  type OpenedBackup,
  openBackup,
  openBackupFile,
  passBackupOn,
} from '../../replica-thread/backup-file.ts'
import type { BackupRequest } from '../../replica-thread/messages.ts'
import { mergeChunks, mergeHeaders } from '../../swarm/backup/merge.ts'
import type { BackupHeader } from '../../swarm/backup/records.ts'
import { tableLimitsForMemory, UNITS_PER_PAGE } from '../../swarm/table/layout.ts'
import { withProgress } from './backup-progress.ts'
import { saveBackupFile } from './backup-target.ts'
import { protoJson } from './format.ts'
import { readBackupHeader, runRestore } from './restore.ts'
import { atShard, findShardLeaders, hasOtherShards, type ShardLeader } from './shard-leaders.ts'
import { CONNECTION_CONFIG_KEYS, type CtlContext, type CtlSubcommand } from './subcommand.ts'

/** A frozen replica accepts connections, so `save` gives up on one that is silent for this long. */
const SAVE_SILENCE_TIMEOUT_MS = 30_000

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
        'For save: keep passkeys, client keys and tokens valid after a restore. This is the default. It needs the admin role, and the file must stay secret.',
      ],
      ['--without-credentials', 'For save: leave them out, so that a restore invalidates them.'],
      ['--shard-only', 'For save: only the shard of the selected replica, even if other shards are down.'],
      [
        '--force',
        'For save: replace a file that is no backup, or a richer backup. Also accept a replica that is not serving, whose backup may lack acknowledged changes and needs a new file.',
      ],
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
  if (action === 'save') return await saveRunningCluster(context, file)
  return action === 'check'
    ? printBackup(context, file, await readBackupHeader(file))
    : await runRestore(context, file)
}

async function takeSnapshot({ client, printResult }: CtlContext): Promise<void> {
  const response = await client.snapshot({})
  printResult(
    protoJson(SnapshotResponseSchema, response),
    `took a snapshot at index ${response.snapshotIndex} and compacted the log`,
  )
}

/** Saves a backup. With shards, it fails if one is unreachable or a slot moves meanwhile. */
async function saveRunningCluster(context: CtlContext, file: string): Promise<void> {
  const { client, options } = context
  if (options.withCredentials === true && options.withoutCredentials === true)
    throw new UsageError('--with-credentials and --without-credentials cannot be combined')
  const shards =
    options.shardOnly !== true &&
    hasOtherShards(await client.status({}, { timeoutMs: SAVE_SILENCE_TIMEOUT_MS }))
      ? await findShardLeaders(context)
      : null
  const request = { includeCredentials: options.withoutCredentials !== true, force: options.force }
  const sources = shards?.leaders ?? [{ client }]
  // A replica keeps a backup open until its download ends.
  using downloads = new DisposableStack()
  const streams = sources.map((source) =>
    downloadBackup(
      source,
      request,
      downloads.adopt(new AbortController(), (call) => call.abort()),
    ),
  )
  const { header, pieces } = await (streams.length === 1
    ? passBackupOn(streams[0]!)
    : Promise.all(streams.map((stream) => openBackup(stream))).then(mergeBackups)
  ).catch(rethrowDamage)
  // A replica that was catching up may have reported an outdated list of shards.
  if (options.shardOnly !== true && header.missingShards.length > 0)
    throw new ConnectError(
      'the shards changed meanwhile; no backup was saved, so try again',
      Code.Unavailable,
    )
  async function* checkedPieces() {
    yield* pieces
    await shards?.assertNoSlotMoved('no backup was saved, so try again')
  }
  await saveBackup(context, file, { header, pieces: checkedPieces() })
}

async function* downloadBackup(
  { id, client }: ShardLeader,
  request: BackupRequest,
  call: AbortController,
): AsyncGenerator<Uint8Array> {
  const messages = client.saveSnapshot(request, { signal: call.signal })[Symbol.asyncIterator]()
  const giveUp = (): void =>
    call.abort(
      new ConnectError(
        `the replica sent nothing for ${SAVE_SILENCE_TIMEOUT_MS / 1000} s`,
        Code.DeadlineExceeded,
      ),
    )
  for (;;) {
    const timer = setTimeout(giveUp, SAVE_SILENCE_TIMEOUT_MS)
    const { done, value } = await atShard(id, messages.next()).finally(() => clearTimeout(timer))
    if (done) return
    yield value.chunk
  }
}

/** Returns one backup. `backups` starts with that of shard 0, unless there is only one. */
function mergeBackups(backups: readonly OpenedBackup[]): EncodedBackup {
  const headers = backups.map(({ header }) => header)
  const header = mergeHeaders(headers)
  const foreign = headers.find(({ deploymentId }) => deploymentId !== header.deploymentId)
  if (foreign !== undefined)
    throw new UsageError(
      `the backup of shard ${foreign.shard} is from another deployment than that of shard 0`,
    )
  const parts = backups.map(({ chunks }) => chunks)
  return { header, pieces: encodeBackup(header, parts.length === 1 ? parts[0]! : mergeChunks(header, parts)) }
}

async function mergeBackupFiles(context: CtlContext, file: string, parts: string[]): Promise<void> {
  if (parts.length === 0) throw new UsageError('snapshot merge needs a new file and the backup of each shard')
  if (existsSync(file))
    throw new UsageError(`snapshot merge writes to its first file, but ${file} already exists`)
  const shards: number[] = []
  for (const part of parts) shards.push((await readBackupHeader(part)).shard)
  if (shards[0] !== 0 || new Set(shards).size < shards.length)
    throw new UsageError(
      `snapshot merge needs one backup of each shard, starting with shard 0, but these are of shards ${shards.join(', ')}`,
    )
  await saveBackup(
    context,
    file,
    mergeBackups(await Promise.all(parts.map((part) => openBackupFile(part, { areRecordsValid: true })))),
  )
}

async function saveBackup(
  context: CtlContext,
  file: string,
  { header, pieces }: EncodedBackup,
): Promise<void> {
  const options = { force: context.options.force === true, dataDir: context.config.dataDir }
  await saveBackupFile(file, { header, pieces: withProgress('saving', header, pieces) }, options).catch(
    rethrowDamage,
  )
  printBackup(context, file, header)
}

function rethrowDamage(error: unknown): never {
  throw error instanceof BackupDamaged ? new ExitError(error.message) : error
}

/** Describes a backup file: its size, cluster ID, log index and table capacity. */
function describeBackup(header: BackupHeader, fileBytes: number): string {
  const { clusterId, index, memoryBytes, peerDetails, hasCredentials } = header
  const warnings = backupWarningsOf(header).map((warning) => `\nwarning: ${warning}`)
  const limits = tableLimitsForMemory(memoryBytes, peerDetails)
  const capacity = `${formatCount(limits.torrents, 'torrent')} and ${formatCount(limits.pages4 * UNITS_PER_PAGE, 'IPv4 peer')}`
  return `${formatSize(BigInt(fileBytes))}, intact backup of cluster ${clusterId} at log index ${index}, with capacity for ${capacity}, ${hasCredentials ? 'with credentials, so keep it secret' : 'without credentials'}${warnings.join('')}`
}

function printBackup({ printResult }: CtlContext, file: string, header: BackupHeader): void {
  const bytes = statSync(file).size
  printResult({ file, ...header, bytes }, `${file}: ${describeBackup(header, bytes)}`)
}
