// A torrent's ledger: where each of its files is, and what the agent may do with it. See
// docs/decisions/file-ownership.md.
//
// The state database stores a ledger in parts, so that a change rewrites little. Most changes are synced in
// the background, so a power failure can lose those of the last second. A lost record only makes the agent
// treat a file that it created as the user's.

import { isAbsolute, join, sep } from 'node:path'
import { intern } from '@skep/runtime/intern.ts'
import type { ContentFile, Contents } from '@skep/wire/bittorrent/contents.ts'
import type { SavedTorrent } from '../database/database.ts'
import type { Change } from '../database/table.ts'
import { FileIndexSet } from '../fs/file-index-set.ts'
import type { FileStatSnapshot } from '../fs/file-state.ts'
import { ignoreDiskFull } from '../fs/free-space.ts'
import { ledgerPartKey, put } from '../schema/keys.ts'
import {
  type LedgerPart,
  type OwnershipRole,
  PARTS_DIR_NAME,
  type StoredFileRecord,
  withoutOwnership,
} from '../schema/ledger.ts'

export { isWritableRole, type OwnershipRole } from '../schema/ledger.ts'

/** A file's location: the download directory (`root`) and the path relative to it. */
export type FileLocation = { readonly root: string; readonly path: string }
export type FileRecord = Readonly<StoredFileRecord> & FileLocation

export function fullPath({ root, path }: FileLocation): string {
  const joined = root + sep + path
  // `join` is costly, and needed only for an empty, `.` or `..` component.
  return isAbsolute(root) && !/[/\\]\.{0,2}([/\\]|$)/.test(joined) ? joined : join(root, path)
}

const ENTRIES_PER_PART = 32
/** A change of all files is written in steps of this size where possible, to bound the memory. */
const PARTS_PER_STEP = 64
const MAX_CLEANED_FILES_PER_WRITE = PARTS_PER_STEP * ENTRIES_PER_PART

/** Writes are recorded once per region of the torrent, so that a fast download needs few transactions. */
const REGION_BYTES = 16 * 1024 * 1024

/** What a ledger knows about recent writes. Only `writtenRegions` is stored. */
class WriteHistory {
  /** The regions that the agent has written to since the torrent was last closed cleanly. */
  readonly writtenRegions = new Set<number>()
  /** True while the latest write of a new region has failed. */
  hasUnsavedRegions = false
  /** Files that this process is writing right now. */
  readonly filesBeingWritten = new FileIndexSet()
  /** The state of writable files after this process last wrote or inspected them. */
  readonly statAfterLastWriteByFile: (FileStatSnapshot | undefined)[]
  /**
   * Files whose ownership another torrent has transferred to this one since its files were last checked.
   */
  readonly inherited = new Map<number, FileStatSnapshot>()
  /** Torrents with the same data that have written to the same files in this process. */
  readonly ledgersSharingFiles = new Set<OwnershipLedger>()

  constructor(fileCount: number) {
    this.statAfterLastWriteByFile = new Array(fileCount)
  }
}

/** The part of a torrent's metadata that is always in memory. */
export type ContentsOutline = Pick<Contents, 'private' | 'lengthBytes'> & {
  readonly files: readonly Pick<ContentFile, 'lengthBytes' | 'padding'>[]
  /** Stands in for the piece hashes (see `contentDigestOf`). A stored outline may lack it. */
  readonly contentDigest?: string | undefined
}

/** A dormant torrent has no `contents`, so code that visits other torrents must use `outline`. */
type LedgerOwner = {
  readonly outline: ContentsOutline
  readonly contents: Contents
  readonly saved: SavedTorrent | null
  readonly destination?: string
}

const NO_WRITE = Promise.resolve()

export class OwnershipLedger {
  /** The torrent's download directory. During a move, some files still have another root. */
  root = ''
  /**
   * The path and ownership role of each file, followed by those of the parts file (fragments of skipped
   * files). Empty until paths are chosen.
   */
  files: FileRecord[] = []
  /**
   * True once the torrent's file paths are final. Until then, the ledger is not stored and no file is
   * written.
   */
  hasFinalPaths = false
  /**
   * True from loading the ledger until the files are first checked. The previous process may have crashed.
   */
  isUncheckedSinceLoad = false
  /** True if the previous process ended while it was writing to the files, until a check has been tried. */
  wasInterrupted = false
  /** The verified pieces since the torrent was last opened, high bit first. Kept in memory only. */
  verifiedBitfield: Uint8Array | null = null
  private readonly owner: LedgerOwner
  private createdDirectories: Set<string> | undefined
  private writeHistory: WriteHistory | undefined
  private isDeleted = false
  /** The parts that have changed since the last write. Null if all must be written. */
  private changedParts: number[] | null = null
  private isSynced = true
  private lastWrite = NO_WRITE

