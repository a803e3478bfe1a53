// Implements `skep ctl snapshot restore`, which replaces a running cluster's swarms with those in a backup
// file, or bootstraps a new cluster from it in an empty data directory. It first prints what would be lost.
// The file must be intact and fit, and a non-empty cluster is replaced only if its ID is confirmed.

import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { ExitError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { FAILURE, IO, TEMPORARY, USAGE } from '@skep/runtime/exit-codes.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import { BackupCoverage, Role, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { backupChunksOf, type ClusterClient } from '../../admin/client/client.ts'
import type { TrackerConfig } from '../../config/options.ts'
import { advertisedReplicaAddressOf } from '../../config/validation.ts'
import { openLog } from '../../replica/log/store.ts'
import { memberIdFromRandomWords } from '../../replica/membership/bootstrap/decide.ts'
import { notLeaderMessage } from '../../replica/membership/requests.ts'
import {
  BackupDamaged,
  type BackupHeader,
  describeMissingShards,
  NO_CREDENTIALS_WARNING,
  readFileAsStream,
  restoreBackup,
  snapshotChunksInBackup,
  verifyBackupFile,
} from '../../replica/snapshot/backup-file.ts'
import { prepareDataDir } from '../../replica-thread/data-dir.ts'
import { findCredentialByNumber } from '../../swarm/credentials/credentials.ts'
import {
  loadTableFromChunks,
  newRestoredClusterIdentity,
  rehashTable,
} from '../../swarm/machine/backup-conversion.ts'
import { resizeTable } from '../../swarm/machine/merge.ts'
import { TableWriter } from '../../swarm/peers/table.ts'
import { type RestoreDifference, restoreDifference } from '../../swarm/snapshot/difference.ts'
import { accountChunksOf, restoreChunksOf } from '../../swarm/snapshot/restore-chunks.ts'
import type { Store } from '../../swarm/table/store.ts'
import { randomHashKey, shardOfBackup } from './shard-backup.ts'
import { atShard, findShardLeaders, hasOtherShards } from './shard-leaders.ts'
import type { CtlContext } from './subcommand.ts'

/**
 * Required free disk space for a restore, as a multiple of the backup's size: one copy in the log and two
 * snapshots.
 */
const FREE_DISK_TO_BACKUP_SIZE_RATIO = 3
/** Maximum number of torrents for which the restore preview lists the peers that would be removed. */
const MAX_TORRENTS_IN_PREVIEW = 10
const CREDENTIALS_NOT_RESTORED_WARNING =
  'warning: a running cluster keeps its own passkeys, client keys and tokens, and all others are invalid in it; ' +
  'to move credentials, restore a backup from --with-credentials into an empty --data-dir'

/** Verifies a backup file and returns its header. Rejects with `ExitError`. */
export async function readBackupHeader(file: string): Promise<BackupHeader> {
  try {
    return await verifyBackupFile(readFileAsStream(file))
  } catch (error) {
    throw new ExitError(`${file}: ${describeFileError(error)}`, error instanceof BackupDamaged ? FAILURE : IO)
  }
}

export async function runRestore(context: CtlContext, file: string): Promise<void> {
  const { options, config, printToStderr, client } = context
  const header = await readBackupHeader(file)
  const missing = describeMissingShards(header)
  if (missing !== null) printToStderr(`warning: ${missing}`)
  const running = options.dryRun === true || options.yesReplace !== undefined
  if (running) return await restoreIntoRunningCluster(context, file, header, await client.status({}))
  if (isEmptyOrMissing(config.dataDir)) return await restoreAsNewCluster(context, file, header)
  // A non-empty data directory may hold just the key of a running cluster, as with `skep start --replicas`.
  // If no replica responds, restore into the directory, which fails with an explanation if it has data.
  const status = await client.status({}).catch(() => null)
  return status === null
    ? await restoreAsNewCluster(context, file, header)
    : await restoreIntoRunningCluster(context, file, header, status)
}

function isEmptyOrMissing(folder: string): boolean {
  return !existsSync(folder) || readdirSync(folder).length === 0
}

/** A cluster whose swarms are replaced. A sharded deployment has one for each shard. */
type RestoreTarget = { readonly id: number; readonly client: ClusterClient; readonly status: StatusResponse }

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
  const shards = hasOtherShards(status) ? await findShardLeaders(context) : null
  const targets: RestoreTarget[] = shards === null ? [{ id: 0, client, status }] : []
  for (const leader of shards?.leaders ?? [])
    targets.push({ ...leader, status: await atShard(leader.id, leader.client.status({})) })
  if (header.hasCredentials || header.clusterId !== targets[0]!.status.raft?.clusterId)
    printToStderr(CREDENTIALS_NOT_RESTORED_WARNING)
  const isEmpty = targets.every((target) => (target.status.table?.torrents ?? 0n) === 0n)
  const { next, coverage } = await loadBackupTable(file, header)
  const current = await Promise.all(
    targets.map((target) =>
      loadTableFromChunks(snapshotChunksInBackup(backupChunksOf(target.client.saveSnapshot({})))),
    ),
  )
  const difference = restoreDifference(current, next, MAX_TORRENTS_IN_PREVIEW)
  const upload = { next, coverage, running: current[0]!, isConfirmed: true }
  await sendToEachShard(targets, { ...upload, dryRun: true })
  const dry = options.dryRun === true || (id === undefined && !isEmpty)
  if (dry && json) printResult({ file, clusterId, replaced: false, ...difference })
  else if (!json) print(describeDifference(difference))
  if (options.dryRun === true) return
  if (dry)
    throw new ExitError(
      'nothing was changed: to replace the existing swarms, add --yes-replace ID with the cluster ID from skep ctl status',
    )
  const [obstacle] = targets.flatMap((target) => whyRestoreMustWait(target.status, file) ?? [])
  if (obstacle !== undefined) throw new ExitError(`nothing was changed: ${obstacle}`, TEMPORARY)
  const now = await sendToEachShard(targets, { ...upload, dryRun: false, isConfirmed: id !== undefined })
  await shards?.assertNoSlotMoved('their torrents may not be restored, so repeat the restore')
  printResult(
    { file, clusterId, replaced: true, ...difference, ...now },
    `restore complete: the cluster now has ${formatCount(now.torrents, 'torrent')} and ${formatCount(now.peers, 'peer')}`,
  )
}

