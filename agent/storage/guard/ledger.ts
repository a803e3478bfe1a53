// A torrent's ledger: where each of its files is, and what the agent may do with it. See
// docs/decisions/0029-file-ownership.md.
//
// The state database stores a ledger in parts, so that a change rewrites little. Most changes are synced in
// the background, so a power failure can lose those of the last second. A lost record only makes the agent
// treat a file that it created as the user's.

import { isAbsolute, join, sep } from 'node:path'
import { intern } from '@skep/runtime/intern.ts'
import type { ContentFile, Contents } from '@skep/wire/bittorrent/contents.ts'
import * as v from 'valibot'
import type { SavedTorrent } from '../database/database.ts'
import type { Change } from '../database/table.ts'
import type { FileStatSnapshot } from '../fs/file-state.ts'
import { ignoreDiskFull } from '../fs/free-space.ts'

/**
 * | role      | the file                                                    | written | `remove --data` |
 * | none      | does not exist yet; only its path is reserved               | created | -               |
 * | created   | was created by the agent, or imported from another client   | yes     | deleted         |
 * | resumed   | existed, and lacked only pieces that were zeros or holes    | yes     | kept            |
 * | overwrite | existed, and the user allowed the agent to overwrite it     | yes     | kept            |
 * | adopted   | existed, and no piece is known to differ                    | no      | kept            |
 * | published | is the source of the torrent                                | no      | kept            |
 */
const OwnershipRole = v.picklist(['none', 'created', 'resumed', 'overwrite', 'adopted', 'published'])
export type OwnershipRole = v.InferOutput<typeof OwnershipRole>

export function isWritableRole(role: string): boolean {
  return role === 'created' || role === 'resumed' || role === 'overwrite'
}

const relativePathSchema = v.pipe(
  v.string(),
  v.check(
    (path) => path !== '' && !isAbsolute(path) && !(path.includes('..') && path.split(sep).includes('..')),
  ),
)

/** A write-ahead record of a file move or copy. It is on disk before the transfer starts. */
const PendingFileTransfer = v.object({
  root: v.string(),
  path: relativePathSchema,
  /** The finished copy. It is recorded here before it is renamed from its temporary name to the target. */
  copy: v.optional(
    v.object({
      id: v.string(),
      role: OwnershipRole,
      /** `SIZE:MTIME` of the source file. Present only if the source is to be deleted after the copy. */
      source: v.optional(v.string()),
    }),
  ),
})
export type PendingFileTransfer = v.InferOutput<typeof PendingFileTransfer>

const StoredFileRecord = v.object({
  /** The download directory that `path` is relative to. Omitted if it equals the ledger's `root`. */
  root: v.optional(v.string()),
  path: relativePathSchema,
  /** A file with an unknown role, such as `legacy`, counts as the user's. */
  role: v.fallback(OwnershipRole, 'adopted'),
  /** The inode and creation time of the file that `role` applies to, as `INODE:BTIME`. */
  id: v.optional(v.string()),
  /** True if the agent has written to the file since the torrent was last closed cleanly. */
  dirty: v.optional(v.boolean()),
  /**
   * True if another torrent or client downloaded the file, so its unverified pieces may differ from this
   * torrent's.
   */
  inherited: v.optional(v.boolean()),
  /**
   * True for a finished download that counts as adopted, because it has changed and shares a failing piece
   * with another file. It is the agent's again when all of its pieces pass.
   */
  wasDownloaded: v.optional(v.boolean()),
  /** True if the file differs from the torrent, and waits for the user to choose a repair or a copy. */
  differs: v.optional(v.boolean()),
  /** True if the user chose to repair the file although it has other hard links. */
  mayWriteLinks: v.optional(v.boolean()),
  /** For a symbolic link: the path of its target, if the agent downloaded that for another torrent. */
  ownedTarget: v.optional(v.string()),
  /** `SIZE:MTIME` of a numbered or partial copy when the agent made it. The resume data may lack the copy. */
  copyStamp: v.optional(v.string()),
  transfer: v.optional(PendingFileTransfer),
})

/** A file's location: the download directory (`root`) and the path relative to it. */
export type FileLocation = { readonly root: string; readonly path: string }
export type FileRecord = Readonly<v.InferOutput<typeof StoredFileRecord>> & FileLocation

export function fullPath({ root, path }: FileLocation): string {
  const joined = root + sep + path
  // `join` is costly, and needed only for an empty, `.` or `..` component.
  return isAbsolute(root) && !/[/\\]\.{0,2}([/\\]|$)/.test(joined) ? joined : join(root, path)
}

/** Part N holds entries `N * ENTRIES_PER_PART` and up of each list. */
const LedgerPart = v.object({
  root: v.string(),
  files: v.array(StoredFileRecord),
  directories: v.array(v.string()),
  regions: v.optional(v.array(v.number()), []),
})
const StoredLedgerPart = v.pipe(v.string(), v.parseJson(), LedgerPart)
const ENTRIES_PER_PART = 32
const PARTS_DIR_NAME = '.skep-parts'

/** Writes are recorded once per region of the torrent, so that a fast download needs few transactions. */
const REGION_BYTES = 16 * 1024 * 1024

/** What a ledger knows about recent writes. Only `writtenRegions` is stored. */
class WriteHistory {
  /** The regions that the agent has written to since the torrent was last closed cleanly. */
  readonly writtenRegions = new Set<number>()
  /** Files that this process is writing right now. */
  readonly filesBeingWritten = new Set<number>()
  /** The state of writable files after this process last wrote or inspected them. */
  readonly statAfterLastWriteByFile = new Map<number, FileStatSnapshot>()
  /**
   * Files whose ownership another torrent has transferred to this one since its files were last checked.
   */
  readonly inherited = new Map<number, FileStatSnapshot>()
  /** Torrents with the same data that have written to the same files in this process. */
  readonly ledgersSharingFiles = new Set<OwnershipLedger>()
}

