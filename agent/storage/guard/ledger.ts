// A torrent's ledger: where each of its files is, and what the agent may do with it. See
// docs/decisions/0029-file-ownership.md.
//
// On disk, the ledger is a file of JSON lines. The first line is a snapshot, and each further line is one
// change. Appends are synced in the background, so a power failure can lose the last second of changes. A
// lost record only makes the agent treat a file that it created as the user's.

import { appendFile, open, readFile, rm } from 'node:fs/promises'
import { isAbsolute, join, sep } from 'node:path'
import * as v from 'valibot'
import type { Contents } from '../../../wire/bittorrent/contents.ts'
import { replaceFile } from '../fs/atomic-write.ts'
import type { FileStamp } from '../fs/file-state.ts'

/**
 * | role      | the file                                                    | written | `remove --data` |
 * | none      | does not exist yet; only its path is reserved               | created | -               |
 * | created   | was created by the agent                                    | yes     | deleted         |
 * | resumed   | existed, and lacked only pieces that were zeros or holes    | yes     | kept            |
 * | overwrite | existed, and the user allowed the agent to overwrite it     | yes     | kept            |
 * | adopted   | existed, and no piece is known to differ                    | no      | kept            |
 * | published | is the source of the torrent                                | no      | kept            |
 * | legacy    | is from a version without a ledger, and not yet inspected   | no      | inspected first |
 */
const Role = v.picklist(['none', 'created', 'resumed', 'overwrite', 'adopted', 'published', 'legacy'])
export type Role = v.InferOutput<typeof Role>

export const isWritable = (role: string): boolean =>
  role === 'created' || role === 'resumed' || role === 'overwrite'

const relativePath = v.pipe(
  v.string(),
  v.check((path) => path !== '' && !isAbsolute(path) && !path.split(sep).includes('..')),
)

/** The intent to move or copy a file. It is on disk before the transfer starts. */
const Transfer = v.object({
  root: v.string(),
  path: relativePath,
  /** The finished copy. It is recorded here before it is renamed from its temporary name to the target. */
  copy: v.optional(
    v.object({
      id: v.string(),
      role: Role,
      /** `SIZE:MTIME` of the source if the source is to be deleted. */
      source: v.optional(v.string()),
    }),
  ),
})
export type Transfer = v.InferOutput<typeof Transfer>

const StoredRecord = v.object({
  /** The download directory that `path` is relative to. Omitted if it equals the ledger's `root`. */
  root: v.optional(v.string()),
  path: relativePath,
  role: Role,
  /** The inode and creation time (`FileState.id`) of the file that `role` applies to. */
  id: v.optional(v.string()),
  /** The agent has started to write the file, and has not closed it in an orderly way since. */
  dirty: v.optional(v.boolean()),
  /** Another torrent downloaded the file, so its unverified pieces may differ from this torrent's. */
  inherited: v.optional(v.boolean()),
  transfer: v.optional(Transfer),
})

/** A directory that the user named, and a path below it. */
export type Location = { readonly root: string; readonly path: string }
export type FileRecord = Readonly<v.InferOutput<typeof StoredRecord>> & Location

export const fullPath = ({ root, path }: Location): string => join(root, path)

const Snapshot = v.object({
  root: v.string(),
  files: v.array(StoredRecord),
  directories: v.array(v.string()),
})
const Change = v.union([
  v.object({
    file: v.pipe(v.number(), v.integer(), v.minValue(0)),
    record: v.required(StoredRecord, ['root']),
  }),
  v.object({ directory: v.string() }),
])

const SYNC_DELAY_MS = 1000

export class Ledger {
  readonly contents: Contents
  /** The torrent's download directory. During a move, some files still have another root. */
  root = ''
  /** One record per file of the torrent, then one for the parts file. Empty until paths are proposed. */
  files: FileRecord[] = []
  /**
   * True once the torrent's file paths are final. Until then, the ledger is not stored and no file is
   * written.
   */
  placed = false
  /** True from `load` until the files are first checked. The previous process may have crashed. */
  justLoaded = false
  /** Absolute paths of the directories that the agent created. */
  readonly directories = new Set<string>()
  /** Files that this process is writing right now. Kept in memory only. */
  readonly writing = new Set<number>()
  /** The state of writable files after this process last wrote or inspected them. Kept in memory only. */
  readonly written = new Map<number, FileStamp>()
  /**
   * Files whose ownership another torrent has transferred to this one since its files were last checked. Kept
   * in memory only.
   */
  readonly inherited = new Map<number, FileStamp>()
  /** Torrents with the same data that have written to the same files in this process. Kept in memory only. */
  readonly coWriters = new Set<Ledger>()
  /** The verified pieces since the torrent was last opened, high bit first. Kept in memory only. */
  have: Uint8Array | null = null
  private path: string | null
  private unwrittenChanges: string[] = []
  /**
   * True if the ledger file must be rewritten rather than appended to, for example because it is missing or
   * may end in an incomplete line.
   */
  private needsSnapshot = true
  private hasAppendedSinceSnapshot = false
  private queue: Promise<void> = Promise.resolve()
  private syncTimer: NodeJS.Timeout | null = null

