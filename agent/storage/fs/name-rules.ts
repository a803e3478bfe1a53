// Finds out which names a file system accepts by trying them in a temporary directory. The type of a file
// system does not tell: ext4 can fold case, and an SMB or FUSE mount can have any rules.

import { join } from 'node:path'
import { IS_WINDOWS } from '@skep/runtime/platform.ts'
import { lstat, mkdir, mkdtemp, readdir, rm } from './calls.ts'
import { exists } from './file-state.ts'
import { type FileNameRules, foldCase, hasAtMostBytes, POSIX_RULES, pathsMeetRules } from './names.ts'

/** Every supported file system accepts a name of this length. The limit of eCryptfs is 143 bytes. */
const ALWAYS_ACCEPTED_NAME_BYTES = 128
const MAX_PATH_BYTES = process.platform === 'darwin' ? 1024 : 4096
/** Bytes of the maximum path length that are reserved for the file name and for suffixes such as ` (2)`. */
const PATH_BYTES_RESERVED_FOR_NAME = 300
const NAMES_INVALID_ON_WINDOWS = ['a:b', 'c?', 'd.']

/**
 * Returns the file name rules of the file system that holds `root`. It probes the file system only if
 * strict rules would change one of `paths`, which are lists of components. It iterates over them twice.
 */
export async function detectFileNameRules(
  root: string,
  paths: Iterable<readonly string[]>,
): Promise<FileNameRules> {
  const hasLongName = Iterator.from(paths).some((path) =>
    path.some((name) => !hasAtMostBytes(name, ALWAYS_ACCEPTED_NAME_BYTES)),
  )
  const lenient: FileNameRules = {
    ...POSIX_RULES,
    ...(hasLongName && { isShortEnough: await probeNameLength(root) }),
    maxDirectoryPathBytes: MAX_PATH_BYTES - PATH_BYTES_RESERVED_FOR_NAME - Buffer.byteLength(root),
  }
  const strict = { ...lenient, hasWindowsRestrictions: true, toComparisonKey: foldCase }
  if (IS_WINDOWS) return { ...strict, isShortEnough: (name) => name.length <= 255 }
  if (pathsMeetRules(paths, strict)) return lenient
  // Probe the file system's naming rules with test entries. If that fails, as in a read-only directory, use
  // the POSIX rules, so that existing files are still found.
  return { ...lenient, ...(await probeNameRules(root).catch(() => ({}))) }
}

/** A file system limits names to some number of bytes, or else to 255 UTF-16 code units. */
async function probeNameLength(root: string): Promise<FileNameRules['isShortEnough']> {
  const isTooLong = (name: string) =>
    lstat(join(root, name)).then(
      () => false,
      ({ code }) => code === 'ENAMETOOLONG',
    )
  // Some, such as FAT, report a name as too long only when the file is created.
  if (!(await isTooLong('\u00e9'.repeat(255)))) return (name) => name.length <= 255
  let maxBytes = 255
  while (maxBytes > ALWAYS_ACCEPTED_NAME_BYTES && (await isTooLong('a'.repeat(maxBytes)))) maxBytes--
  return (name) => hasAtMostBytes(name, maxBytes)
}

async function probeNameRules(
  root: string,
): Promise<Pick<FileNameRules, 'hasWindowsRestrictions' | 'toComparisonKey'>> {
  const directory = await mkdtemp(join(root, '.skep-probe-'))
  try {
    for (const name of [...NAMES_INVALID_ON_WINDOWS, 'case', '\u00e9'])
      await mkdir(join(directory, name)).catch(() => {})
    const created = await readdir(directory)
    const foldsCase = await exists(join(directory, 'CASE'))
    const normalizes = await exists(join(directory, 'e\u0301'))
    return {
      hasWindowsRestrictions: NAMES_INVALID_ON_WINDOWS.some((name) => !created.includes(name)),
      toComparisonKey: foldsCase
        ? foldCase
        : normalizes
          ? (name) => name.normalize('NFC')
          : POSIX_RULES.toComparisonKey,
    }
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
