// Lists the regular files for a new torrent in BEP 52 order: sorted by the bytes of their names within each
// directory. Symbolic links are not followed. Rejects names that are not valid UTF-8.

import { type BigIntStats, lstatSync } from 'node:fs'
import { join, sep } from 'node:path'
import { lstat, readdir } from '../storage/fs/calls.ts'
import { type FileState, fileStateFromStats } from '../storage/fs/file-state.ts'

export type SourceFile = {
  /** Path components below the directory. Empty for a single-file torrent. */
  readonly path: readonly string[]
  readonly lengthBytes: number
  readonly state: FileState
  /** True if the owner has execute permission (BEP 47). */
  readonly executable: boolean
}

export type SourceListing = {
  readonly isDirectory: boolean
  readonly files: readonly SourceFile[]
  /**
   * The skipped entries, as paths below the directory: hidden and system files, links, special files and
   * empty directories.
   */
  readonly skipped: readonly string[]
}

/** Thrown if a torrent cannot be created from the given files. */
export class InvalidSourceError extends Error {}

/** Maximum number of files in a torrent. */
const MAX_FILES_PER_TORRENT = 1_000_000
/** Maximum directory depth that keeps the torrent parseable within `METAINFO_LIMITS`. */
const MAX_DIRECTORY_DEPTH = 90

/** Files and directories that operating systems create automatically. */
const SYSTEM_FILE_PATTERN =
  /^(thumbs\.db|ehthumbs\.db|desktop\.ini|__macosx|\$recycle\.bin|system volume information|lost\+found)$/i
/** The directories in which Synology and QNAP keep deleted files, snapshots and thumbnails. */
const NAS_DIRECTORY_PATTERN = /^(#recycle|#snapshot|@eadir|@recycle|@recently-snapshot)$/i

/** A directory with one of these files is the data directory of a tracker or an agent. */
const SECRET_FILE_NAMES = ['network.key', 'control-token']

export function isHiddenOrSystemFile(name: string): boolean {
  return name.startsWith('.') || SYSTEM_FILE_PATTERN.test(name) || NAS_DIRECTORY_PATTERN.test(name)
}

/**
 * Lists the files at `path`. Hidden files, system files and Skep's data directories are included only with
 * `includeHidden`. Rejects with an `InvalidSourceError`.
 */
export async function listSourceFiles(path: string, includeHidden: boolean): Promise<SourceListing> {
  const top = await lstat(path, { bigint: true }).catch((error: Error) => {
    throw new InvalidSourceError(error.message)
  })
  if (top.isFile()) return { isDirectory: false, files: [sourceFileOf([], top)], skipped: [] }
  if (!top.isDirectory()) throw new InvalidSourceError(`${path} is not a regular file or directory`)
  const files: SourceFile[] = []
  const skipped: string[] = []
  const walk = async (below: readonly string[]): Promise<void> => {
    if (below.length > MAX_DIRECTORY_DEPTH)
      throw new InvalidSourceError(`directories are nested more than ${MAX_DIRECTORY_DEPTH} levels deep`)
    const folder = join(path, ...below, sep)
    // With one character per byte, the names sort by their bytes.
    const names = (await readdir(folder, 'latin1')).sort()
    if (!includeHidden && SECRET_FILE_NAMES.some((name) => names.includes(name))) {
      if (below.length === 0)
        throw new InvalidSourceError(`${path} holds Skep's secret keys; share another path`)
      return void skipped.push(join(...below))
    }
    if (names.length === 0 && below.length > 0) skipped.push(join(...below, sep))
    for (const name of names.map((bytes) => decodeFileName(bytes, folder))) {
      const isIncluded = !name.startsWith('.skep-') && (includeHidden || !isHiddenOrSystemFile(name))
      // A synchronous call takes a tenth of the time of one with a promise.
      const stats = isIncluded ? lstatSync(folder + name, { bigint: true }) : null
      if (stats?.isFile()) files.push(sourceFileOf([...below, name], stats))
      else if (stats?.isDirectory()) await walk([...below, name])
      else skipped.push(join(...below, name))
      if (files.length > MAX_FILES_PER_TORRENT)
        throw new InvalidSourceError(`more than ${MAX_FILES_PER_TORRENT} files`)
    }
  }
  await walk([])
  return { isDirectory: true, files, skipped }
}

/** Decodes a file name. Torrents require UTF-8, but a file system allows any bytes. */
function decodeFileName(bytes: string, folder: string): string {
  if (!/[\x80-\xff]/.test(bytes)) return bytes
  const text = Buffer.from(bytes, 'latin1').toString()
  if (Buffer.from(text).toString('latin1') === bytes) return text
  throw new InvalidSourceError(`${join(folder, text)}: the name is not valid UTF-8; rename it first`)
}

function sourceFileOf(path: readonly string[], stats: BigIntStats): SourceFile {
  const state = fileStateFromStats(stats)
  return { path, lengthBytes: Number(stats.size), state, executable: (state.mode & 0o100) !== 0 }
}
