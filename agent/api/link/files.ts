// The files that a short link offers, with their dates and as a ZIP. All visitors of a torrent share these
// lists, so the memory of a visitor does not grow with the number of files.

import { posix, sep } from 'node:path'
import { TaskQueues } from '@skep/runtime/concurrency.ts'
import { isPlayable, matchSubtitles, withoutExtension } from '@skep/wire/agent/subtitles.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { nonPadFileIndexes } from '../../session/state/priorities.ts'
import type { TorrentRecord } from '../../session/state/record.ts'
import type { TorrentHandle } from '../../session/torrent-handle.ts'
import { MAX_JOB_FILES } from '../../storage/io/hashing/pool.ts'
import { Zip } from './zip.ts'
import type { ZipEntry } from './zip-records.ts'

export type SharedFile = {
  /** The number in the file's URL, which counts all files except pad files. */
  readonly number: number
  readonly path: string
  readonly size: number
  /** The total size of the shared files before this one. */
  readonly offset: number
}

export type Listing = {
  readonly contents: Contents
  /** The index in `contents.files` of each number. */
  readonly indexes: readonly number[]
  /** The files that are not skipped. */
  readonly files: readonly SharedFile[]
  readonly sizeBytes: number
  readonly priorities: TorrentRecord['files']
}

type StoredFile = ZipEntry & { readonly number: number }

const SUBTITLE_PATH = /\.(srt|vtt|ass|ssa|smi|sub|idx|sup)$/i
/** Kodi opens each subtitle before it plays the video. */
const MAX_SUBTITLES_PER_VIDEO = 100

const subtitleMatchers = new WeakMap<Listing, (videoPath: string) => SharedFile[]>()
const numbersByPath = new WeakMap<Listing, Map<string, number>>()
const listings = new WeakMap<Contents, Listing>()
const zips = new WeakMap<TorrentHandle, Zip<StoredFile>>()
const zipUpdates = new TaskQueues<TorrentHandle>()

/** Rejects with a `CommandError` if the torrent's metadata cannot be read. */
export async function listingOf(torrent: TorrentHandle): Promise<Listing> {
  const contents = await torrent.readContents()
  const priorities = torrent.record.files
  if (listings.get(contents)?.priorities !== priorities) {
    const indexes = nonPadFileIndexes(contents)
    let sizeBytes = 0
    const files = indexes.flatMap((index, number) => {
      if (priorities[index] === 'skip') return []
      const { path, lengthBytes: size } = contents.files[index]!
      return { number, path: path.join('/'), size, offset: (sizeBytes += size) - size }
    })
    listings.set(contents, { contents, indexes, files, sizeBytes, priorities })
  }
  return listings.get(contents)!
}

/**
 * Returns the number of the file at a web seed's path (BEP 19), which begins with the torrent's name, or -1.
 * Throws if the path has an invalid escape.
 */
export function numberAtSeedPath(listing: Listing, escapedPath: string): number {
  const { contents, files } = listing
  const pathOf = ({ path }: SharedFile) => (contents.folder ? `${contents.name}/${path}` : contents.name)
  const numbers = numbersByPath.getOrInsertComputed(
    listing,
    () => new Map(files.map((file) => [pathOf(file), file.number])),
  )
  return numbers.get(decodeURIComponent(escapedPath)) ?? -1
}

/**
 * Returns the files in the directory of a file's URL by their names: the file, and its subtitles. A player
 * takes only subtitles whose names begin with the video's, so `Subs/English.srt` becomes `Film.English.srt`.
 */
export function directoryOf(listing: Listing, file: SharedFile): Map<string, SharedFile> {
  const ownName = posix.basename(file.path).toWellFormed()
  const directory = new Map([[ownName, file]])
  if (!isPlayable(ownName)) return directory
  const subtitlesOf = subtitleMatchers.getOrInsertComputed(listing, () =>
    matchSubtitles(
      listing.files.filter(({ path }) => SUBTITLE_PATH.test(path)),
      listing.contents.files.map(({ path }) => path.join('/')),
    ),
  )
  const prefix = `${withoutExtension(ownName)}.`
  for (const subtitle of subtitlesOf(file.path).slice(0, MAX_SUBTITLES_PER_VIDEO)) {
    const name = posix.basename(subtitle.path).toWellFormed()
    const rest = name.startsWith(prefix) ? name.slice(prefix.length) : name
    let unique = prefix + rest
    for (let count = 2; directory.has(unique); count++) unique = `${prefix}${count}.${rest}`
    directory.set(unique, subtitle)
  }
  return directory
}

/** True if a file is missing or has changed, or shares a piece with such a file. */
export function isUnavailable(
  torrent: TorrentHandle,
  { contents, indexes }: Listing,
  number: number,
): boolean {
  const { unavailableFiles } = torrent.lifecycle.failure ?? {}
  if (unavailableFiles === undefined) return false
  const index = indexes[number]!
  return unavailableFiles.neighbors?.has(index) || torrent.whyUnavailable(contents, index) !== null
}

/**
 * Returns the paths, dates and modes that files have on disk. The files of an unfinished download have the
 * date of its start, because each write would change the ZIP.
 */
export async function statSharedFiles(
  { context, record, fileManager }: TorrentHandle,
  { contents, indexes }: Listing,
  files: readonly SharedFile[],
): Promise<StoredFile[]> {
  const { ledger } = fileManager!
  const isFinal = ledger.hasFinalPaths && (record.published || record.completedAt !== null)
  const paths = isFinal ? files.map(({ number }) => ledger.pathOf(indexes[number]!)) : []
  const states = await context.peerManager.disk.hashPool.statFiles(paths)
  return files.map(({ number, size }, i) => {
    const [index, state] = [indexes[number]!, states[i]]
    return {
      number,
      // The paths on disk are sanitized, unlike those in a torrent from elsewhere.
      path: fileManager!.relativePathOf(index).replaceAll(sep, '/'),
      size,
      modifiedAt: state ? Number(state.mtimeNs / 1_000_000n) : record.addedAt,
      isExecutable: state ? (state.mode & 0o100) !== 0 : contents.files[index]!.executable,
    }
  })
}

/** Returns the ZIP of the files as they are now. It is the previous one, with its CRCs, if none differs. */
export function zipOf(torrent: TorrentHandle, listing: Listing, signal: AbortSignal) {
  const { files } = listing
  return zipUpdates.run(torrent, async () => {
    const known = zips.get(torrent)?.entries
    const entries: StoredFile[] = []
    while (entries.length < files.length) {
      signal.throwIfAborted()
      const batch = files.slice(entries.length, entries.length + MAX_JOB_FILES)
      for (const entry of await statSharedFiles(torrent, listing, batch)) {
        const before = known?.[entries.length]
        entries.push(before && isSameFile(before, entry) ? before : entry)
      }
    }
    if (known?.length !== entries.length || entries.some((entry, i) => entry !== known[i]))
      zips.set(torrent, new Zip(entries))
    return zips.get(torrent)!
  })
}

function isSameFile(a: StoredFile, b: StoredFile): boolean {
  return (
    a.number === b.number &&
    a.path === b.path &&
    a.modifiedAt === b.modifiedAt &&
    a.isExecutable === b.isExecutable
  )
}
