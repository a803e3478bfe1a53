// Implements --publish-dir. Each file or directory in it is published as its own torrent once it stops
// changing, and is unpublished when it changes or disappears. The agent never writes to the directory. Links
// and hidden names are not published, so a file can be copied in under a hidden name and then renamed.

import { hash } from 'node:crypto'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import type { Logger } from '@skep/runtime/log.ts'
import { isHiddenOrSystemFile, listSourceFiles } from '../../create/files.ts'
import type { PublishDirOrigin, TorrentRecord } from '../../session/state/record.ts'
import { readdir } from '../../storage/fs/calls.ts'
import { isWithin } from '../../storage/fs/mount-points.ts'

/**
 * Minimum interval between scans, in milliseconds. An entry that is the same in two consecutive scans counts
 * as complete.
 */
const MIN_SCAN_INTERVAL_MS = 5000
/**
 * The pause between scans is at least this multiple of the scan duration, which limits the load for large
 * directories.
 */
const PAUSE_TO_SCAN_TIME_RATIO = 50
/**
 * Publishing a file that failed is retried after this many scans, since a cause such as a full disk may pass.
 */
const SCANS_PER_PUBLISH_RETRY = 60

export type PublishDirWatcherOptions = {
  /** The publish directory, with symbolic links resolved. */
  readonly folder: string
  readonly listTorrents: () => readonly Pick<
    TorrentRecord,
    'infoHash' | 'infoHashV2' | 'name' | 'folder' | 'customPaths' | 'origin'
  >[]
  /** Creates and seeds a torrent for a file or subdirectory. Resolves to its magnet link. */
  readonly publish: (origin: PublishDirOrigin, previousHybridInfoHash: string | undefined) => Promise<string>
  /** Removes a torrent and keeps its files. */
  readonly removeTorrentKeepFiles: (infoHash: string) => Promise<void>
  readonly log: Logger
  readonly signal: AbortSignal
  readonly sleepBetweenScans?: (ms: number) => Promise<unknown>
}

/**
 * The scan state of a file or subdirectory in the publish directory. `fingerprint` covers the names, sizes
 * and mtimes of its files.
 */
type ScannedEntry = {
  readonly fingerprint: string | Error
  scansSinceLastChange: number
  isPublished: boolean
  /** The info-hash of the hybrid torrent under which this entry was published before its metadata changed. */
  previousHybridInfoHash?: string | undefined
}

/** Scans the directory periodically. Resolves after `signal` aborts and the current scan has ended. */
export async function watchPublishFolder(options: PublishDirWatcherOptions): Promise<void> {
  const { folder, log, signal } = options
  const pause = options.sleepBetweenScans ?? ((ms) => setTimeout(ms, null, { signal }).catch(() => {}))
  let seen = new Map<string, ScannedEntry>()
  while (!signal.aborted) {
    const startMs = performance.now()
    let delayMs = MIN_SCAN_INTERVAL_MS
    try {
      seen = await scanDirectory(folder, seen)
      delayMs = Math.max(MIN_SCAN_INTERVAL_MS, PAUSE_TO_SCAN_TIME_RATIO * (performance.now() - startMs))
      await unpublishChangedEntries(options, seen)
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
    if (isHiddenOrSystemFile(name)) continue
    const path = join(folder, name)
    const [fingerprint, last] = [await fingerprintFilesAt(path), before.get(path)]
    const same = last !== undefined && String(last.fingerprint) === String(fingerprint)
    seen.set(
      path,
      same
        ? { ...last, scansSinceLastChange: last.scansSinceLastChange + 1 }
        : {
            fingerprint,
            scansSinceLastChange: 0,
            isPublished: false,
            previousHybridInfoHash: last?.previousHybridInfoHash,
          },
    )
  }
  return seen
}

/**
 * Returns a fingerprint of the names, sizes and mtimes of all files at `path`, or the error from listing
 * them.
 */
function fingerprintFilesAt(path: string): Promise<string | Error> {
  return listSourceFiles(path, false).then(
    ({ files }) =>
      hash('sha256', files.map((file) => [file.path, file.lengthBytes, file.state.mtimeNs]).join('/')),
    (error: Error) => error,
  )
}

async function unpublishChangedEntries(
  options: PublishDirWatcherOptions,
  seen: ReadonlyMap<string, ScannedEntry>,
): Promise<void> {
  for (const { infoHash, infoHashV2, folder, origin } of options.listTorrents()) {
    if (origin === null || folder !== options.folder) continue
    const now = seen.get(origin.path)
    if (now?.fingerprint === origin.fingerprint) now.isPublished = true
    else {
      if (now !== undefined) now.previousHybridInfoHash = infoHashV2 === null ? undefined : infoHash
      await options.removeTorrentKeepFiles(infoHash)
      options.log.info(
        { path: origin.path, infoHash },
        'unpublished a torrent because its files changed or were removed',
      )
    }
  }
}

async function publishIfStable(
  options: PublishDirWatcherOptions,
  path: string,
  entry: ScannedEntry,
): Promise<void> {
  const { fingerprint, scansSinceLastChange } = entry
  if (entry.isPublished || scansSinceLastChange % SCANS_PER_PUBLISH_RETRY !== 1) return
  if (
    options
      .listTorrents()
      .some((torrent) => torrentFilePaths(torrent).some((torrentPath) => isWithin(torrentPath, path)))
  )
    return
  try {
    if (fingerprint instanceof Error) throw fingerprint
    options.log.info(
      { path, magnet: await options.publish({ path, fingerprint }, entry.previousHybridInfoHash) },
      'published from the publish directory',
    )
    entry.isPublished = true
  } catch (error) {
    if (scansSinceLastChange === 1 && !options.signal.aborted)
      options.log.warn(
        { path, reason: (error as Error).message },
        'cannot publish an entry of the publish directory',
      )
  }
}

/** Returns the paths that a torrent's files have or will have, so that they are excluded from publishing. */
function torrentFilePaths({
  folder,
  name,
  customPaths,
}: Pick<TorrentRecord, 'name' | 'folder' | 'customPaths'>): string[] {
  return [name, ...Object.values(customPaths)].map((path) => join(folder, path))
}
