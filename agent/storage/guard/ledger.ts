// A torrent's ledger: where each of its files is, and what the agent may do with it. See
// docs/decisions/0029-file-ownership.md.
//
// On disk, the ledger is a file of JSON lines. The first line is a snapshot, and each further line is one
// change. Appends are synced in the background, so a power failure can lose the last second of changes. A
// lost record only makes the agent treat a file that it created as the user's.

import { appendFile, open, rm } from 'node:fs/promises'
import { isAbsolute, join, sep } from 'node:path'
import { intern } from '@skep/runtime/intern.ts'
import type { ContentFile, Contents } from '@skep/wire/bittorrent/contents.ts'
import * as v from 'valibot'
import { replaceFileAtomically } from '../fs/atomic-write.ts'
import type { FileStatSnapshot } from '../fs/file-state.ts'
import { ignoreDiskFull } from '../fs/free-space.ts'
import { readFileIfExists } from '../fs/state-files.ts'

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

const LedgerSnapshot = v.object({
  root: v.string(),
  files: v.array(StoredFileRecord),
  directories: v.array(v.string()),
  regions: v.optional(v.array(v.number()), []),
})
const LedgerChangeEntry = v.union([
  v.object({
    file: v.pipe(v.number(), v.integer(), v.minValue(0)),
    record: v.required(StoredFileRecord, ['root']),
  }),
  v.object({ directory: v.string() }),
  v.object({ region: v.number() }),
])

const FSYNC_DELAY_MS = 1000
/** Writes are recorded once per region of the torrent, so that a fast download needs few appends. */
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
}