  /** Without `saved`, the ledger is kept in memory only. */
  constructor(owner: Contents | LedgerOwner, saved: SavedTorrent | null = null) {
    this.owner = 'outline' in owner ? owner : { outline: owner, contents: owner, saved }
  }

  get contents(): Contents {
    return this.owner.contents
  }

  get outline(): ContentsOutline {
    return this.owner.outline
  }

  /** The directory that has the files once the torrent is complete. */
  get destination(): string | undefined {
    return this.owner.destination
  }

  /** Absolute paths of the directories that the agent created. */
  get directories(): Set<string> {
    return (this.createdDirectories ??= new Set())
  }

  /** Created on first use, because its empty collections would be a tenth of a dormant torrent's memory. */
  get writes(): WriteHistory {
    return (this.writeHistory ??= new WriteHistory(this.partsFileIndex + 1))
  }

  /** Index of the parts file, which holds the bytes of skipped files that share a piece with wanted ones. */
  get partsFileIndex(): number {
    return this.outline.files.length
  }

  pathOf(file: number): string {
    return fullPath(this.files[file]!)
  }

  /**
   * Reads the stored ledger. If it is missing or invalid, the ledger stays empty. Rejects at a read error.
   */
  async load(): Promise<void> {
    const { saved } = this.owner
    const parts: LedgerPart[] = []
    await saved?.database.forEach(`ledger/${saved.infoHash}`, (part) => void parts.push(part))
    for (const { root, files } of parts) for (const record of files) record.root ??= intern(root)
    const files = parts.flatMap((part) => part.files)
    if (files.length !== this.partsFileIndex + 1) return
    this.root = intern(parts[0]!.root)
    // The array has spare capacity, which would cost each dormant torrent over 100 bytes.
    this.files = files.slice() as FileRecord[]
    for (const { directories, regions } of parts) {
      for (const directory of directories) this.directories.add(directory)
      for (const region of regions) this.writes.writtenRegions.add(region)
    }
    this.hasFinalPaths = true
    this.isUncheckedSinceLoad = true
    this.wasInterrupted = this.files.some(({ dirty }) => dirty) && this.writes.writtenRegions.size > 0
    // A converted ledger has only one part.
    if (parts.length === this.partCount) this.changedParts = []
  }

  /** Sets a tentative path for each file of a torrent whose paths are not final yet. */
  setTentativePaths(root: string, paths: readonly string[], role: OwnershipRole): void {
    const hash = (this.contents.infoHashV1 ?? this.contents.infoHashV2)!.toHex().slice(0, 40)
    this.root = root
    // A field that is added later takes more memory.
    this.files = Array.from(
      { length: paths.length + 1 },
      (_, file): FileRecord =>
        file < paths.length
          ? { root, path: paths[file]!, role, id: undefined, dirty: undefined }
          : { root, path: join(PARTS_DIR_NAME, hash), role: 'none' },
    )
  }

  /** Updates a file's record in memory, and queues the change for the next write. */
  updateFileRecord(file: number, change: Partial<FileRecord>): void {
    const before = this.files[file]!
    if ((Object.keys(change) as (keyof FileRecord)[]).every((key) => before[key] === change[key])) return
    // A field takes memory even if it is undefined.
    const fields = Object.entries(change).filter(([key, value]) => value !== undefined || key in before)
    const record = { ...before, ...Object.fromEntries(fields) }
    this.files[file] = record
    this.markChanged(file)
  }

  /** Records a file that the agent has just created. */
  recordCreatedFile(file: number, id: string): void {
    this.updateInPlace(file, { role: 'created', id, dirty: true })
  }

  recordCreatedDirectory(directory: string): void {
    if (this.directories.has(directory)) return
    this.directories.add(directory)
    this.markChanged(this.directories.size - 1)
  }

  forgetDirectory(directory: string): void {
    if (this.directories.delete(directory)) this.changedParts = null
  }

  /** Makes all existing files and directories the user's. */
  dropOwnership(): void {
    this.files = withoutOwnership(this).files as FileRecord[]
    this.createdDirectories = this.writeHistory = undefined
    this.changedParts = null
  }

  /**
   * Records that the resume data covers all writes so far, and syncs the ledger. A large one is written in
   * steps, to bound the memory.
   */
  async forgetWrites(): Promise<void> {
    for (let file = 0, cleanedCount = 0; file < this.files.length; file++) {
      if (!this.files[file]!.dirty) continue
      this.updateInPlace(file, { dirty: undefined })
      if (++cleanedCount % MAX_CLEANED_FILES_PER_WRITE === 0)
        await this.writePendingChanges().catch(ignoreDiskFull)
    }
    const { writtenRegions } = this.writes
    // Only a write of the whole ledger deletes the parts that held nothing but regions.
    if (writtenRegions.size > this.files.length) this.changedParts = null
    for (let index = 0; index < writtenRegions.size; index++) this.markChanged(index)
    writtenRegions.clear()
    await this.writeAndFsyncChanges()
  }

