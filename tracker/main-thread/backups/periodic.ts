// Periodic backups of the swarm table (`--backup-dir`). Each backup is written atomically, and old ones are
// deleted only after a newer one is complete. Each replica of each cluster has its own series of backups, so
// they can share a directory. One replica with the option is enough for a cluster.
//
// Backups are postponed while the replica is not serving. A failed backup never blocks or stops the replica.
// It is reported in the status and metrics.

import { readdir, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import {
  countedBackupFiles,
  deleteObsoleteBackupFiles,
  listBackupFiles,
  prepareBackupPath,
} from '@skep/runtime/backups/directory.ts'
import { backupsNewestFirst, nextBackupName, seriesFor } from '@skep/runtime/backups/series.ts'
import { sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { formatMilliseconds } from '@skep/runtime/options/values.ts'
import type { TrackerConfig } from '../../config/options.ts'
import { PARTIAL_FILE_SUFFIX, writeBackup } from '../../replica-thread/backup-file.ts'
import { type ReplicaHandle, ReplicaNotServing } from '../../replica-thread/handle.ts'

/** Maximum delay before retrying a failed backup. */
const RETRY_AFTER_FAILURE_MS = 60_000
/** Delay before retrying a backup that was skipped because the replica is not serving. */
const RETRY_WHILE_NOT_SERVING_MS = 5000

export const CREDENTIALS_UNDECIDED_MESSAGE =
  'with passkeys, --backup-dir needs --backup-credentials: on puts their secrets in the backups, and with off a restore invalidates every passkey'

export type BackupStats = {
  /** Age of this replica's latest backup, or null if there is no backup. */
  readonly ageSeconds: number | null
  readonly sizeBytes: number | null
  readonly failureCount: number
}

export type PeriodicBackups = {
  /** Returns backup statistics, or null if backups are disabled. */
  stats(): BackupStats | null
  /** Describes the last backup's failure, or the lack of passkeys. Returns '' if there is no problem. */
  warning(): string
  stop(): Promise<void>
}

type BackupTimeAndSize = { readonly writtenAtMs: number; readonly sizeBytes: number }

export type PeriodicBackupOptions = Pick<
  TrackerConfig,
  'name' | 'backupDir' | 'backupIntervalMs' | 'maxBackupFiles' | 'backupCredentials'
>

/** `lacksPasskeys` returns true if the cluster uses passkeys and the backups omit them only by default. */
export function startPeriodicBackups(
  { name, backupDir, backupIntervalMs, maxBackupFiles, backupCredentials }: PeriodicBackupOptions,
  replica: Pick<ReplicaHandle, 'startBackup'> & { status(): Promise<{ readonly clusterId: string }> },
  log: Pick<Logger, 'info' | 'warn'>,
  lacksPasskeys = (): boolean => false,
): PeriodicBackups {
  if (backupDir === null) return { stats: () => null, warning: () => '', stop: async () => {} }
  const stopping = new AbortController()
  let last: BackupTimeAndSize | null = null
  let lastError = ''
  let failureCount = 0

  const listOwnSeries = async () => {
    const { clusterId } = await replica.status()
    return { series: seriesFor(clusterId, name), earlier: await listBackupFiles(backupDir, clusterId) }
  }
  const findNewestBackup = async (): Promise<BackupTimeAndSize | null> => {
    const { series, earlier } = await listOwnSeries()
    const [newest] = await countedBackupFiles(backupDir, earlier, series)
    if (newest === undefined) return null
    const { mtimeMs, size } = await stat(join(backupDir, newest))
    return { writtenAtMs: mtimeMs, sizeBytes: size }
  }
  /** Starts the backup only when the file is open, so that an unusable directory leaves none running. */
  async function* readBackup(): AsyncGenerator<Uint8Array> {
    for await (const chunk of (await replica.startBackup({ includeCredentials: backupCredentials })).chunks) {
      // Shutdown does not wait for a large file.
      if (stopping.signal.aborted) throw new Error('the replica is stopping')
      yield chunk
    }
  }
  const backUp = async (): Promise<number> => {
    const { series, earlier } = await listOwnSeries()
    const path = await prepareBackupPath(backupDir, nextBackupName(earlier, series, Date.now()))
    await deletePartialFiles(backupDir, series)
    const sizeBytes = await writeBackup(path, readBackup())
    last = { writtenAtMs: Date.now(), sizeBytes }
    await deleteObsoleteBackupFiles(backupDir, earlier, series, maxBackupFiles)
    if (lacksPasskeys()) log.warn(CREDENTIALS_UNDECIDED_MESSAGE)
    if (lastError !== '') log.info(`backups to ${backupDir} are succeeding again`)
    lastError = ''
    return backupIntervalMs
  }
  const run = async (): Promise<void> => {
    last = await findNewestBackup().catch(() => null)
    let waitMs =
      last === null ? 0 : Math.min(backupIntervalMs, last.writtenAtMs + backupIntervalMs - Date.now())
    while (await sleepUnlessAborted(Math.max(0, waitMs), stopping.signal)) {
      waitMs = await backUp().catch((error: unknown) => {
        if (error instanceof ReplicaNotServing) return RETRY_WHILE_NOT_SERVING_MS
        const message = `backup to ${backupDir} failed: ${describeDirError(error)}`
        if (message !== lastError) log.warn(message)
        lastError = message
        failureCount++
        return Math.min(backupIntervalMs, RETRY_AFTER_FAILURE_MS)
      })
    }
  }
  const ended = run()
  return {
    stats: () => ({
      ageSeconds: last === null ? null : Math.max(0, (Date.now() - last.writtenAtMs) / 1000),
      sizeBytes: last?.sizeBytes ?? null,
      failureCount,
    }),
    warning() {
      if (lastError === '') return lacksPasskeys() ? CREDENTIALS_UNDECIDED_MESSAGE : ''
      return last === null
        ? lastError
        : `${lastError}; the latest backup is ${formatMilliseconds(roundMsToWholeMinutes(Date.now() - last.writtenAtMs))} old`
    },
    stop: () => {
      stopping.abort()
      return ended
    },
  }
}

function roundMsToWholeMinutes(ms: number): number {
  return Math.max(1, Math.round(ms / 60_000)) * 60_000
}

/** Deletes the unfinished backups of a series, which a crash leaves. */
async function deletePartialFiles(directory: string, series: string): Promise<void> {
  const folder = dirname(series)
  const names = (await readdir(join(directory, folder)))
    .filter((file) => file.endsWith(PARTIAL_FILE_SUFFIX))
    .map((file) => `${folder}/${file.slice(0, -PARTIAL_FILE_SUFFIX.length)}`)
  for (const name of backupsNewestFirst(names, series))
    await rm(join(directory, name + PARTIAL_FILE_SUFFIX), { force: true })
}

function describeDirError(error: unknown): string {
  const { code, message } = error as NodeJS.ErrnoException
  if (code === 'ENOENT' || code === 'ENOTDIR') return 'the directory does not exist'
  if (code === 'EACCES' || code === 'EPERM') return 'permission denied'
  if (code === 'EROFS') return 'the file system is read-only'
  if (code === 'ENOSPC' || code === 'EDQUOT') return 'the disk is full'
  return message
}