  /** With a null `path`, the ledger is kept in memory only. */
  constructor(contents: Contents, path: string | null) {
    this.contents = contents
    this.path = path
  }

  /** Index of the parts file, which holds the bytes of skipped files that share a piece with wanted ones. */
  get partsFile(): number {
    return this.contents.files.length
  }

  pathOf(file: number): string {
    return fullPath(this.files[file]!)
  }

  /**
   * Reads the stored ledger. If it is missing or invalid, `placed` stays false. Other read errors are thrown.
   */
  async load(): Promise<void> {
    if (this.path === null) return
    const text = await readFile(this.path, 'utf8').catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error
      return ''
    })
    const [first = '', ...rest] = text.split('\n')
    const snapshot = parse(Snapshot, first)
    if (snapshot?.files.length !== this.partsFile + 1) return
    this.root = snapshot.root
    this.files = snapshot.files.map((record) => ({ ...record, root: record.root ?? snapshot.root }))
    for (const directory of snapshot.directories) this.directories.add(directory)
    for (const line of rest) {
      const change = parse(Change, line)
      if (change === null) break
      if ('directory' in change) this.directories.add(change.directory)
      else if (change.file < this.files.length) this.files[change.file] = change.record
    }
    this.placed = true
    this.justLoaded = true
    this.needsSnapshot = rest.length !== 1 || rest[0] !== ''
  }

  /** Sets a tentative path for each file of a torrent whose paths are not final yet. */
  propose(root: string, paths: readonly string[], role: Role): void {
    const hash = (this.contents.infoHashV1 ?? this.contents.infoHashV2)!.toHex().slice(0, 40)
    this.root = root
    this.files = paths.map((path) => ({ root, path, role }))
    this.files.push({ root, path: join('.skep-parts', hash), role: role === 'legacy' ? role : 'none' })
  }

  /** Changes a record in memory. `flush`, `sync` or `commit` stores the change. */
  update(file: number, change: Partial<FileRecord>): void {
    const before = this.files[file]!
    if (Object.entries(change).every(([key, value]) => before[key as keyof FileRecord] === value)) return
    const record = { ...before, ...change }
    this.files[file] = record
    this.unwrittenChanges.push(JSON.stringify({ file, record }))
  }

  addDirectory(directory: string): void {
    if (this.directories.has(directory)) return
    this.directories.add(directory)
    this.unwrittenChanges.push(JSON.stringify({ directory }))
  }

  setRoot(root: string): void {
    this.needsSnapshot ||= root !== this.root
    this.root = root
  }

  /**
   * Writes the pending changes without syncing them, so they survive a process crash but not a power failure.
   */
  flush(): Promise<void> {
    return this.enqueue((path) => this.append(path))
  }

  /** Writes the pending changes and syncs them, so that they survive a power failure. */
  sync(): Promise<void> {
    return this.enqueue(async (path) => {
      await this.append(path)
      if (!this.hasAppendedSinceSnapshot) return
      await using file = await open(path, 'r+')
      await file.datasync()
    })
  }

  /** Like `sync`, but replaces the file with one snapshot, so that all changes are stored atomically. */
  commit(): Promise<void> {
    return this.enqueue(async (path) => {
      if (this.needsSnapshot || this.hasAppendedSinceSnapshot || this.unwrittenChanges.length > 0)
        await this.writeSnapshot(path)
    })
  }

  /** Deletes the stored ledger. Later changes are not stored. */
  async delete(): Promise<void> {
    const { path } = this
    this.path = null
    await this.queue
    if (path !== null) await rm(path, { force: true })
  }

  private enqueue(work: (path: string) => Promise<void>): Promise<void> {
    const done = this.queue.then(async () => {
      if (this.path !== null && this.placed) await work(this.path)
      else this.unwrittenChanges = []
    })
    this.queue = done.catch(() => {
      this.needsSnapshot = true
    })
    return done
  }

  private async append(path: string): Promise<void> {
    if (this.needsSnapshot) return await this.writeSnapshot(path)
    if (this.unwrittenChanges.length === 0) return
    await appendFile(path, `${this.unwrittenChanges.splice(0).join('\n')}\n`)
    this.hasAppendedSinceSnapshot = true
    this.syncTimer ??= setTimeout(() => {
      this.syncTimer = null
      // After a failure, the next flush writes a snapshot and reports the error.
      this.sync().catch(() => {})
    }, SYNC_DELAY_MS).unref()
  }

  private async writeSnapshot(path: string): Promise<void> {
    const { root } = this
    const files = this.files.map((record) => (record.root === root ? { ...record, root: undefined } : record))
    this.unwrittenChanges = []
    this.needsSnapshot = false
    this.hasAppendedSinceSnapshot = false
    await replaceFile(path, `${JSON.stringify({ root, files, directories: [...this.directories] })}\n`)
  }
}

function parse<S extends v.GenericSchema>(schema: S, line: string): v.InferOutput<S> | null {
  try {
    return v.parse(schema, JSON.parse(line))
  } catch {
    return null
  }
}