  /** Frees the write history of a new torrent that has adopted all of its files, and so has written none. */
  releaseUnusedHistory(): void {
    if (this.writeHistory?.inherited.size === 0 && this.writeHistory.ledgersSharingFiles.size === 0)
      this.writeHistory = undefined
  }

  regionOf(piece: number): number {
    return Math.floor((piece * this.contents.pieceLengthBytes) / REGION_BYTES)
  }

  /** Records a piece before it is written, so that the check after a crash can skip the other regions. */
  async recordWrite(piece: number): Promise<void> {
    const region = this.regionOf(piece)
    const { writes } = this
    if (writes.writtenRegions.has(region) && !writes.hasUnsavedRegions) return
    writes.writtenRegions.add(region)
    this.markChanged(writes.writtenRegions.size - 1)
    await this.writePendingChanges().catch((error) => {
      writes.hasUnsavedRegions = true
      throw error
    })
    writes.hasUnsavedRegions = false
  }

  setDownloadDir(root: string): void {
    if (root !== this.root) this.changedParts = null
    this.root = root
  }

  /**
   * Writes the pending changes without syncing them, so they survive a process crash but not a power failure.
   */
  writePendingChanges(): Promise<void> {
    return this.write(false)
  }

  /**
   * Writes all but the last parts of a large ledger that has never been stored, in steps. The next write
   * completes it. After a crash in between, `load` ignores the parts.
   */
  async writeFirstParts(): Promise<void> {
    for (let left = this.partCount; left > PARTS_PER_STEP; left -= PARTS_PER_STEP)
      await this.write(false, PARTS_PER_STEP)
  }

  /** Writes the pending changes and syncs them, so that they survive a power failure. */
  writeAndFsyncChanges(): Promise<void> {
    return this.write(true)
  }

  /**
   * Like `writeAndFsyncChanges`, but a full disk is no error, so that torrents can be seeded and deleted. The
   * database saves the changes when there is space.
   */
  writeUnlessDiskFull(): Promise<void> {
    return this.write(true).catch(ignoreDiskFull)
  }

  /** Like `writeAndFsyncChanges`, for changes that nothing must wait for. The database retries a failure. */
  writeInBackground(): void {
    void this.write(true)
  }

  /** Stops storing the ledger, because its torrent is being removed. */
  detach(): void {
    this.isDeleted = true
  }

  private get partCount(): number {
    const sizes = [
      this.files.length,
      this.createdDirectories?.size ?? 0,
      this.writeHistory?.writtenRegions.size ?? 0,
    ]
    return Math.ceil(Math.max(...sizes) / ENTRIES_PER_PART)
  }

  /** For the changes that a download makes to every file. New records would triple the ledger's memory. */
  private updateInPlace(file: number, change: Partial<FileRecord>): void {
    Object.assign(this.files[file]!, change)
    this.markChanged(file)
  }

  private markChanged(index: number): void {
    const part = Math.floor(index / ENTRIES_PER_PART)
    if (this.changedParts?.at(-1) !== part) this.changedParts?.push(part)
  }

  private write(isDurable: boolean, maxParts = Infinity): Promise<void> {
    const { saved } = this.owner
    if (saved === null || this.isDeleted || !this.hasFinalPaths) return NO_WRITE
    if (this.changedParts?.length === 0 && (this.isSynced || !isDurable)) return this.lastWrite
    this.isSynced = isDurable
    this.lastWrite = saved.database.write(() => this.takeChanges(saved.infoHash, maxParts), { isDurable })
    // The database keeps the changes that it could not save, and saves them with the next part.
    this.lastWrite.catch(() => this.markChanged(0))
    return this.lastWrite
  }

  private takeChanges(infoHash: string, maxParts: number): Change[] {
    const { root, changedParts } = this
    if (this.isDeleted || changedParts?.length === 0) return []
    const parts = [...new Set(changedParts ?? Array(this.partCount).keys())]
    this.changedParts = parts.splice(maxParts)
    const [directories, regions] = [
      [...(this.createdDirectories ?? [])],
      [...(this.writeHistory?.writtenRegions ?? [])],
    ]
    const changes = parts.map((part): Change => {
      const slice = <T>(all: T[]): T[] => all.slice(part * ENTRIES_PER_PART, (part + 1) * ENTRIES_PER_PART)
      const files = slice(this.files).map((record) =>
        record.root === root ? { ...record, root: undefined } : record,
      )
      return put(ledgerPartKey(infoHash, part), {
        root,
        files,
        directories: slice(directories),
        regions: slice(regions),
      })
    })
    return changedParts ? changes : [put(`ledger/${infoHash}`, null), ...changes]
  }
}