function whyRestoreMustWait({ raft, disk }: StatusResponse, file: string): string | null {
  if (raft?.role !== Role.LEADER)
    return notLeaderMessage(raft?.leaderName ?? '', raft?.leaderControlAddress ?? '')
  const requiredBytes = BigInt(FREE_DISK_TO_BACKUP_SIZE_RATIO * statSync(file).size)
  const free = disk?.freeBytes ?? requiredBytes
  return free >= requiredBytes
    ? null
    : `the leader's disk has ${formatSize(free)} free, but the restore temporarily needs ${formatSize(requiredBytes)}`
}

type Upload = {
  /** The backup's table. */
  readonly next: Store
  readonly coverage: BackupCoverage
  /** The table of shard 0, for its passkeys. */
  readonly running: Store
  readonly isConfirmed: boolean
  readonly dryRun: boolean
}

/** Sends the whole table to each shard in turn, which checks it and keeps the torrents of its own slots. */
async function sendToEachShard(targets: readonly RestoreTarget[], upload: Upload) {
  const total = { torrents: 0, peers: 0 }
  for (const [i, { id, client, status }] of targets.entries()) {
    const call = client.restoreSwarms(restoreRequestsOf(upload, status.raft?.clusterId ?? ''))
    const note = upload.dryRun
      ? ''
      : `; ${i} of ${targets.length} shards were restored before, so repeat the restore`
    const { torrents, peers } = await (targets.length === 1 ? call : atShard(id, call, note))
    total.torrents += Number(torrents)
    total.peers += Number(peers)
  }
  return total
}

