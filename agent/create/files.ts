// Lists the regular files for a new torrent in BEP 52 order: sorted by the bytes of their names within each
// directory. Symbolic links are not followed. Rejects names that are not valid UTF-8.

import { type Dirent, lstatSync } from 'node:fs'
import { join } from 'node:path'
import { lstat, readdir } from '../storage/fs/calls.ts'

export type SourceFile = {
  /** Path components below the directory. Empty for a single-file torrent. */
  readonly path: readonly string[]
  readonly lengthBytes: number
  readonly mtimeNs: bigint
  /** True if the owner has execute permission (BEP 47). */
  readonly executable: boolean
}

export type SourceListing = {
  readonly isDirectory: boolean
  readonly files: readonly SourceFile[]
  /** The skipped entries, as paths below the directory: hidden and system files, links and special files. */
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

/** A directory with one of these files is the data directory of a tracker or an agent. */
const SECRET_FILE_NAMES = ['network.key', 'control-token']

export function isHiddenOrSystemFile(name: string): boolean {
  return name.startsWith('.') || SYSTEM_FILE_PATTERN.test(name)
}

/**
 * Lists the files at `path`. Hidden files, system files and Skep's data directories are included only with
 * `includeHidden`. Rejects with an `InvalidSourceError`.
 */
export async function listSourceFiles(path: string, includeHidden: boolean): Promise<SourceListing> {
  const top = await lstat(path, { bigint: true }).catch((error: Error) => {
    throw new InvalidSourceError(error.message)
  })
  if (top.isFile()) return { isDirectory: false, files: [statSourceFile(path, [])], skipped: [] }
  if (!top.isDirectory()) throw new InvalidSourceError(`${path} is not a regular file or directory`)
  const files: SourceFile[] = []
  const skipped: string[] = []
  const walk = async (below: readonly string[]): Promise<void> => {
    if (below.length > MAX_DIRECTORY_DEPTH)
      throw new InvalidSourceError(`directories are nested more than ${MAX_DIRECTORY_DEPTH} levels deep`)
    const entries = await readdir(join(path, ...below), { withFileTypes: true, encoding: 'buffer' })
    if (!includeHidden && entries.some(({ name }) => SECRET_FILE_NAMES.includes(String(name)))) {
      if (below.length === 0)
        throw new InvalidSourceError(`${path} holds Skep's secret keys; share another path`)
      return void skipped.push(join(...below))
    }
    for (const entry of entries.sort((a, b) => Buffer.compare(a.name, b.name))) {
      const name = decodeFileName(entry, join(path, ...below))
      const isIncluded = !name.startsWith('.skep-') && (includeHidden || !isHiddenOrSystemFile(name))
      if (isIncluded && entry.isDirectory()) await walk([...below, name])
      else if (isIncluded && entry.isFile()) files.push(statSourceFile(path, [...below, name]))
      else skipped.push(join(...below, name))
      if (files.length > MAX_FILES_PER_TORRENT)
        throw new InvalidSourceError(`more than ${MAX_FILES_PER_TORRENT} files`)
    }
  }
  await walk([])
  return { isDirectory: true, files, skipped }
}

/** Decodes a file name. Torrents require UTF-8, but a file system allows any bytes. */
function decodeFileName({ name }: Dirent<Buffer>, folder: string): string {
  const text = name.toString()
  if (Buffer.from(text).equals(name)) return text
  throw new InvalidSourceError(`${join(folder, text)}: the name is not valid UTF-8; rename it first`)
}

/**
 * Reads a file's metadata synchronously. That takes a few milliseconds per 1,000 files, a tenth of the time
 * with promises.
 */
export function statSourceFile(folder: string, path: readonly string[]): SourceFile {
  const { size, mtimeNs, mode } = lstatSync(join(folder, ...path), { bigint: true })
  return { path, lengthBytes: Number(size), mtimeNs, executable: (mode & 0o100n) !== 0n }
}
