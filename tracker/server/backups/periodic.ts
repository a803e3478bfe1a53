// Periodic backups of the swarm table (`--backup-dir`). Each backup is written atomically, and old ones are
// deleted only after a newer one is complete. File names include the replica's name, so replicas can share a
// directory. One replica with the option is enough for a cluster.
//
// Backups are postponed while the replica is not serving, because its data may be stale. A failed backup
// never blocks or stops the replica. It is reported in the status and metrics.

import { readdir, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { withoutOtherBackupFormats } from '@skep/runtime/backup-signature.ts'
import { sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { formatMilliseconds } from '@skep/runtime/options/values.ts'
import type { TrackerConfig } from '../../config/options.ts'
import { writeBackup } from '../../replica-thread/backup-file.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'

/** Maximum delay before retrying a failed backup. */
const RETRY_AFTER_FAILURE_MS = 60_000
/** Delay before retrying a backup that was skipped because the replica is not serving. */
const RETRY_WHILE_NOT_SERVING_MS = 5000

export type BackupStats = {
  /** Age of this replica's latest backup, or null if there is no backup. */
  readonly ageSeconds: number | null
  readonly sizeBytes: number | null
  readonly failureCount: number
}

export type PeriodicBackups = {
  /** Returns backup statistics, or null if backups are disabled. */
  stats(): BackupStats | null
  /** Returns a description of the last failure, or '' if the last backup succeeded. */
  lastFailureMessage(): string
  stop(): Promise<void>
}

type BackupTimeAndSize = { readonly writtenAtMs: number; readonly sizeBytes: number }

export type PeriodicBackupOptions = Pick<
  TrackerConfig,
  'name' | 'backupDir' | 'backupIntervalMs' | 'maxBackupFiles' | 'backupCredentials'
>

/** Starts periodic backups. `isServing` returns true while the replica is serving and its data is current. */
export function startPeriodicBackups(
  { name, backupDir, backupIntervalMs, maxBackupFiles, backupCredentials }: PeriodicBackupOptions,
  replica: Pick<ReplicaHandle, 'startBackup'>,
  isServing: () => boolean,
  log: Pick<Logger, 'info' | 'warn'>,
): PeriodicBackups {
  if (backupDir === null) return { stats: () => null, lastFailureMessage: () => '', stop: async () => {} }
  const stopping = new AbortController()
  let last: BackupTimeAndSize | null = null
  let lastError = ''
  let failureCount = 0

  /** Passes chunks through and throws once stopped, so that shutdown does not wait for a large file. */
  async function* untilStopped(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) {
      if (stopping.signal.aborted) throw new Error('the replica is stopping')
      yield chunk
    }
  }
  const backUp = async (): Promise<number> => {
    if (!isServing()) return RETRY_WHILE_NOT_SERVING_MS
    const { chunks } = await replica.startBackup(backupCredentials)
    const file = backupFileName(name, Date.now())
    const sizeBytes = await writeBackup(join(backupDir, file), untilStopped(chunks))
    last = { writtenAtMs: Date.now(), sizeBytes }
    const files = await withoutOtherBackupFormats(backupDir, await readdir(backupDir))
    for (const old of backupFilesToDelete(files, name, file, maxBackupFiles))
      await rm(join(backupDir, old), { force: true })
    if (lastError !== '') log.info(`backups to ${backupDir} are succeeding again`)
    lastError = ''
    return backupIntervalMs
  }
  const run = async (): Promise<void> => {
    last = await findNewestBackup(backupDir, name)
    let waitMs =
      last === null ? 0 : Math.min(backupIntervalMs, last.writtenAtMs + backupIntervalMs - Date.now())
    while (await sleepUnlessAborted(Math.max(0, waitMs), stopping.signal)) {
      waitMs = await backUp().catch((error: unknown) => {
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
    lastFailureMessage: () =>
      lastError === '' || last === null
        ? lastError
        : `${lastError}; the latest backup is ${formatMilliseconds(roundMsToWholeMinutes(Date.now() - last.writtenAtMs))} old`,
    stop: () => {
      stopping.abort()
      return ended
    },
  }
}

function roundMsToWholeMinutes(ms: number): number {
  return Math.max(1, Math.round(ms / 60_000)) * 60_000
}

const BACKUP_FILE_EXTENSION = '.skep'
const PARTIAL_FILE_SUFFIX = '.part'

/** Returns a backup file name such as `20260131T120000Z-r0.skep`. Names sort by time across replicas. */
export function backupFileName(name: string, atMs: number): string {
  return `${new Date(atMs).toISOString().replace(/[-:]|\.\d+/g, '')}-${name}${BACKUP_FILE_EXTENSION}`
}

function isBackupFileOfReplica(file: string, name: string): boolean {
  return /^\d{8}T\d{6}Z-/.test(file) && file.slice(17) === `${name}${BACKUP_FILE_EXTENSION}`
}

/**
 * Returns this replica's backup files to delete once the new backup `written` is complete, including partial
 * files left by a crash.
 */
export function backupFilesToDelete(
  files: readonly string[],
  name: string,
  written: string,
  keep: number,
): readonly string[] {
  // Always keep the backup that was just written, even if the clock went backwards.
  const own = files.filter((file) => isBackupFileOfReplica(file, name) && file !== written).sort()
  const parts = files.filter(
    (file) =>
      file.endsWith(PARTIAL_FILE_SUFFIX) &&
      isBackupFileOfReplica(file.slice(0, -PARTIAL_FILE_SUFFIX.length), name),
  )
  return [...own.filter((_, i) => i <= own.length - keep), ...parts]
}

async function findNewestBackup(folder: string, name: string): Promise<BackupTimeAndSize | null> {
  const files = await readdir(folder).catch(() => [])
  const newest = (await withoutOtherBackupFormats(folder, files))
    .filter((file) => isBackupFileOfReplica(file, name))
    .sort()
    .at(-1)
  if (newest === undefined) return null
  const found = await stat(join(folder, newest)).catch(() => null)
  return found === null ? null : { writtenAtMs: found.mtimeMs, sizeBytes: found.size }
}

function describeDirError(error: unknown): string {
  const { code, message } = error as NodeJS.ErrnoException
  if (code === 'ENOENT' || code === 'ENOTDIR') return 'the directory does not exist'
  if (code === 'EACCES' || code === 'EPERM') return 'permission denied'
  if (code === 'EROFS') return 'the file system is read-only'
  if (code === 'ENOSPC' || code === 'EDQUOT') return 'the disk is full'
  return message
}