/** Loads a backup's table. A backup omits the hash key, so lookups need a table rehashed with a known one. */
async function loadBackupTable(file: string, header: BackupHeader) {
  const table = await loadTableFromChunks(snapshotChunksInBackup(readFileAsStream(file)))
  const isPartial = describeMissingShards(header) !== null || shardOfBackup(header) !== 0
  const coverage = isPartial ? BackupCoverage.PARTIAL : BackupCoverage.COMPLETE
  return { next: rehashTable(table, randomHashKey()), coverage }
}

async function* restoreRequestsOf(
  { next, running, coverage, isConfirmed, dryRun }: Upload,
  clusterId: string,
) {
  const fields = { replaceClusterId: isConfirmed ? clusterId : '', coverage, dryRun, ownSlotsOnly: true }
  // In another cluster, the number of a passkey may belong to another user.
  const isNotAnotherUser = (passkey: number): boolean =>
    [undefined, findCredentialByNumber(next, passkey)?.name].includes(
      findCredentialByNumber(running, passkey)?.name,
    )
  let chunkCount = 0
  for (const chunks of [
    restoreChunksOf(next),
    accountChunksOf(new TableWriter(next).accounting, isNotAnotherUser),
  ])
    for (const chunk of chunks) {
      yield { ...fields, chunk: new Uint8Array(chunk.buffer) }
      chunkCount++
    }
  yield { ...fields, chunkCount }
}

function describeDifference({ removed, added, kept, torrents, examples }: RestoreDifference): string {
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
  { config, options, json, print, printToStderr, printResult }: CtlContext,
  file: string,
  { hasCredentials }: BackupHeader,
): Promise<void> {
  prepareDataDir(config.dataDir)
  try {
    const backup = await loadTableFromChunks(snapshotChunksInBackup(readFileAsStream(file)))
    const table =
      options.memory === undefined ? backup : resizeTable(backup, config.memoryBytes, randomHashKey())
    const done = await writeDataDirFromBackup(config, file, table)
    if (!hasCredentials) printToStderr(`warning: ${NO_CREDENTIALS_WARNING}`)
    if (json) printResult(done)
    else {
      print(`Created cluster ${done.clusterId} in ${config.dataDir} from ${file}.`)
      print(
        `Start its first replica with --name ${done.name} and the same --data-dir. To let other replicas join with empty data directories, add --initial-members ${done.name}=${advertisedReplicaAddressOf(config) ?? 'HOST:PORT'} and --network-key-file.`,
      )
    }
    return
  } catch (error) {
    throw new ExitError(
      `${config.dataDir}: ${error instanceof Error ? error.message : String(error)}`,
      (error as NodeJS.ErrnoException).code === undefined ? FAILURE : IO,
    )
  }
}

/**
 * Writes the restored state to the data directory. Rejects if the directory already holds a replica's data.
 */
async function writeDataDirFromBackup(
  config: TrackerConfig,
  file: string,
  table: Store,
): Promise<{ clusterId: string; memberId: number; name: string }> {
  const { dataDir, name } = config
  const { levelDbDisk } = await import('../../replica/log/leveldb.ts')
  const log = await openLog(levelDbDisk(join(dataDir, 'replica')))
  try {
    const random = new Int32Array(new Uint8Array(randomBytes(48)).buffer)
    const identity = newRestoredClusterIdentity(random, table)
    const memberId = memberIdFromRandomWords(random[10]!, random[11]!)
    const address = advertisedReplicaAddressOf(config) ?? ''
    const chunks = () => readFileAsStream(file)
    await restoreBackup({
      ...identity,
      log,
      name,
      address,
      memberId,
      openBackupStream: chunks,
    })
    return { clusterId: identity.clusterId, memberId, name }
  } finally {
    await log.close()
  }
}
