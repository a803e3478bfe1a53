// Watches an access list file (info_hashes or networks) and commits its content when it changes. Detects
// in-place writes, replacement by rename, and the symlink swaps that Kubernetes uses for ConfigMaps. A partly
// written or invalid file is rejected entirely, and the active list is kept.

import { type FSWatcher, watch } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { shareNextCall, sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { SettledFile } from '@skep/runtime/files/settled-file.ts'
import { fileChecks } from '@skep/runtime/files/watched-file.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { repeatEvery } from '@skep/runtime/periodic.ts'
import { formatCount } from '@skep/wire/format.ts'
import { lacksContent } from '@skep/wire/lines.ts'
import { MAIN_THREAD_PERIODS_MS } from '../../threads/timers.ts'
import {
  type AccessListEntries,
  type ListEntryType,
  type ListParseResult,
  parseAccessList,
} from './info-hash-list.ts'

/** Maximum size of a list file. It is read as one string, which has a limit of just under 512 MiB. */
export const MAX_LIST_FILE_BYTES = 500 * 1024 * 1024
/** Delay before a failed commit is retried, in milliseconds. */
const COMMIT_RETRY_DELAY_MS = 2000

export type AccessFileOptions = {
  readonly path: string
  /** Name of the flag, for messages. Example: `--deny-list`. */
  readonly flagName: string
  /**
   * Path of the file that stores the digest of the last committed list. It prevents a restart from committing
   * an unchanged file again, which would undo changes made through the admin API.
   */
  readonly digestPath: string
  /** The cluster ID. The stored digest is valid only for this cluster. */
  readonly clusterId: string
  /** Commits the parsed list to the Raft log. If the promise rejects, the commit is retried. */
  readonly commitList: (hashes: AccessListEntries) => Promise<void>
  readonly entryType: ListEntryType
  /** Returns the number of entries in the active list. */
  readonly activeEntryCount: () => number
  /** What the caller has already parsed, and the file's stamp then. */
  readonly parsed?: { readonly stamp: string; readonly entries: AccessListEntries }
  readonly log: Logger
}

export type AccessFileWatcher = {
  /** Checks the access list file now and resolves when its content has been processed. */
  checkNow(): Promise<void>
  /** Returns the reason why the list file's current content is not applied, or '' if it is applied. */
  loadError(): string
  /** Stops watching. Does not wait for pending reads, because a read may hang forever. */
  stop(): void
}

export async function watchAccessFile(options: AccessFileOptions): Promise<AccessFileWatcher> {
  const { path, log, parsed } = options
  const file = new SettledFile(path, MAX_LIST_FILE_BYTES)
  let committed = await readCommittedDigest(options)
  let lastError = ''
  /** The stamp of the file when it was last parsed. A long list takes seconds, so that happens only once. */
  let parsedStamp = parsed?.stamp ?? ''
  let uncommitted = parsed === undefined || parsed.entries.sha256Hex === committed ? null : parsed.entries

  const folders = watchFileDirectories(path, () => void checkNow())
  const stopping = new AbortController()

  /** Records why the list file is not applied. Logs the error only if it differs from the previous one. */
  const reportError = (error: string): void => {
    if (error !== lastError && error !== '')
      log.warn({ file: path }, `${options.flagName} ${path}: ${error}; keeping the current list`)
    lastError = error
  }

  const watchTarget = async (): Promise<void> =>
    folders.watchSymlinkTarget(await file.targetDirectory(stopping.signal))
  const readChanges = async (): Promise<void> => {
    const found = await file.readWhenSettled(stopping.signal, parsedStamp)
    // Another symlink can lead to the same file.
    if (found.kind === 'unchanged') return await watchTarget()
    parsedStamp = ''
    uncommitted = null
    if (found.kind === 'stopped') return
    if (found.kind === 'error') {
      if (!found.isTransient) await watchTarget()
      return reportError(found.error)
    }
    await watchTarget()
    const read = await parseListFile(found.text, options.activeEntryCount(), options.entryType)
    // Whether an empty file is valid depends on the active list.
    if (!lacksContent(found.text)) parsedStamp = found.stamp
    reportError(read.ok ? '' : read.errors.join('; '))
    if (read.ok && read.entries.sha256Hex !== committed) uncommitted = read.entries
  }
  const checkOnce = async (): Promise<void> => {
    await readChanges()
    const entries = uncommitted
    if (entries === null) return
    await options.commitList(entries)
    committed = entries.sha256Hex
    uncommitted = null
    reportError('')
    await saveCommittedDigest(options, committed).catch((error: unknown) =>
      log.warn(
        { file: path },
        `${options.flagName}: the next start applies the list again: ${errorMessageOf(error)}`,
      ),
    )
    log.info({ file: path, entries: entries.entryCount }, `${options.flagName}: list applied`)
  }

  const checkNow: () => Promise<void> = shareNextCall(async () => {
    if (stopping.signal.aborted) return
    await checkOnce().catch((error: unknown) => {
      if (stopping.signal.aborted) return
      lastError = `${errorMessageOf(error)}; retrying`
      log.warn({ file: path }, `${options.flagName} ${path}: ${lastError}`)
      void sleepUnlessAborted(COMMIT_RETRY_DELAY_MS, stopping.signal).then(checkNow)
    })
  })
  const stopPolling = repeatEvery(MAIN_THREAD_PERIODS_MS.listFiles, checkNow)
  fileChecks.add(checkNow)
  void checkNow()
  return {
    checkNow,
    loadError: () => (lastError === '' ? '' : `${options.flagName} ${path}: ${lastError}`),
    stop() {
      stopping.abort()
      stopPolling()
      fileChecks.delete(checkNow)
      folders.close()
    },
  }
}

/**
 * Watches the directory that contains `path` and the directory of its symlink target. Call
 * `watchSymlinkTarget` with the target directory, which changes when a symlink is swapped.
 */
function watchFileDirectories(
  path: string,
  onChange: () => void,
): { watchSymlinkTarget(target: string): void; close(): void } {
  const watchers = new Map<string, FSWatcher>()
  let closed = false
  const unwatch = (folder: string): void => {
    watchers.get(folder)?.close()
    watchers.delete(folder)
  }
  return {
    watchSymlinkTarget(target) {
      const folders = new Set([dirname(resolve(path)), target])
      for (const folder of watchers.keys()) if (!folders.has(folder)) unwatch(folder)
      for (const folder of folders) {
        if (watchers.has(folder) || closed) continue
        try {
          const watcher = watch(folder, { persistent: false }, onChange)
          watchers.set(folder, watcher)
          watcher.on('error', () => unwatch(folder))
        } catch {
          // The directory may not exist yet. The next check of the list file tries to watch it again.
        }
      }
    },
    close() {
      closed = true
      for (const folder of watchers.keys()) unwatch(folder)
    },
  }
}

/**
 * Returns the stored digest of the last committed list, or '' if there is none or it belongs to another
 * cluster.
 */
export async function readCommittedDigest({
  digestPath,
  clusterId,
}: CommittedDigestLocation): Promise<string> {
  const [storedClusterId, digest = ''] = (await readFile(digestPath, 'utf8').catch(() => ''))
    .trim()
    .split(' ')
  return storedClusterId === clusterId ? digest : ''
}

export function saveCommittedDigest(
  { digestPath, clusterId }: CommittedDigestLocation,
  digest: string,
): Promise<void> {
  return writeFile(digestPath, `${clusterId} ${digest}\n`)
}

type CommittedDigestLocation = Pick<AccessFileOptions, 'digestPath' | 'clusterId'>

/**
 * Parses an access list file. `entries` is the size of the active list. A file without content is rejected
 * unless the active list is empty too.
 */
export async function parseListFile(
  text: string,
  entries: number,
  entryType: ListEntryType,
): Promise<ListParseResult> {
  if (!lacksContent(text) || entries === 0) return await parseAccessList(text, entryType)
  // An empty file is most likely about to be rewritten, or the disk is full.
  const reason = `the file is empty or has only comments, but the active list has ${formatCount(entries, 'entry', 'entries')}; to clear the list, write a single # to the file`
  return { ok: false, errors: [reason] }
}
