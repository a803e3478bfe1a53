// Finds out whether the files of an open log are still at their path. Writes to an open file succeed even
// after it was deleted or moved, but the next start would not find them.

import { type BigIntStats, fstatSync, readdirSync, readSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { CHECKPOINT_SLOT_BYTES } from './disk.ts'

const DIRECTORIES = ['.', 'store', 'snapshots']
/** A directory's time of change does not show that a file was truncated, and can be coarse. */
const MAX_FILE_CHECK_INTERVAL_MS = 5000
/** Compactions change the store's directory all the time, so a larger log pauses between the checks. */
const MAX_FILES_CHECKED_AT_EACH_CHANGE = 200
const PAUSE_MS_PER_FILE = 0.5

/**
 * | deleted  | Files are missing, and nothing has taken their place.                 |
 * | moved    | The files still exist, but the path leads elsewhere, or nowhere.      |
 * | replaced | The files are gone or overwritten, and others are at their path.      |
 */
export type Loss = { readonly kind: 'deleted' | 'moved' | 'replaced'; readonly path: string }

/** What the log expects to find. Paths are relative to its directory. */
export type ExpectedFiles = {
  readonly checkpointFd: number
  readonly checkpoint: Uint8Array
  /** The files that a start needs. The store may replace some of them at any time. */
  list(): string[]
}

export class FilePresence {
  private readonly dir: string
  private readonly directoryPaths: string[]
  private readonly foundCheckpoint = Buffer.alloc(2 * CHECKPOINT_SLOT_BYTES)
  private directory: BigIntStats | undefined
  private lastSeen = new Map<string, BigIntStats>()
  /** The state of the directories when nothing was missing. */
  private intactStamp: number[] = []
  private checkedAtMs = 0
  private wasReplaced = false

  constructor(dir: string) {
    this.dir = dir
    this.directoryPaths = DIRECTORIES.map((name) => join(dir, name))
  }

  /** Takes the directory and the files that are now at the path for the log's own. */
  adopt(): void {
    this.directory = this.stat('.')
    this.lastSeen.clear()
    this.intactStamp = []
    this.wasReplaced = false
  }

  /**
   * Returns null if nothing is lost. Unless `isThorough`, it mostly looks only at the directories,
   * which is cheap enough for every write. Throws file system errors.
   */
  findLoss(expected: ExpectedFiles, isThorough: boolean): Loss | null {
    const ageMs = performance.now() - this.checkedAtMs
    const { size: fileCount } = this.lastSeen
    const stamp = this.directoryPaths.flatMap(stampOf)
    const isPausing = (): boolean =>
      fileCount > MAX_FILES_CHECKED_AT_EACH_CHANGE &&
      ageMs < fileCount * PAUSE_MS_PER_FILE &&
      this.intactStamp.length > 0 &&
      isSameFile(this.stat('store'), this.lastSeen.get('store/'))
    const isUnchanged =
      stamp.every((value, i) => value === this.intactStamp[i]) && ageMs < MAX_FILE_CHECK_INTERVAL_MS
    // A copy that is written over the files changes no directory.
    const length = readSync(expected.checkpointFd, this.foundCheckpoint, { position: 0 })
    const isOverwritten = !this.foundCheckpoint.subarray(0, length).equals(expected.checkpoint)
    if (!isThorough && !isOverwritten && (isUnchanged || isPausing())) return null
    this.checkedAtMs = performance.now()
    const loss = this.findLostDirectory(expected) ?? this.findLostFile(expected, isOverwritten)
    this.intactStamp = loss === null ? stamp : []
    this.wasReplaced ||= loss?.kind === 'replaced'
    return loss
  }

  private findLostDirectory({ checkpointFd }: ExpectedFiles): Loss | null {
    const [path, found] = [this.dir, this.stat('.')]
    if (isSameFile(found, this.directory)) return null
    if (fstatSync(checkpointFd).nlink > 0 && !this.wasReplaced) return { kind: 'moved', path }
    return { kind: found && readdirSync(path).length > 0 ? 'replaced' : 'deleted', path }
  }

  private findLostFile({ checkpointFd, list }: ExpectedFiles, isOverwritten: boolean): Loss | null {
    this.lastSeen.set('checkpoint', fstatSync(checkpointFd, { bigint: true }))
    const seen = new Map<string, BigIntStats>()
    const missing: string[] = []
    for (const name of list()) {
      const [found, before] = [this.stat(name), this.lastSeen.get(name)]
      // No file of the log ever shrinks. A closed one can get a new inode number, so only open ones count.
      const isOther =
        found &&
        before &&
        ((found.isFile() && found.size < before.size) || (isKeptOpen(name) && !isSameFile(found, before)))
      if (isOther || (found && name === 'checkpoint' && isOverwritten))
        return { kind: 'replaced', path: join(this.dir, name) }
      if (found) seen.set(name, found)
      else missing.push(name)
    }
    // The store may have deleted a file since the list was made.
    const lost = missing.length > 0 && list().find((name) => missing.includes(name))
    if (lost) return { kind: 'deleted', path: join(this.dir, lost) }
    this.lastSeen = seen
    return null
  }

  private stat(name: string): BigIntStats | undefined {
    return statSync(join(this.dir, name), { bigint: true, throwIfNoEntry: false })
  }
}

/** Changes when an entry of the directory does. Each write needs it, so it avoids bigints. */
function stampOf(path: string): number[] {
  const stats = statSync(path, { throwIfNoEntry: false })
  return stats ? [stats.dev, stats.ino, stats.mtimeMs] : [-1]
}

function isKeptOpen(name: string): boolean {
  return /^checkpoint$|^store\/$|LOCK|MANIFEST|\.log$/.test(name)
}

function isSameFile(one: BigIntStats | undefined, other: BigIntStats | undefined): boolean {
  return one !== undefined && one.dev === other?.dev && one.ino === other.ino
}
