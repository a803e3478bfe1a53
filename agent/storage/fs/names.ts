// Maps the names in a torrent, which are untrusted text, to paths on disk. Names keep their spelling, so that
// the files of other clients are found, with these exceptions:
//
// - `/`, control characters and characters that reverse the text direction become `_`;
// - `.` and `..` become `_` and `__`, and names with the agent's own prefix `.skep-` get a leading `_`;
// - the target file system may need more changes (`NameRules`);
// - if two files get the same path, the later one is numbered: `a (2).txt`.

import type { Contents } from '../../../wire/bittorrent/contents.ts'

/** What a file system requires of names. */
export type NameRules = {
  /**
   * True if the file system rejects `\ < > : " | ? *`, trailing dots and spaces, and device names such as
   * `aux`.
   */
  readonly windows: boolean
  /** Returns a key that is equal for names that the file system treats as one name. */
  readonly fold: (name: string) => string
  /** False if the name is too long. */
  readonly fits: (name: string) => boolean
  /** Maximum length of a file's relative directory path. Subdirectories that would exceed it are omitted. */
  readonly maxDirectoryBytes: number
}

/** The name limit of most file systems. */
const MAX_NAME_BYTES = 255
/** Maximum length of an extension, with its dot, that is kept when a name is shortened or numbered. */
const MAX_EXTENSION_LENGTH = 16
/**
 * No file system accepts a longer name. Names are first cut to this length, which bounds the work that a
 * hostile name can cause.
 */
const MAX_NAME_LENGTH = 1024

// biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern looks for control characters
const UNSAFE_CHARACTERS = /[\u0000-\u001f\u007f\u202d\u202e/]/g
const WINDOWS_FORBIDDEN_CHARACTERS = /[\\<>:"|?*]/g
const WINDOWS_DEVICE_NAME = /^(con|prn|aux|nul|conin\$|conout\$|com[0-9¹²³]|lpt[0-9¹²³])\s*(\.|$)/i
/** Additional characters that versions up to 0.4.0 replaced with `_` in file names. */
const LEGACY_UNSAFE_CHARACTERS = /[\u0080-\u009f\u200e\u200f\u202a-\u202e\u2066-\u2069\u2028\u2029\ufeff]/g

/** Folds case and Unicode normalization, as the most restrictive file systems do. */
export const foldCase = (name: string): string =>
  name.normalize('NFKC').toUpperCase().toLowerCase().normalize('NFC')

/** The rules of a case-sensitive POSIX file system such as ext4. */
export const POSIX_RULES: NameRules = {
  windows: false,
  fold: (name) => name,
  fits: (name) => Buffer.byteLength(name) <= MAX_NAME_BYTES,
  maxDirectoryBytes: 3000,
}

/** The file name rules that versions up to 0.4.0 applied on every file system. */
const LEGACY_RULES: NameRules = {
  windows: true,
  fold: foldCase,
  fits: (name) => Buffer.byteLength(name) <= 240,
  maxDirectoryBytes: 1000,
}

/**
 * Returns the components of each file's path as the torrent spells them, including the torrent's directory.
 */
export const originalPaths = ({ files, folder, name }: Contents): (readonly string[])[] =>
  files.map(({ path }) => (folder ? [name, ...path] : path))

/** Returns the components of each file's path below the download directory, in the torrent's order. */
export const namesOf = (contents: Contents, rules: NameRules): string[][] =>
  uniquePaths(originalPaths(contents), rules, (name) => safeName(name, rules))

/** Returns the paths that versions up to 0.4.0 used. */
export const legacyNamesOf = (contents: Contents): string[][] =>
  uniquePaths(originalPaths(contents), LEGACY_RULES, (name) =>
    safeName(name.replace(LEGACY_UNSAFE_CHARACTERS, '_'), LEGACY_RULES),
  )

/** Adapts paths that exist on one file system to the rules of another. */
export const adaptPaths = (paths: readonly (readonly string[])[], rules: NameRules): string[][] =>
  uniquePaths(paths, rules, (name) => adaptName(name, rules))

/** Returns a name that stays inside its directory and that the file system accepts. */
export function safeName(text: string, rules: NameRules): string {
  const name = shortenName(text, (part) => part.length <= MAX_NAME_LENGTH)
    .toWellFormed()
    .replace(UNSAFE_CHARACTERS, '_')
  if (name === '' || name === '.' || name === '..') return '_'.repeat(name.length || 1)
  return adaptName(/^\.skep-/i.test(name) ? `_${name}` : name, rules)
}

function adaptName(name: string, { windows, fits }: NameRules): string {
  if (!windows) return shortenName(name, fits)
  const sanitized = name
    .replace(WINDOWS_FORBIDDEN_CHARACTERS, '_')
    .replace(/[. ]+$/, (end) => '_'.repeat(Math.min(end.length, 3)))
  return shortenName(WINDOWS_DEVICE_NAME.test(sanitized) ? `_${sanitized}` : sanitized, fits)
}

/** Returns `name (number)`. For a file, the number goes before the extension. */
export function numbered(name: string, number: number, isFile: boolean): string {
  const [stem, extension] = isFile ? splitExtension(name) : [name, '']
  return cutToFit(stem, ` (${number})${extension}`, POSIX_RULES.fits)
}

function splitExtension(name: string): [stem: string, extension: string] {
  const dot = name.lastIndexOf('.')
  return dot > 0 && name.length - dot <= MAX_EXTENSION_LENGTH
    ? [name.slice(0, dot), name.slice(dot)]
    : [name, '']
}

const shortenName = (name: string, fits: NameRules['fits']): string =>
  fits(name) ? name : cutToFit(...splitExtension(name), fits)

/** Returns the longest prefix of `stem` that fits together with `suffix`, followed by `suffix`. */
function cutToFit(stem: string, suffix: string, fits: NameRules['fits']): string {
  const characters = [...stem.slice(0, MAX_NAME_LENGTH)]
  const withLength = (length: number): string => characters.slice(0, length).join('') + suffix
  let [low, high] = [1, characters.length]
  while (low < high) {
    const middle = (low + high + 1) >> 1
    if (fits(withLength(middle))) low = middle
    else high = middle - 1
  }
  return withLength(low)
}

type Directory = {
  readonly path: readonly string[]
  readonly pathBytes: number
  /** `children`, `taken` and `lastNumbers` are keyed by names normalized with `NameRules.fold`. */
  readonly children: Map<string, Directory>
  readonly taken: Set<string>
  readonly lastNumbers: Map<string, number>
}

const newDirectory = (path: readonly string[], pathBytes: number): Directory => ({
  path,
  pathBytes,
  children: new Map(),
  taken: new Set(),
  lastNumbers: new Map(),
})

/** Cleans each component, merges directories with equal names, and numbers other duplicates. */
function uniquePaths(
  paths: readonly (readonly string[])[],
  { fold, maxDirectoryBytes }: NameRules,
  clean: (name: string) => string,
): string[][] {
  const claim = ({ taken, lastNumbers }: Directory, name: string): string => {
    const key = fold(name)
    let free = name
    for (let number = lastNumbers.get(key) ?? 1; taken.has(fold(free)); ) {
      lastNumbers.set(key, ++number)
      free = numbered(name, number, true)
    }
    taken.add(fold(free))
    return free
  }
  const enter = (parent: Directory, name: string): Directory => {
    const known = parent.children.get(fold(name))
    if (known !== undefined) return known
    const pathBytes = parent.pathBytes + Buffer.byteLength(name) + 1
    if (pathBytes > maxDirectoryBytes) return parent
    const child = newDirectory([...parent.path, claim(parent, name)], pathBytes)
    parent.children.set(fold(name), child)
    return child
  }
  const top = newDirectory([], 0)
  return paths.map((path) => {
    let directory = top
    for (const name of path.slice(0, -1)) directory = enter(directory, clean(name))
    return [...directory.path, claim(directory, clean(path.at(-1)!))]
  })
}
