// Implements `skep ctl snapshot restore`, which replaces a running cluster's swarms with those in a backup
// file, or bootstraps a new cluster from it in an empty data directory. It first prints what would be lost.
// The file's checksum must match. A running cluster makes all other checks itself (admin/control/restore.ts).

import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { ExitError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { FAILURE, IO, USAGE } from '@skep/runtime/exit-codes.ts'
import { formatCount } from '@skep/wire/format.ts'
import {
  BackupCoverage,
  type RestoreSwarmsResponse,
  type StatusResponse,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { describeConsequences } from '@skep/wire/tracker/consequences.ts'
import { advertisedReplicaAddressOf } from '../../config/validation.ts'
import { openLog } from '../../consensus/log/store.ts'
import { BackupDamaged, backupWarningsOf, openBackupFile } from '../../replica-thread/backup-file.ts'
import { prepareDataDir } from '../../replica-thread/data-dir.ts'
import { loadBackupFile, writeRestoredLog } from '../../replica-thread/restore.ts'
import type { BackupHeader } from '../../swarm/backup/records.ts'
import { toBytes } from '../../swarm/records/record.ts'
import { MAX_PREVIEW_EXAMPLES } from '../../swarm/snapshot/difference.ts'
import { MAX_CHUNK_WORDS, SESSIONS_CHUNK_MARKER } from '../../swarm/snapshot/restore-chunks.ts'
import { STEPWISE_RESTORE_VERSION } from '../../swarm/table/cluster-version.ts'
import { withProgress } from './backup-progress.ts'
import {
  atShard,
  findShardLeaders,
  hasOtherShards,
  type ShardLeader,
  watchHybridMoves,
} from './shard-leaders.ts'
import type { CtlContext } from './subcommand.ts'

const CREDENTIALS_NOT_RESTORED_WARNING =
  'warning: a running cluster keeps its own passkeys, client keys and tokens, and all others are invalid in it; ' +
  'to move credentials, restore a backup that has them into an empty --data-dir'

/** Verifies a backup file, or only its start, and returns its header. Rejects with `ExitError`. */
export async function readBackupHeader(
  file: string,
  verifies: 'all' | 'start' = 'all',
): Promise<BackupHeader> {
  try {
    const { header, chunks } = await openBackupFile(file)
    for await (const _ of withProgress('checking', header, chunks)) if (verifies === 'start') break
    return header
  } catch (error) {
    throw new ExitError(`${file}: ${describeFileError(error)}`, error instanceof BackupDamaged ? FAILURE : IO)
  }
}

export async function runRestore(context: CtlContext, file: string): Promise<void> {
  const { options, config, client } = context
  const header = await readBackupHeader(file, 'start')
  // A non-empty data directory may hold just the key of a running cluster, as with `skep start --replicas`.
  // If no replica responds, restore into the directory, which fails with an explanation if it has data.
  const status =
    options.dryRun === true || options.yesReplace !== undefined
      ? await client.status({})
      : isEmptyOrMissing(config.dataDir)
        ? null
        : await client.status({}).catch(() => null)
  if (status !== null) return await restoreIntoRunningCluster(context, file, header, status)
  await readBackupHeader(file)
  await restoreAsNewCluster(context, file)
}

function isEmptyOrMissing(folder: string): boolean {
  return !existsSync(folder) || readdirSync(folder).length === 0
}

async function restoreIntoRunningCluster(
  context: CtlContext,
  file: string,
  header: BackupHeader,
  status: StatusResponse,
): Promise<void> {
  const { client, options, json, print, printToStderr, printResult } = context
  const clusterId = status.raft?.clusterId
  const id = options.yesReplace
  if (id !== undefined && id !== clusterId)
    throw new ExitError(
      `${id} is not the ID of this cluster; skep ctl status shows the ID in the "raft" line`,
      USAGE,
    )
  for (const warning of backupWarningsOf(header)) printToStderr(`warning: ${warning}`)
  const shards = hasOtherShards(status) ? await findShardLeaders(context) : null
  const targets = shards?.leaders ?? [{ client }]
  if (header.hasCredentials || header.clusterId !== (await targets[0]!.client.status({})).raft?.clusterId)
    printToStderr(CREDENTIALS_NOT_RESTORED_WARNING)
  const report = (responses: readonly RestoreSwarmsResponse[]) => {
    const difference = combinePreviews(responses)
    if (!json) print(describeDifference(difference))
    if (difference.lostCounts > 0) printToStderr(describeLostCounts(difference.lostCounts))
    return difference
  }
  // A dry run finds out first whether all shards have room. A single one can tell during the restore.
  const needsDryRun =
    id === undefined ||
    options.dryRun === true ||
    shards !== null ||
    status.raft!.clusterVersion < STEPWISE_RESTORE_VERSION
  const before = needsDryRun ? await sendToEachShard(targets, file, clusterId, { dryRun: true }) : null
  const preview = before && report(before)
  const hasTorrents = before?.some(({ torrents }) => torrents > 0) ?? true
  const dry = options.dryRun === true || (id === undefined && hasTorrents)
  if (dry && json) printResult({ file, clusterId, replaced: false, ...preview })
  if (options.dryRun === true) return
  if (hasTorrents) printToStderr(describeConsequences('RestoreSwarms', {}).join(' '))
  if (dry)
    throw new ExitError(
      'nothing was changed: to replace the existing swarms, add --yes-replace ID with the cluster ID from skep ctl status',
    )
  const assertNoHybridMoved = shards && (await watchHybridMoves(targets[0]!.client))
  const after = await sendToEachShard(targets, file, id, { withPreview: preview === null })
  const difference = preview ?? report(after)
  const now = { torrents: sumOf(after, 'torrents'), peers: sumOf(after, 'peers') }
  const advice = 'some torrents may not be restored, so repeat the restore'
  await shards?.assertNoSlotMoved(advice)
  await assertNoHybridMoved?.(advice)
  printResult(
    { file, clusterId, replaced: true, ...difference, ...now },
    `restore complete: the cluster now has ${formatCount(now.torrents, 'torrent')} and ${formatCount(now.peers, 'peer')}`,
  )
}

/** Sends the whole backup to each shard in turn, which checks it and keeps the torrents of its own slots. */
async function sendToEachShard(
  targets: readonly ShardLeader[],
  file: string,
  confirmedId: string | undefined,
  mode: { readonly dryRun?: boolean; readonly withPreview?: boolean },
): Promise<RestoreSwarmsResponse[]> {
  const responses: RestoreSwarmsResponse[] = []
  for (const [i, { id, clusterId, client }] of targets.entries()) {
    // A shard accepts only its own ID.
    const replaceClusterId = confirmedId && (clusterId ?? confirmedId)
    const activity = `${mode.dryRun ? 'trying' : 'uploading'}${targets.length > 1 ? ` at shard ${id}` : ''}`
    const call = client.restoreSwarms(
      restoreRequestsOf(file, activity, { replaceClusterId, ...mode, ownSlotsOnly: true }),
    )
    const note = mode.dryRun
      ? ''
      : `; ${i} of ${targets.length} shards were restored before, so repeat the restore`
    try {
      responses.push(await atShard(id, call, note))
    } catch (error) {
      // The cluster rejects a damaged file, but cannot tell why.
      if (responses.length === 0) await readBackupHeader(file)
      throw error
    }
  }
  return responses
}

/** Yields the messages of a restore. The last one follows only if the file's checksum matches. */
async function* restoreRequestsOf(file: string, activity: string, options: object) {
  const { header, chunks } = await openBackupFile(file, { areRecordsValid: true })
  const isPartial = header.missingShards.length > 0 || header.shard !== 0
  const fields = { ...options, coverage: isPartial ? BackupCoverage.PARTIAL : BackupCoverage.COMPLETE }
  let chunkCount = 0
  const requestOf = (words: Int32Array, credentials: Uint8Array = new Uint8Array()) => {
    chunkCount++
    return { ...fields, chunk: toBytes(words), credentials }
  }
  for await (const { kind, words } of withProgress(activity, header, chunks)) {
    if (kind === 'swarms') yield requestOf(words)
    if (kind === 'credentials') yield requestOf(Int32Array.of(SESSIONS_CHUNK_MARKER), toBytes(words))
    // A full chunk of sessions has no room for the marker.
    for (let at = 0; kind === 'sessions' && at < words.length; at += MAX_CHUNK_WORDS / 2)
      yield requestOf(Int32Array.of(SESSIONS_CHUNK_MARKER, ...words.subarray(at, at + MAX_CHUNK_WORDS / 2)))
  }
  yield { ...fields, chunkCount }
}

function sumOf<K extends string>(items: readonly Record<K, number | bigint>[], field: K): number {
  return items.reduce((sum, item) => sum + Number(item[field]), 0)
}

/** Adds up the previews of all shards. */
function combinePreviews(responses: readonly RestoreSwarmsResponse[]) {
  const previews = responses.map(({ preview }) => preview!)
  return {
    removed: sumOf(previews, 'removed'),
    added: Math.max(0, sumOf(previews, 'added')),
    kept: sumOf(previews, 'kept'),
    torrents: sumOf(previews, 'torrents'),
    lostCounts: sumOf(responses, 'lostCounts'),
    examples: previews
      .flatMap(({ examples }) => examples.map(({ $typeName: _, ...example }) => example))
      .slice(0, MAX_PREVIEW_EXAMPLES),
  }
}

function describeLostCounts(count: number): string {
  return (
    `warning: the cluster has no room for ${formatCount(count, 'completed count')} of torrents without ` +
    'peers; to keep them, finish any upgrade, raise --memory or add a shard, and restore the file then'
  )
}

function describeDifference({
  removed,
  added,
  kept,
  torrents,
  examples,
}: ReturnType<typeof combinePreviews>): string {
  const lines = [
    `restoring this file removes ${formatCount(removed, 'peer')} until they announce again, keeps ${kept} and adds ${added}`,
    ...examples.map(({ infoHash, peers, addresses }) => {
      const more =
        peers > addresses.length ? ` and ${formatCount(peers - addresses.length, 'more peer')}` : ''
      return `  ${infoHash}  loses ${formatCount(peers, 'peer')}: ${addresses.join(', ')}${more}`
    }),
  ]
  if (torrents > examples.length)
    lines.push(`  and ${formatCount(torrents - examples.length, 'more torrent')}`)
  return lines.join('\n')
}

/** Bootstraps a single-member cluster in `--data-dir`, with new IDs and keys. */
async function restoreAsNewCluster(
  { config, options, printToStderr, printResult }: CtlContext,
  file: string,
): Promise<void> {
  const { dataDir, name } = config
  const address = advertisedReplicaAddressOf(config)
  prepareDataDir(dataDir)
  try {
    const memoryBytes = options.memory === undefined ? undefined : config.memoryBytes
    const loaded = await loadBackupFile(file, memoryBytes, (text) => printToStderr(`warning: ${text}`))
    const { levelDbDisk } = await import('../../consensus/log/leveldb.ts')
    const log = await openLog(levelDbDisk(join(dataDir, 'replica')))
    const { clusterId, memberId } = await writeRestoredLog(log, loaded, name, address ?? '').finally(() =>
      log.close(),
    )
    printResult(
      { clusterId, memberId, name },
      `Created cluster ${clusterId} in ${dataDir} from ${file}.\nStart its first replica with --name ${name} and the same --data-dir. To let other replicas join with empty data directories, add --initial-members ${name}=${address ?? 'HOST:PORT'} and --network-key-file.`,
    )
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    throw new ExitError(`${dataDir}: ${message}`, code === undefined ? FAILURE : IO)
  }
}
