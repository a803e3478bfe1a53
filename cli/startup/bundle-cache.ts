// Keeps a bundle of main.ts next to the compile cache, because Node.js spends over a millisecond on each of
// several hundred modules (docs/decisions/0044). A bundle is used only while every file that it was made from
// is unchanged. Whenever there is no such bundle and none can be built, the sources run instead.

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

// An `import` of this module would also load its streams and its promise API.
const fs = process.getBuiltinModule('node:fs')

/** Paths relative to the root of the checkout. */
const CACHE_DIR = 'node_modules/.cache/skep-bundle'
const BUNDLER_SCRIPT = 'tools/bundle.ts'
const BUNDLER_PACKAGE = 'node_modules/rolldown'

/** Bundles go into this many folders in turn, so a process that is still starting keeps its files. */
const FOLDER_COUNT = 4
const BUILD_TIMEOUT_MS = 60_000

type Manifest = {
  readonly folder: number
  /** The `fileStamp` of each input, by path relative to the root. */
  readonly stamps: Readonly<Record<string, string>>
}

/** Returns a text that changes whenever a file is modified, replaced or removed. */
export function fileStamp(path: string): string {
  const stats = fs.statSync(path, { throwIfNoEntry: false })
  return stats === undefined ? '' : `${stats.ino} ${stats.size} ${stats.mtimeMs}`
}

/**
 * Returns the URL of an up-to-date bundle of `root`/main.ts, and builds it first if necessary. Returns null
 * if caching is off, the bundler is not installed, the cache is not writable, another process is building,
 * or the sources have an error.
 */
export function cachedBundleUrl(root: string): string | null {
  if (process.env.NODE_DISABLE_COMPILE_CACHE || process.env.NODE_V8_COVERAGE) return null
  // This process is about to switch to another user, who may be unable to read the cache.
  if (process.env.XDP_USER) return null
  try {
    if (![BUNDLER_SCRIPT, BUNDLER_PACKAGE].every((path) => fs.existsSync(join(root, path)))) return null
    // A bundle refers to the checkout by relative paths, which a symbolic link would redirect.
    const cache = join(root, CACHE_DIR)
    fs.mkdirSync(cache, { recursive: true })
    if (fs.realpathSync(cache) !== cache) return null
    const folder = upToDateFolderOf(root) ?? rebuild(root)
    return pathToFileURL(entryPathOf(root, folder)).href
  } catch {
    return null
  }
}

const entryPathOf = (root: string, folder: number): string =>
  join(root, CACHE_DIR, String(folder), 'main.mjs')

function readManifest(root: string): Manifest | null {
  try {
    return JSON.parse(fs.readFileSync(join(root, CACHE_DIR, 'manifest.json'), 'utf8'))
  } catch {
    return null
  }
}

/** Returns the folder of the newest bundle, or null if that bundle is outdated or missing. */
function upToDateFolderOf(root: string): number | null {
  const manifest = readManifest(root)
  if (manifest === null || !fs.existsSync(entryPathOf(root, manifest.folder))) return null
  const { folder, stamps } = manifest
  return Object.keys(stamps).every((path) => fileStamp(`${root}/${path}`) === stamps[path]) ? folder : null
}

/** Builds a bundle in a child process, so that this one does not keep its memory. Returns its folder. */
function rebuild(root: string): number {
  const cache = join(root, CACHE_DIR)
  const lock = join(cache, 'lock')
  // A lock that is older than any build was left by a process that was killed.
  const lockedAtMs = fs.statSync(lock, { throwIfNoEntry: false })?.mtimeMs ?? Date.now()
  if (Math.abs(Date.now() - lockedAtMs) > 2 * BUILD_TIMEOUT_MS) fs.rmdirSync(lock)
  fs.mkdirSync(lock)
  try {
    // Another process may have finished a build since the first check.
    const finishedFolder = upToDateFolderOf(root)
    if (finishedFolder !== null) return finishedFolder
    const folder = ((readManifest(root)?.folder ?? -1) + 1) % FOLDER_COUNT
    const output = join(cache, String(folder))
    fs.rmSync(output, { recursive: true, force: true })
    const stamps = process
      .getBuiltinModule('node:child_process')
      .execFileSync(process.execPath, [join(root, BUNDLER_SCRIPT), root, output], {
        encoding: 'utf8',
        stdio: ['ignore', 'pipe', 'ignore'],
        timeout: BUILD_TIMEOUT_MS,
      })
    const manifest: Manifest = { folder, stamps: JSON.parse(stamps) }
    fs.writeFileSync(join(cache, 'manifest.new'), JSON.stringify(manifest))
    fs.renameSync(join(cache, 'manifest.new'), join(cache, 'manifest.json'))
    return folder
  } finally {
    fs.rmdirSync(lock)
  }
}
