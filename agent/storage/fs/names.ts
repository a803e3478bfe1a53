// Maps the names in a torrent, which are untrusted text, to paths on disk. Names keep their spelling, so that
// the files of other clients are found, with these exceptions:
//
// - `/`, control characters and characters that reverse the text direction become `_`;
// - `.` and `..` become `_` and `__`, and names with the agent's own prefix `.skep-` get a leading `_`;
// - the target file system may need more changes (`FileNameRules`);
// - if two files get the same path, the later one is numbered: `a (2).txt`.

import { sep } from 'node:path'
import type { ContentLayout } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'

/** What a file system requires of names. */
export type FileNameRules = {
  /**
   * True if the file system rejects `\ < > : " | ? *`, trailing dots and spaces, and device names such as
   * `aux`.
   */
  readonly hasWindowsRestrictions: boolean
  /** Returns a key that is equal for names that the file system treats as one name. */
  readonly toComparisonKey: (name: string) => string
  /** False if the name is too long. */
  readonly isShortEnough: (name: string) => boolean
  /** Maximum length of a file's relative directory path. Subdirectories that would exceed it are omitted. */
  readonly maxDirectoryPathBytes: number
}

/** Maximum length of a file name on most file systems. */
const MAX_NAME_BYTES = 255
/** Maximum length of an extension, with its dot, that is kept when a name is shortened or numbered. */
const MAX_EXTENSION_LENGTH = 16
/**
 * Names from a torrent are first cut to this many characters, which bounds the CPU time that a hostile name
 * can cost. No file system accepts a longer name.
 */
const MAX_INPUT_NAME_CHARS = 1024

// biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern looks for control characters
const UNSAFE_CHARACTERS = /[\u0000-\u001f\u007f\u202d\u202e/]/g
const WINDOWS_FORBIDDEN_CHARACTERS = /[\\<>:"|?*]/g
const WINDOWS_DEVICE_NAME = /^(con|prn|aux|nul|conin\$|conout\$|com[0-9¹²³]|lpt[0-9¹²³])\s*(\.|$)/i

/** Folds case and Unicode normalization, as the most restrictive file systems do. */
export function foldCase(name: string): string {
  return /^[ -~]*$/.test(name)
    ? name.toLowerCase()
    : name.normalize('NFKC').toUpperCase().toLowerCase().normalize('NFC')
}

/** True if a name has at most `maxBytes` in UTF-8, which needs up to three bytes per UTF-16 code unit. */
export function hasAtMostBytes(name: string, maxBytes: number): boolean {
  return 3 * name.length <= maxBytes || Buffer.byteLength(name) <= maxBytes
}

/** The rules of a case-sensitive POSIX file system such as ext4. */
export const POSIX_RULES: FileNameRules = {
  hasWindowsRestrictions: false,
  toComparisonKey: (name) => name,
  isShortEnough: (name) => hasAtMostBytes(name, MAX_NAME_BYTES),
  maxDirectoryPathBytes: 3000,
}

/** Returns the components of a file's path as the torrent spells them, with the directory of the layout. */
export function pathAsInTorrent(
  { files, folder, name }: Contents,
  file: number,
  layout?: ContentLayout,
): readonly string[] {
  const { path } = files[file]!
  if (folder) return layout === 'no-subfolder' ? path : [name, ...path]
  return layout === 'subfolder' ? [splitExtension(name)[0], ...path] : path
}

/** Returns each file's `pathAsInTorrent`. Each iteration computes them again, to save memory. */
export function pathsAsInTorrent(contents: Contents): Iterable<readonly string[]> {
  return { [Symbol.iterator]: () => contents.files.keys().map((file) => pathAsInTorrent(contents, file)) }
}

/** Returns each file's path below the download directory, in the torrent's order. */
export function sanitizedFilePaths(
  contents: Contents,
  rules: FileNameRules,
  layout?: ContentLayout,
): string[] {
  const assignPath = pathAssigner(rules, sanitizeFileName)
  return contents.files.map((_, file) => assignPath(pathAsInTorrent(contents, file, layout)).join(sep))
}

/** Adapts paths that exist on one file system, given as components, to the rules of another. */
export function adaptPathsToRules(paths: readonly (readonly string[])[], rules: FileNameRules): string[] {
  const assignPath = pathAssigner(rules, adaptNameToRules)
  return paths.map((path) => assignPath(path).join(sep))
}

/** True if `adaptPathsToRules` would change none of the paths. */
export function pathsMeetRules(paths: Iterable<readonly string[]>, rules: FileNameRules): boolean {
  const assignPath = pathAssigner(rules, adaptNameToRules)
  return Iterator.from(paths).every((path) => {
    const adapted = assignPath(path)
    return path.every((name, i) => name === adapted[i])
  })
}

/** Returns a name that stays inside its directory and that the file system accepts. */
export function sanitizeFileName(text: string, rules: FileNameRules): string {
  const name = shortenName(text, (part) => part.length <= MAX_INPUT_NAME_CHARS)
    .toWellFormed()
    .replace(UNSAFE_CHARACTERS, '_')
  if (name === '' || name === '.' || name === '..') return '_'.repeat(name.length || 1)
  return adaptNameToRules(/^\.skep-/i.test(name) ? `_${name}` : name, rules)
}

function adaptNameToRules(name: string, { hasWindowsRestrictions, isShortEnough }: FileNameRules): string {
  if (!hasWindowsRestrictions) return shortenName(name, isShortEnough)
  const sanitized = name
    .replace(WINDOWS_FORBIDDEN_CHARACTERS, '_')
    .replace(/[. ]+$/, (end) => '_'.repeat(Math.min(end.length, 3)))
  return shortenName(WINDOWS_DEVICE_NAME.test(sanitized) ? `_${sanitized}` : sanitized, isShortEnough)
}

/** What `withNumberSuffix` adds to names. A year that the user has added does not match. */
export const NUMBER_SUFFIXES = / \(\d{1,3}\)/g

/** Returns `name (number)`. For a file, the number goes before the extension. */
export function withNumberSuffix(name: string, number: number, isFile: boolean, rules = POSIX_RULES): string {
  const [stem, extension] = isFile ? splitExtension(name) : [name, '']
  return truncateStemToFit(stem, ` (${number})${extension}`, rules.isShortEnough)
}

function splitExtension(name: string): [stem: string, extension: string] {
  const dot = name.lastIndexOf('.')
  return dot > 0 && name.length - dot <= MAX_EXTENSION_LENGTH
    ? [name.slice(0, dot), name.slice(dot)]
    : [name, '']
}

function shortenName(name: string, fits: FileNameRules['isShortEnough']): string {
  return fits(name) ? name : truncateStemToFit(...splitExtension(name), fits)
}

/** Returns the longest prefix of `stem` that fits together with `suffix`, followed by `suffix`. */
function truncateStemToFit(stem: string, suffix: string, fits: FileNameRules['isShortEnough']): string {
  const characters = [...stem.slice(0, MAX_INPUT_NAME_CHARS)]
  const withLength = (length: number): string => characters.slice(0, length).join('') + suffix
  let [low, high] = [1, characters.length]
  while (low < high) {
    const middle = (low + high + 1) >> 1
    if (fits(withLength(middle))) low = middle
    else high = middle - 1
  }
  return withLength(low)
}

type DirectoryNode = {
  readonly path: readonly string[]
  readonly pathBytes: number
  /** The subdirectories, keyed by name as the file system compares names, for example case-folded. */
  readonly subdirectories: Map<string, DirectoryNode>
  readonly usedNames: Set<string>
  readonly lastSuffixNumberByName: Map<string, number>
}

function newDirectoryNode(path: readonly string[], pathBytes: number): DirectoryNode {
  return {
    path,
    pathBytes,
    subdirectories: new Map(),
    usedNames: new Set(),
    lastSuffixNumberByName: new Map(),
  }
}

/**
 * Returns a function that gives one file after another a unique path. It cleans each component and merges
 * directories with equal names. Other duplicate names get a suffix such as ` (2)`.
 */
function pathAssigner(
  rules: FileNameRules,
  cleanName: typeof sanitizeFileName,
): (path: readonly string[]) => string[] {
  const { toComparisonKey, maxDirectoryPathBytes } = rules
  const clean = (name: string): string => cleanName(name, rules)
  const claim = ({ usedNames, lastSuffixNumberByName }: DirectoryNode, name: string): string => {
    const key = toComparisonKey(name)
    let [free, freeKey] = [name, key]
    while (usedNames.has(freeKey)) {
      const number = (lastSuffixNumberByName.get(key) ?? 1) + 1
      lastSuffixNumberByName.set(key, number)
      free = withNumberSuffix(name, number, true)
      freeKey = toComparisonKey(free)
    }
    usedNames.add(freeKey)
    return free
  }
  const enter = (parent: DirectoryNode, name: string): DirectoryNode => {
    const known = parent.subdirectories.get(toComparisonKey(name))
    if (known !== undefined) return known
    const pathBytes = parent.pathBytes + Buffer.byteLength(name) + 1
    if (pathBytes > maxDirectoryPathBytes) return parent
    const child = newDirectoryNode([...parent.path, claim(parent, name)], pathBytes)
    parent.subdirectories.set(toComparisonKey(name), child)
    return child
  }
  const top = newDirectoryNode([], 0)
  // Most files are in the same directory as the previous one.
  let [previous, directory] = [[''] as readonly string[], top]
  return (path) => {
    if (
      path.length !== previous.length ||
      path.some((name, i) => name !== previous[i] && i < path.length - 1)
    )
      directory = path.slice(0, -1).map(clean).reduce(enter, top)
    previous = path
    return [...directory.path, claim(directory, clean(path.at(-1)!))]
  }
}
