// Connects a torrent of the session to its files. It loads the ownership ledger, and moves, renames and
// deletes files while the torrent is closed. The ownership rules are in agent/storage/ownership/.

import { sep } from 'node:path'
import type { KeptFile } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { FileState } from '../storage/fs/file-state.ts'
import { directoryId, fileAt } from '../storage/fs/file-state.ts'
import { Layout } from '../storage/fs/layout.ts'
import { isWritable, Ledger } from '../storage/guard/ledger.ts'
import { deletePartsFile } from '../storage/guard/paths.ts'
import { hash } from '../storage/hashing/hash.ts'
import type { Disk } from '../storage/io/disk.ts'
import type { TorrentData } from '../storage/ownership/inspect.ts'
import { importLegacy } from '../storage/ownership/legacy.ts'
import { moveFiles, renamedPath, renameTorrentFile } from '../storage/ownership/move.ts'
import { defaultPaths } from '../storage/ownership/place.ts'
import { type Deletion, deleteFiles } from '../storage/ownership/remove.ts'
import { type DataOptions, loadData, loadResume, type StoreOptions } from '../storage/store.ts'
import { PieceRoots } from '../torrent/state/piece-layers.ts'
import type { TorrentRecord, TorrentRecordStore } from './state/state-store.ts'

/** Metadata with the v2 piece layers, if they are known. */
type Metadata = Contents & { readonly pieceLayers?: ReadonlyMap<string, Uint8Array> }

/** The current record and metadata of the torrent that the files belong to. */
export type Owner = { readonly record: TorrentRecord; readonly contents: Metadata | null }

export type Operation = Pick<DataOptions, 'signal' | 'progress'>

export class TorrentFiles {
  readonly ledger: Ledger
  private readonly owner: Owner
  private readonly disk: Disk
  private readonly stateFile: string

  /** The torrent's metadata (`owner.contents`) must already be known. */
  constructor(owner: Owner, disk: Disk, recordStore: TorrentRecordStore) {
    const { infoHash } = owner.record
    this.owner = owner
    this.disk = disk
    this.stateFile = recordStore.statePath(infoHash)
    this.ledger = new Ledger(owner.contents!, recordStore.ledgerPath(infoHash))
    disk.registry.ledgers.add(this.ledger)
  }

  /** Reads the stored ledger, or derives one from the state of an earlier version. */
  async load(): Promise<void> {
    const { ledger } = this
    const { hasLedger, folder, from, whole } = this.owner.record
    await ledger.load()
    if (from.length > 0) this.disk.registry.beginMove(ledger, folder)
    if (ledger.placed) return
    if (!hasLedger) {
      const torrent = { root: folder, previousRoots: from, names: this.names, published: whole }
      await importLegacy(ledger, torrent, await loadResume(ledger.contents, this.stateFile))
    } else if (whole) {
      // A crash has interrupted `publish`. Claim the published files now, so that other torrents do not
      // change or delete them before this one starts.
      ledger.propose(folder, await defaultPaths(ledger.contents, folder, this.names), 'published')
      ledger.placed = true
    }
  }

  /** The options that open the torrent's storage with this ledger. */
  get storeOptions(): StoreOptions {
    const { record } = this.owner
    return {
      ledger: this.ledger,
      stateFile: this.stateFile,
      history: record,
      names: this.names,
      published: record.whole,
      isWanted: (file) => record.files[file] !== 'skip',
    }
  }

  /** The paths of all files below the download directory. Empty until the torrent has started. */
  get paths(): string[] {
    return this.ledger.files.map(({ path }) => path)
  }

  /** True if the torrent has an incomplete file at or below `path` that it would continue to write. */
  isDownloadingInto(path: string): boolean {
    const { ledger } = this
    const { contents, have } = ledger
    const { completedAt, files: priorities } = this.owner.record
    const layout = new Layout(contents)
    return contents.files.some((_, file) => {
      if (!ledger.placed || !isWritable(ledger.files[file]!.role) || priorities[file] === 'skip') return false
      const isComplete = have === null ? completedAt !== null : layout.hasAllPieces(file, have)
      return !isComplete && (ledger.pathOf(file) + sep).startsWith(path + sep)
    })
  }

  /** Returns the bitfield of verified pieces from the resume data, or null if there is no resume data. */
  async savedPieces(): Promise<Uint8Array | null> {
    return (await loadResume(this.ledger.contents, this.stateFile))?.have ?? null
  }

  /** Returns a file's path below the download directory, with `/` as separator, once it is known. */
  savedPath(file: number): string | undefined {
    const path = this.ledger.placed ? this.ledger.files[file]!.path : this.owner.record.names[file]
    return path?.replaceAll(sep, '/')
  }

  /** Moves the files to the directory `root`, and returns those that also remain at the old location. */
  async move(root: string, operation: Operation, onPlanned: () => Promise<void>): Promise<KeptFile[]> {
    return await moveFiles(await this.loadTorrentData(operation), root, onPlanned)
  }

  /** Renames a file. For a torrent that has no files yet, it calls `onPlanned` with the path to use later. */
  async rename(
    file: number,
    name: string,
    operation: Operation,
    onPlanned: (path: string) => Promise<void>,
  ): Promise<KeptFile[]> {
    if (this.ledger.placed) return await renameTorrentFile(await this.loadTorrentData(operation), file, name)
    const { folder } = this.owner.record
    await onPlanned(
      await renamedPath(folder, await defaultPaths(this.ledger.contents, folder, this.names), file, name),
    )
    return []
  }

  /**
   * Deletes the files that the agent created. With `includeAdopted`, it also deletes preexisting files that
   * hold the torrent's data.
   */
  async delete(includeAdopted: boolean): Promise<Deletion> {
    return await deleteFiles(await this.loadTorrentData({}), this.owner.record.folder, {
      includeAdopted,
      names: this.names,
    })
  }

  /**
   * Ends the torrent's claim on its files and deletes its ledger. Only the parts file, which holds fragments
   * of skipped files, is deleted with it, since no other program can use that file.
   */
  async release(): Promise<void> {
    this.disk.registry.ledgers.delete(this.ledger)
    this.disk.registry.endMove(this.ledger)
    await deletePartsFile(this.ledger).catch(() => {})
    await this.ledger.delete()
  }

  private get names(): Map<number, string> {
    return new Map(Object.entries(this.owner.record.names).map(([file, path]) => [Number(file), path]))
  }

  private loadTorrentData(operation: Operation): Promise<TorrentData> {
    const contents = this.owner.contents!
    const { infoHashV2, pieceLayers = new Map() } = contents
    const roots = infoHashV2 === null ? {} : { roots: new PieceRoots(contents, pieceLayers, hash) }
    return loadData(contents, this.disk, { ...this.storeOptions, ...operation, ...roots })
  }
}

/**
 * Returns a text that changes when one of the files or directories appears, disappears or is modified. With
 * `states`, it describes the files as they were in those states.
 */
export async function fingerprintOf(
  paths: readonly string[],
  states?: readonly (FileState | null)[],
): Promise<string> {
  const describe = async (path: string, index: number): Promise<string | null> => {
    const file = states === undefined ? await fileAt(path) : states[index]!
    return file === null ? await directoryId(path) : `${file.id} ${file.sizeBytes} ${file.ctimeNs}`
  }
  return (await Promise.all(paths.map(describe))).join()
}