/** Reading `contents` may load the .torrent file, so code that visits all torrents must use `outline`. */
type LedgerOwner = {
  readonly outline: ContentsOutline
  readonly contents: Contents
  readonly ledgerPath: string | null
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
  private unwrittenChanges: object[] = []
  /**
   * True if the ledger file must be rewritten rather than appended to, for example because it is missing or
   * may end in an incomplete line.
   */
  private needsSnapshot = true
  private hasAppendedSinceSnapshot = false
  private lastQueuedWrite = NO_WRITE
  private syncTimer: NodeJS.Timeout | null = null

  /** Without a path, the ledger is kept in memory only. */
  constructor(owner: Contents | LedgerOwner, ledgerPath: string | null = null) {
    this.owner = 'outline' in owner ? owner : { outline: owner, contents: owner, ledgerPath }
  }

  private get path(): string | null {
    return this.isDeleted ? null : this.owner.ledgerPath
  }

  get contents(): Contents {
    return this.owner.contents
  }

  get outline(): ContentsOutline {
    return this.owner.outline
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

  /**
   * Reads the ledger file. If it is missing or invalid, the ledger stays empty. Other read errors are thrown.
   */
  async load(): Promise<void> {
    if (this.path === null) return
    const text = String((await readFileIfExists(this.path)) ?? '')
    const [first = '', ...rest] = text.split('\n')
    const snapshot = parseJsonLine(LedgerSnapshot, first)
    if (snapshot?.files.length !== this.partsFileIndex + 1) return
    this.root = intern(snapshot.root)
    for (const record of snapshot.files) record.root ??= this.root
    // The parsed array has spare capacity, which would cost each dormant torrent over 100 bytes.
    this.files = snapshot.files.slice() as FileRecord[]
    for (const directory of snapshot.directories) this.directories.add(directory)
    for (const region of snapshot.regions) this.writes.writtenRegions.add(region)
    for (const line of rest) {
      const change = line === '' ? null : parseJsonLine(LedgerChangeEntry, line)
      if (change === null) break
      if ('directory' in change) this.directories.add(change.directory)
      else if ('region' in change) this.writes.writtenRegions.add(change.region)
      else if (change.file < this.files.length) this.files[change.file] = change.record
    }
    this.hasFinalPaths = true
    this.isUncheckedSinceLoad = true
    this.wasInterrupted = this.files.some(({ dirty }) => dirty) && this.writes.writtenRegions.size > 0
    this.needsSnapshot = rest.length !== 1 || rest[0] !== ''
  }

  /** Sets a tentative path for each file of a torrent whose paths are not final yet. */
  setTentativePaths(root: string, paths: readonly string[], role: OwnershipRole): void {
    const hash = (this.contents.infoHashV1 ?? this.contents.infoHashV2)!.toHex().slice(0, 40)
    this.root = root
    this.files = paths.map((path) => ({ root, path, role }))
    this.files.push({ root, path: join('.skep-parts', hash), role: 'none' })
  }

  /** Updates a file's record in memory, and queues the change for the next write of the ledger file. */
  updateFileRecord(file: number, change: Partial<FileRecord>): void {
    const before = this.files[file]!
    if ((Object.keys(change) as (keyof FileRecord)[]).every((key) => before[key] === change[key])) return
    const record = { ...before, ...change }
    this.files[file] = record
    this.unwrittenChanges.push({ file, record })
  }

  recordCreatedDirectory(directory: string): void {
    if (this.directories.has(directory)) return
    this.directories.add(directory)
    this.unwrittenChanges.push({ directory })
  }

  regionOf(piece: number): number {
    return Math.floor((piece * this.contents.pieceLengthBytes) / REGION_BYTES)
  }

  /** Records a piece before it is written, so that the check after a crash can skip the other regions. */
  async recordWrite(piece: number): Promise<void> {
    const region = this.regionOf(piece)
    if (this.writes.writtenRegions.has(region)) return
    this.writes.writtenRegions.add(region)
    this.unwrittenChanges.push({ region })
    await this.writePendingChanges()
  }

  setDownloadDir(root: string): void {
    this.needsSnapshot ||= root !== this.root
    this.root = root
  }

  /**
   * Writes the pending changes without syncing them, so they survive a process crash but not a power failure.
   */
  writePendingChanges(): Promise<void> {
    return this.enqueueWrite((path) => this.appendPendingChanges(path))
  }

  /** Writes the pending changes and syncs them, so that they survive a power failure. */
  writeAndFsyncChanges(): Promise<void> {
    return this.enqueueWrite(async (path) => {
      await this.appendPendingChanges(path)
      if (!this.hasAppendedSinceSnapshot) return
      await using file = await open(path, 'r+')
      await file.datasync()
    })
  }

  /**
   * Atomically replaces the ledger file with a synced snapshot that includes all pending changes. A full disk
   * is no error, so that torrents can be seeded and deleted. The next write then stores the snapshot.
   */
  writeSnapshotIfChanged(): Promise<void> {
    return this.enqueueWrite(async (path) => {
      if (this.needsSnapshot || this.hasAppendedSinceSnapshot || this.unwrittenChanges.length > 0)
        await this.writeSnapshot(path)
    }).catch(ignoreDiskFull)
  }

  /** Deletes the stored ledger. Later changes are not stored. */
  async delete(): Promise<void> {
    const { path } = this
    this.isDeleted = true
    await this.lastQueuedWrite
    if (path !== null) await rm(path, { force: true })
  }

  private enqueueWrite(work: (path: string) => Promise<void>): Promise<void> {
    const done = this.lastQueuedWrite.then(async () => {
      if (this.path !== null && this.hasFinalPaths) await work(this.path)
      else this.unwrittenChanges = []
    })
    this.lastQueuedWrite = done.catch((error) => {
      // Name the file, because it may be on another disk than the download.
      error.path ??= this.path
      this.needsSnapshot = true
    })
    return done
  }

  private async appendPendingChanges(path: string): Promise<void> {
    if (this.needsSnapshot) return await this.writeSnapshot(path)
    if (this.unwrittenChanges.length === 0) return
    await appendFile(
      path,
      this.unwrittenChanges
        .splice(0)
        .map((change) => `${JSON.stringify(change)}\n`)
        .join(''),
    )
    this.hasAppendedSinceSnapshot = true
    this.syncTimer ??= setTimeout(() => {
      this.syncTimer = null
      // Sync the appended lines in the background. If that fails, the next write rewrites the whole ledger
      // file and reports any error.
      this.writeAndFsyncChanges().catch(() => {})
    }, FSYNC_DELAY_MS).unref()
  }

  private async writeSnapshot(path: string): Promise<void> {
    const { root } = this
    const files = this.files.map((record) => (record.root === root ? { ...record, root: undefined } : record))
    this.unwrittenChanges = []
    this.needsSnapshot = false
    this.hasAppendedSinceSnapshot = false
    await replaceFileAtomically(
      path,
      `${JSON.stringify({ root, files, directories: [...this.directories], regions: [...this.writes.writtenRegions] })}\n`,
    )
  }
}

function parseJsonLine<S extends v.GenericSchema>(schema: S, line: string): v.InferOutput<S> | null {
  try {
    return v.parse(schema, JSON.parse(line))
  } catch {
    return null
  }
}
