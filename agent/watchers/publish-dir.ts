// Implements --publish-dir. Each file or directory in it is published as its own torrent once it stops
// changing, and is unpublished when it changes or disappears. The agent never writes to the directory. Links
// and hidden names are not published, so a file can be copied in under a hidden name and then renamed.

import { hash } from 'node:crypto'
import { readdir, realpath } from 'node:fs/promises'
import { join, sep } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import { findFiles, isHidden } from '../create/files.ts'
import type { AgentConfig } from '../options.ts'
import type { PublishOrigin, TorrentRecord } from '../session/state/state-store.ts'
import { makeFolder } from '../storage/fs/state-files.ts'

/**
 * Minimum interval between scans, in milliseconds. An entry that is the same in two consecutive scans counts
 * as complete.
 */
const SCAN_INTERVAL_MS = 5000
/**
 * The pause between scans is at least this multiple of the scan duration, which limits the load for large
 * directories.
 */
const SCAN_PAUSE_FACTOR = 50
/**
 * Number of scans after which a failed entry is retried, since the cause, such as a full disk, may be gone.
 */
const RETRY_AFTER_SCANS = 60

export type PublishOptions = {
  /** The directory, with symbolic links resolved. */
  readonly folder: string
  readonly torrents: () => readonly Pick<
    TorrentRecord,
    'infoHash' | 'infoHashV2' | 'name' | 'folder' | 'names' | 'origin'
  >[]
  /** Publishes an entry and resolves to its magnet link. See `ScannedEntry` for `hybridHash`. */
  readonly publish: (origin: PublishOrigin, hybridHash: string | undefined) => Promise<string>
  /** Removes a torrent and keeps its files. */
  readonly remove: (infoHash: string) => Promise<void>
  readonly log: Logger
  readonly signal: AbortSignal
  readonly pause?: (ms: number) => Promise<unknown>
}

/**
 * The scan state of an entry. `look` is its fingerprint, `scans` counts the scans since it last changed, and
 * `isHandled` is true once this version was published.
 */
type ScannedEntry = {
  readonly look: string | Error
  scans: number
  isHandled: boolean
  /** The info-hash of the hybrid torrent under which this entry was published before its metadata changed. */
  hybridHash?: string | undefined
}

/**
 * Creates the directory and returns its resolved path. Rejects with a `UsageError` if it contains the data,
 * download or watch directory.
 */
export async function openPublishDir(path: string, config: AgentConfig): Promise<string> {
  await makeFolder(path)
  const folder = await realpath(path)
  const reservedDirs = {
    'data-dir': config.dataDir,
    'download-dir': config.downloadDir,
    'watch-dir': config.watchDir,
  }
  for (const [flag, other] of Object.entries(reservedDirs))
    if (other !== null && isWithin(await realpath(other), folder))
      throw new UsageError(
        `--${flag} is inside --publish-dir, so its contents would be published; choose another directory`,
      )
  return folder
}

/** Scans the directory periodically. Resolves after `signal` aborts and the current scan has ended. */
export async function watchPublishFolder(options: PublishOptions): Promise<void> {
  const { folder, log, signal } = options
  const pause = options.pause ?? ((ms) => setTimeout(ms, null, { signal }).catch(() => {}))
  let seen = new Map<string, ScannedEntry>()
  while (!signal.aborted) {
    const startMs = performance.now()
    let delayMs = SCAN_INTERVAL_MS
    try {
      seen = await scanDirectory(folder, seen)
      delayMs = Math.max(SCAN_INTERVAL_MS, SCAN_PAUSE_FACTOR * (performance.now() - startMs))
      await removeStaleTorrents(options, seen)
      for (const [path, entry] of seen) if (!signal.aborted) await publishIfStable(options, path, entry)
    } catch (error) {
      // The directory may be temporarily missing, as with a disconnected disk. Retry at the next scan.
      log.debug({ folder, reason: (error as Error).message }, 'cannot scan the publish directory')
    }
    await pause(delayMs)
  }
}

async function scanDirectory(
  folder: string,
  before: ReadonlyMap<string, ScannedEntry>,
): Promise<Map<string, ScannedEntry>> {
  const seen = new Map<string, ScannedEntry>()
  for (const name of await readdir(folder)) {
    if (isHidden(name)) continue
    const path = join(folder, name)
    const [fingerprint, last] = [await computeFingerprint(path), before.get(path)]
    const same = last !== undefined && String(last.look) === String(fingerprint)
    seen.set(
      path,
      same
        ? { ...last, scans: last.scans + 1 }
        : { look: fingerprint, scans: 0, isHandled: false, hybridHash: last?.hybridHash },
    )
  }
  return seen
}

/**
 * Returns a fingerprint of the names, sizes and mtimes of all files at `path`, or the error from listing
 * them.
 */
const computeFingerprint = (path: string): Promise<string | Error> =>
  findFiles(path, false).then(
    ({ files }) => hash('sha256', files.map((file) => [file.path, file.lengthBytes, file.mtimeNs]).join('/')),
    (error: Error) => error,
  )

async function removeStaleTorrents(
  options: PublishOptions,
  seen: ReadonlyMap<string, ScannedEntry>,
): Promise<void> {
  for (const { infoHash, infoHashV2, folder, origin } of options.torrents()) {
    if (origin === null || folder !== options.folder) continue
    const now = seen.get(origin.path)
    if (now?.look === origin.look) now.isHandled = true
    else {
      if (now !== undefined) now.hybridHash = infoHashV2 === null ? undefined : infoHash
      await options.remove(infoHash)
      options.log.info(
        { path: origin.path, infoHash },
        'no longer published: the files changed or were removed',
      )
    }
  }
}

async function publishIfStable(options: PublishOptions, path: string, entry: ScannedEntry): Promise<void> {
  const { look: fingerprint, scans } = entry
  if (entry.isHandled || scans % RETRY_AFTER_SCANS !== 1) return
  if (
    options
      .torrents()
      .some((torrent) => torrentFilePaths(torrent).some((torrentPath) => isWithin(torrentPath, path)))
  )
    return
  try {
    if (fingerprint instanceof Error) throw fingerprint
    options.log.info(
      { path, magnet: await options.publish({ path, look: fingerprint }, entry.hybridHash) },
      'published from the publish directory',
    )
    entry.isHandled = true
  } catch (error) {
    if (scans === 1 && !options.signal.aborted)
      options.log.warn({ path, reason: (error as Error).message }, 'cannot publish')
  }
}

/** Returns the current or future paths of a torrent's files. Downloads must not be published. */
const torrentFilePaths = ({
  folder,
  name,
  names,
}: Pick<TorrentRecord, 'name' | 'folder' | 'names'>): string[] =>
  [name, ...Object.values(names)].map((path) => join(folder, path))

const isWithin = (path: string, folder: string): boolean => join(path, sep).startsWith(join(folder, sep))
