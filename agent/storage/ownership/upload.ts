// The folder that receives the files of one upload. Until a torrent's ledger takes them over, the state
// database lists them, so that they can be deleted after a crash. Only this module writes the keys `upload/`.

import { randomUUID } from 'node:crypto'
import { constants } from 'node:fs'
import { dirname, join } from 'node:path'
import { mapConcurrently } from '@skep/runtime/concurrency.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { fullBitfield } from '../../torrent/state/bitfield.ts'
import type { StateDatabase } from '../database/database.ts'
import { mkdir, rmdir, syncPath, unlink, writeFile } from '../fs/calls.ts'
import { exists, matchesStoredFileId, statRegularFile } from '../fs/file-state.ts'
import { WRITE_FLAGS } from '../fs/file-tasks.ts'
import { detectFileNameRules } from '../fs/name-rules.ts'
import { sanitizeFileName, withNumberSuffix } from '../fs/names.ts'
import { openIfStatAccepted } from '../guard/guard.ts'
import { fullPath, type OwnershipLedger } from '../guard/ledger.ts'
import type { LedgerRegistry } from '../guard/registry.ts'
import { put, type ValueOf } from '../schema/keys.ts'
import { type ImportedFiles, inspectImportedFiles, type OtherClientFiles } from './import.ts'

type UploadedFile = ValueOf<'upload'>

/** The caller runs one of its operations at a time. They reject with the file system's error. */
export class UploadFolder {
  readonly path: string
  private readonly database: StateDatabase
  private readonly key: `upload/${string}`
  private readonly files: UploadedFile[] = []
  private readonly lastNumberByName = new Map<string, number>()

  private constructor(database: StateDatabase, path: string, id: string) {
    this.database = database
    this.path = path
    this.key = `upload/${id}`
  }

  /** Creates a folder in `parent`. Its name is `name`, shortened or numbered if necessary. */
  static async create(database: StateDatabase, parent: string, name: string): Promise<UploadFolder> {
    const { path } = await findUnusedPath(parent, name, false, 1)
    await mkdir(path)
    return new UploadFolder(database, path, randomUUID())
  }

  /** Returns the uploads that an earlier process has left. */
  static async loadAll(database: StateDatabase): Promise<UploadFolder[]> {
    const byId = new Map<string, UploadFolder>()
    await database.forEach('upload', (file, key) => {
      const create = (id: string) => new UploadFolder(database, dirname(file.path), id)
      byId.getOrInsertComputed(key.split('/')[0]!, create).files.push(file)
    })
    return [...byId.values()]
  }

  get fileCount(): number {
    return this.files.length
  }

  /** The path of the only file, or else of the folder. */
  get contentPath(): string {
    return this.files.length === 1 ? this.files[0]!.path : this.path
  }

  get isComplete(): boolean {
    return this.files.some(({ isLast }) => isLast)
  }

  /** True if a ledger has taken over the upload. Its path alone may be that of an earlier, deleted one. */
  isIn({ directories, files }: OwnershipLedger): boolean {
    const ids = new Set(directories.has(this.path) ? this.files.map(({ id }) => id) : [])
    return files.some(({ id }) => id !== undefined && ids.has(id))
  }

  /** Creates an empty file. Its name is `name`, shortened or numbered if necessary. */
  async addFile(name: string): Promise<void> {
    const first = this.lastNumberByName.get(name) ?? 1
    const { path, number } = await findUnusedPath(this.path, name, true, first)
    this.lastNumberByName.set(name, number)
    this.files.push({ path })
    await this.updateLastFile({})
    await writeFile(path, '', { flag: 'wx' })
    await this.updateLastFile({ id: (await statRegularFile(path))?.fileId })
  }

  /** Appends to the latest file. `modifiedAt` is Unix time in milliseconds. */
  async append(bytes: Uint8Array, modifiedAt: number | undefined): Promise<void> {
    const { path, id } = this.files.at(-1)!
    const flags = WRITE_FLAGS | constants.O_APPEND
    await using file = await openIfStatAccepted(path, flags, (now) => matchesStoredFileId(now, id))
    await file.appendFile(bytes)
    // Some network file systems let only their owner set a date.
    if (modifiedAt !== undefined) await file.utimes(new Date(), new Date(modifiedAt)).catch(() => {})
  }

  /** Syncs the files, because the sender may now delete the originals. */
  async complete(): Promise<void> {
    await mapConcurrently(this.files, ({ path }) => syncPath(path))
    // Not every file system can sync a directory.
    await Promise.allSettled([syncPath(this.path), syncPath(dirname(this.path))])
    await this.updateLastFile({ isLast: true })
  }

  /** Returns the paths that still have the files that the upload has created. */
  async listOwnPaths(): Promise<string[]> {
    const paths = await mapConcurrently(this.files, async ({ path, id }) => {
      const now = await statRegularFile(path)
      // A file gets no data until its ID is saved.
      return now && !now.isSymlink && (id ? matchesStoredFileId(now, id) : now.sizeBytes === 0n) ? [path] : []
    })
    return paths.flat()
  }

  /** Deletes the upload's files, and the folder unless it has others. */
  async delete(): Promise<void> {
    for (const path of await this.listOwnPaths()) await unlink(path)
    await rmdir(this.path).catch(() => {})
  }

  forget(): void {
    this.database.writeInBackground([put(this.key, null)])
  }

  private updateLastFile(change: Partial<UploadedFile>): Promise<void> {
    const file = Object.assign(this.files.at(-1)!, change)
    const row = put(`${this.key}/${this.files.length}`, file)
    return this.database.write([row], { isDurable: file.isLast === true })
  }
}

/**
 * Returns the ledger and resume data of a torrent that was just created. It owns only the files of `folder`.
 */
export async function inspectUploadedFiles(
  contents: Contents,
  hashed: Pick<OtherClientFiles, 'root' | 'paths' | 'trustedUntil'>,
  registry: LedgerRegistry,
  folder?: UploadFolder,
): Promise<ImportedFiles> {
  const history = { addedAt: 0, downloadedBytes: Infinity, incompleteSuffix: '', isFileWanted: () => true }
  const have = fullBitfield(contents.piecesCount)
  const found = await inspectImportedFiles(contents, { ...hashed, ...history, have }, registry)
  const own = new Set(await folder?.listOwnPaths())
  const records = found.records.map((record) =>
    record.role === 'created' && !own.has(fullPath(record))
      ? { ...record, role: 'adopted' as const }
      : record,
  )
  return { ...found, records, createdDirectory: folder?.path }
}

/** Tries `name` with the numbers from `number` on. The number 1 stands for the name itself. */
async function findUnusedPath(parent: string, name: string, isFile: boolean, number: number) {
  const rules = await detectFileNameRules(parent, [[name]])
  // A leading dot would hide the file, and some clients reject a name of only spaces and dots.
  const valid = sanitizeFileName(name.replace(/^[\s.]/, '_'), rules)
  for (; ; number++) {
    const path = join(parent, number === 1 ? valid : withNumberSuffix(valid, number, isFile, rules))
    if (!(await exists(path))) return { path, number }
  }
}
