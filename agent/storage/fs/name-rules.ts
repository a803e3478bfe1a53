// Finds out which names a file system accepts by trying them in a temporary directory. The type of a file
// system does not tell: ext4 can fold case, and an SMB or FUSE mount can have any rules.

import { lstatSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { exists } from './file-state.ts'
import { adaptPaths, foldCase, type NameRules, POSIX_RULES } from './names.ts'

/** Every supported file system accepts a name of this length. The limit of eCryptfs is 143 bytes. */
const SHORT_NAME_BYTES = 128
const MAX_PATH_BYTES = process.platform === 'darwin' ? 1024 : 4096
/** Bytes of the maximum path length that are reserved for the file name and for suffixes such as ` (2)`. */
const PATH_MARGIN_BYTES = 300
const NAMES_INVALID_ON_WINDOWS = ['a:b', 'c?', 'd.']

/**
 * Returns the rules of the file system that holds the directory `root`. It only probes the file system if the
 * result matters for `paths`, which are lists of components.
 */
export async function nameRulesAt(root: string, paths: readonly (readonly string[])[]): Promise<NameRules> {
  const lenient: NameRules = {
    ...POSIX_RULES,
    fits: (name) => Buffer.byteLength(name) <= SHORT_NAME_BYTES || acceptsNameLength(root, name),
    maxDirectoryBytes: MAX_PATH_BYTES - PATH_MARGIN_BYTES - Buffer.byteLength(root),
  }
  const strict = { ...lenient, windows: true, fold: foldCase }
  if (process.platform === 'win32') return { ...strict, fits: (name) => name.length <= 255 }
  const strictPaths = adaptPaths(paths, strict)
  if (adaptPaths(paths, lenient).every((path, i) => path.join('/') === strictPaths[i]!.join('/')))
    return lenient
  // Probing fails in a read-only directory. File names then stay unchanged, so that existing files are found.
  return { ...lenient, ...(await probeNameRules(root).catch(() => ({}))) }
}

function acceptsNameLength(root: string, name: string): boolean {
  // No file system accepts more than 255 characters. Check that here, because some, such as FAT, report a
  // name as too long only when the file is created.
  if (name.length > 255) return false
  try {
    lstatSync(join(root, name.replace(/[/\0]/g, '_')))
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ENAMETOOLONG'
  }
  return true
}

async function probeNameRules(root: string): Promise<Pick<NameRules, 'windows' | 'fold'>> {
  const directory = await mkdtemp(join(root, '.skep-probe-'))
  try {
    for (const name of [...NAMES_INVALID_ON_WINDOWS, 'case', '\u00e9'])
      await mkdir(join(directory, name)).catch(() => {})
    const created = await readdir(directory)
    const foldsCase = await exists(join(directory, 'CASE'))
    const normalizes = await exists(join(directory, 'e\u0301'))
    return {
      windows: NAMES_INVALID_ON_WINDOWS.some((name) => !created.includes(name)),
      fold: foldsCase ? foldCase : normalizes ? (name) => name.normalize('NFC') : POSIX_RULES.fold,
    }
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