/** The part of a torrent's metadata that is always in memory. */
export type ContentsOutline = Pick<Contents, 'private' | 'lengthBytes'> & {
  readonly files: readonly Pick<ContentFile, 'lengthBytes' | 'padding'>[]
  /** Stands in for the piece hashes (see `contentDigestOf`). The outlines of 0.7.0 lack it. */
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
  /** The parts that have changed since the last write. Null if all must be written, as after an error. */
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
    return (this.writeHistory ??= new WriteHistory())
  }

  /** Index of the parts file, which holds the bytes of skipped files that share a piece with wanted ones. */
  get partsFileIndex(): number {
    return this.outline.files.length
  }

  pathOf(file: number): string {
    return fullPath(this.files[file]!)
  }

  /** Reads the stored ledger. If it is missing or invalid, the ledger stays empty. Read errors are thrown. */
  load(): void {
    const { saved } = this.owner
    const values = saved?.database.readAllSync(`ledger/${saved.infoHash}`) ?? []
    const { success, output: parts } = v.safeParse(v.array(StoredLedgerPart), values.map(String))
    if (!success) return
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
    this.files = paths.map((path) => ({ root, path, role }))
    this.files.push({ root, path: join(PARTS_DIR_NAME, hash), role: 'none' })
  }

  /** Updates a file's record in memory, and queues the change for the next write. */
  updateFileRecord(file: number, change: Partial<FileRecord>): void {
    const before = this.files[file]!
    if ((Object.keys(change) as (keyof FileRecord)[]).every((key) => before[key] === change[key])) return
    const record = { ...before, ...change }
    this.files[file] = record
    this.markChanged(file)
  }

  recordCreatedDirectory(directory: string): void {
    if (this.directories.has(directory)) return
    this.directories.add(directory)
    this.markChanged(this.directories.size - 1)
  }

  forgetDirectory(directory: string): void {
    if (this.directories.delete(directory)) this.changedParts = null
  }

  /** Records that the resume data covers all writes so far. */
  forgetWrites(): void {
    for (const file of this.files.keys()) this.updateFileRecord(file, { dirty: undefined })
    if (this.writes.writtenRegions.size > 0) this.changedParts = null
    this.writes.writtenRegions.clear()
  }

  regionOf(piece: number): number {
    return Math.floor((piece * this.contents.pieceLengthBytes) / REGION_BYTES)
  }

  /** Records a piece before it is written, so that the check after a crash can skip the other regions. */
  async recordWrite(piece: number): Promise<void> {
    const region = this.regionOf(piece)
    if (this.writes.writtenRegions.has(region)) return
    this.writes.writtenRegions.add(region)
    this.markChanged(this.writes.writtenRegions.size - 1)
    await this.writePendingChanges()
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

  /** Writes the pending changes and syncs them, so that they survive a power failure. */
  writeAndFsyncChanges(): Promise<void> {
    return this.write(true)
  }

  /**
   * Like `writeAndFsyncChanges`, but a full disk is no error, so that torrents can be seeded and deleted. The
   * next write then stores the changes.
   */
  writeUnlessDiskFull(): Promise<void> {
    return this.write(true).catch(ignoreDiskFull)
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

  private markChanged(index: number): void {
    const part = Math.floor(index / ENTRIES_PER_PART)
    if (this.changedParts?.at(-1) !== part) this.changedParts?.push(part)
  }

  private write(isDurable: boolean): Promise<void> {
    const { saved } = this.owner
    if (saved === null || this.isDeleted || !this.hasFinalPaths) return NO_WRITE
    if (this.changedParts?.length === 0 && (this.isSynced || !isDurable)) return this.lastWrite
    this.isSynced = isDurable
    this.lastWrite = saved.database.write(() => this.takeChanges(saved.infoHash), { isDurable })
    this.lastWrite.catch(() => (this.changedParts = null))
    return this.lastWrite
  }

  private takeChanges(infoHash: string): Change[] {
    const { root, changedParts } = this
    if (this.isDeleted || changedParts?.length === 0) return []
    this.changedParts = []
    const [directories, regions] = [
      [...(this.createdDirectories ?? [])],
      [...(this.writeHistory?.writtenRegions ?? [])],
    ]
    const changes = Array.from(new Set(changedParts ?? Array(this.partCount).keys()), (part): Change => {
      const slice = <T>(all: T[]): T[] => all.slice(part * ENTRIES_PER_PART, (part + 1) * ENTRIES_PER_PART)
      const files = slice(this.files).map((record) =>
        record.root === root ? { ...record, root: undefined } : record,
      )
      return [
        ledgerPartKey(infoHash, part),
        JSON.stringify({ root, files, directories: slice(directories), regions: slice(regions) }),
      ]
    })
    return changedParts ? changes : [[`ledger/${infoHash}`, null], ...changes]
  }
}

export function ledgerPartKey(infoHash: string, part: number): string {
  return `ledger/${infoHash}/${String(part).padStart(6, '0')}`
}

/** Returns a stored part in which all files and directories are the user's, and no transfer is pending. */
export function withoutOwnership(text: string): string | null {
  const { success, output: part } = v.safeParse(StoredLedgerPart, text)
  if (!success) return null
  const files = part.files.map(({ root, path, role, id }) => ({
    root,
    path,
    // The ID would let an empty file count as created. Only the parts file needs it, to be recognized.
    id: path.startsWith(PARTS_DIR_NAME + sep) ? id : undefined,
    role: isWritableRole(role) ? 'adopted' : role,
  }))
  return JSON.stringify({ root: part.root, files, directories: [] })
}
