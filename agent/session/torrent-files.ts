// Connects a torrent of the session to its files. It loads the ownership ledger, and moves, renames and
// deletes files while the torrent is closed. The ownership rules are in agent/storage/ownership/.

import { join, sep } from 'node:path'
import { crc32 } from 'node:zlib'
import type { KeptFile } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { readVerifiedBytes } from '../storage/closed-read.ts'
import type { SavedTorrent } from '../storage/database/database.ts'
import type { FileState } from '../storage/fs/file-state.ts'
import {
  directoryIdOf,
  exists,
  hasSameSizeAndMtime,
  isFileStatUnchanged,
  statRegularFile,
} from '../storage/fs/file-state.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import { POSIX_RULES, pathAsInTorrent, sanitizeFileName } from '../storage/fs/names.ts'
import { isWritableRole, OwnershipLedger } from '../storage/guard/ledger.ts'
import { deletePartsFile } from '../storage/guard/paths.ts'
import { firstPathComponent } from '../storage/guard/registry.ts'
import { hash } from '../storage/io/hashing/hash.ts'
import { encodeResumeData } from '../storage/io/resume.ts'
import type { TorrentFilesContext } from '../storage/ownership/inspect.ts'
import {
  type FileRename,
  moveFiles,
  removeNameSuffixes,
  renameTorrentFiles,
  validatedNewPaths,
} from '../storage/ownership/move.ts'
import { hasTopLevelName, preferredFilePaths } from '../storage/ownership/place.ts'
import { deleteFiles, type FileDeletionResult } from '../storage/ownership/remove.ts'
import {
  loadResumeData,
  loadTorrentFilesContext,
  type StoreOptions,
  type TorrentFilesOptions,
} from '../storage/store.ts'
import { countSetBits } from '../torrent/state/bitfield.ts'
import { PieceRoots } from '../torrent/state/piece-layers.ts'
import type { SessionContext } from './context.ts'
import { readStoredMetadata } from './sources.ts'
import { CommandError } from './state/command-error.ts'
import type { DormantOutline, TorrentRecord } from './state/record.ts'

/** Torrent metadata. A torrent from a magnet link initially has no piece layers. */
export type KnownMetadata = Contents &
  Partial<Pick<Metainfo, 'pieceLayers' | 'nodes' | 'comment' | 'createdBy' | 'createdAtMs'>>

/** The torrent that the files belong to. */
type OwningTorrent = { readonly record: TorrentRecord; readonly swarm: { readonly isDormant: boolean } }

export type FileOperationControls = Pick<TorrentFilesOptions, 'signal' | 'progress'>

/** Waking reads the metadata of every file while a peer waits, so a torrent with more files stays open. */
const MAX_FILES_OF_DORMANT_TORRENT = 1000

function describeFile(file: FileState | null): string | null {
  return file && `${file.fileId} ${file.sizeBytes} ${file.ctimeNs}`
}

export class TorrentFiles {
  readonly ledger: OwnershipLedger
  /** The metadata, or only its outline if the rest is on disk. */
  outline: KnownMetadata | DormantOutline
  private readonly owner: OwningTorrent
  private readonly context: SessionContext
  private cachedContents: WeakRef<KnownMetadata> | undefined

  constructor(owner: OwningTorrent, outline: KnownMetadata | DormantOutline, context: SessionContext) {
    this.owner = owner
    this.outline = outline
    this.context = context
    this.ledger = new OwnershipLedger(this)
    this.disk.registry.ledgers.add(this.ledger)
  }

  /** The metadata. Throws if it is not in memory and the .torrent file cannot be read. */
  get contents(): KnownMetadata {
    if ('infoBytes' in this.outline) return this.outline
    const contents = this.cachedContents?.deref() ?? this.readContents()
    // A program that lists the files of every torrent must not bring all piece hashes back into memory.
    if (this.owner.swarm.isDormant) this.cachedContents = new WeakRef(contents)
    else this.outline = contents
    return contents
  }

  private readContents(): KnownMetadata {
    try {
      return readStoredMetadata(
        this.context.recordStore.readTorrentFile(this.owner.record.infoHash) ?? new Uint8Array(),
      )
    } catch (error) {
      const { message } = error as Error
      throw new CommandError(
        'impossible',
        `cannot read the stored .torrent file: ${message}. Remove and add the torrent again`,
      )
    }
  }

  private get disk() {
    return this.context.peerManager.disk
  }

  get saved(): SavedTorrent {
    return { database: this.context.recordStore.database, infoHash: this.owner.record.infoHash }
  }

  get destination(): string {
    return this.owner.record.finalFolder ?? this.owner.record.folder
  }

  /** False for a dataset, whose files pods read directly. */
  private get verifyLazily(): boolean {
    return this.context.verifiesLazily && this.owner.record.datasetRole === null
  }

  /** Loads the file ownership ledger. */
  async loadOwnershipLedger(): Promise<void> {
    const { ledger } = this
    const { folder, previousFolders, published } = this.owner.record
    ledger.load()
    if (previousFolders.length > 0) this.disk.registry.reserveMoveTargets(ledger, folder)
    if (published && !ledger.hasFinalPaths) {
      // A crash interrupted `publish` before the file paths were stored. Record the files as published now,
      // so that other torrents do not change or delete them before this one starts.
      ledger.setTentativePaths(folder, await this.preferredPathsIn(folder), 'published')
      ledger.hasFinalPaths = true
    }
  }

  /**
   * The options for opening this torrent's storage: ownership ledger, resume data and file selection.
   */
  get storeOptions(): StoreOptions {
    const { record } = this.owner
    return {
      ledger: this.ledger,
      saved: this.saved,
      customPaths: record.customPaths,
      contentLayout: record.contentLayout,
      published: record.published,
      verifyLazily: this.verifyLazily,
      isFileWanted: (file) => record.files[file] !== 'skip',
    }
  }

  /** True if files wait for the user to choose a repair or a copy. */
  get hasConflict(): boolean {
    return this.ledger.files.some(({ differs }) => differs)
  }

  /** The paths of all files below the download directory. Empty until the torrent has started. */
  get relativePaths(): string[] {
    return this.ledger.files.map(({ path }) => path)
  }

  /** True if the torrent has an incomplete file at or below `path` that it would continue to write. */
  isDownloadingInto(path: string): boolean {
    const { ledger } = this
    if (this.owner.swarm.isDormant) return false
    const { contents, verifiedBitfield } = ledger
    const { completedAt, files: priorities } = this.owner.record
    const layout = new FileLayout(contents)
    return contents.files.some((_, file) => {
      if (!ledger.hasFinalPaths || !isWritableRole(ledger.files[file]!.role) || priorities[file] === 'skip')
        return false
      const isComplete =
        verifiedBitfield === null ? completedAt !== null : layout.hasAllPiecesOfFile(file, verifiedBitfield)
      return !isComplete && (ledger.pathOf(file) + sep).startsWith(path + sep)
    })
  }

  /** Returns the bitfield of verified pieces from the resume data, or null if there is no resume data. */
  async loadSavedBitfield(): Promise<Uint8Array | null> {
    return (await loadResumeData(this.contents, this.saved))?.have ?? null
  }

  /**
   * Returns the torrent's outline if the resume data has all pieces and no file must be hashed now.
   * Otherwise, or if the torrent has too many files to be dormant, returns null.
   */
  async checkCompleteAndUnchanged(): Promise<DormantOutline | null> {
    const { outline, ledger } = this
    const { files, hasFinalPaths, isUncheckedSinceLoad } = ledger
    if (!hasFinalPaths || outline.files.length > MAX_FILES_OF_DORMANT_TORRENT) return null
    if (files.some(({ dirty, transfer, differs }) => transfer || differs || (dirty && isUncheckedSinceLoad)))
      return null
    const stats = await this.disk.hashPool.statFiles(
      outline.files.map(({ padding }, file) => (padding ? null : ledger.pathOf(file))),
    )
    const fingerprint = crc32(stats.map(describeFile).join())
    if ('fingerprint' in outline && outline.fingerprint === fingerprint) return outline
    const { contents } = this
    const saved = await loadResumeData(contents, this.saved)
    if (saved === null || saved.unverifiedFiles.size > 0 || countSetBits(saved.have) < contents.piecesCount)
      return null
    const isTrusted = this.verifyLazily ? hasSameSizeAndMtime : isFileStatUnchanged
    if (
      !contents.files.every(({ padding }, file) => padding || isTrusted(saved.fileStats[file], stats[file]))
    )
      return null
    const outlines = contents.files.map(({ lengthBytes, padding }) => ({ lengthBytes, padding }))
    return {
      private: contents.private,
      lengthBytes: contents.lengthBytes,
      files: outlines,
      fingerprint,
      comment: contents.comment,
    }
  }

  /**
   * Returns a string that changes when one of the files or directories appears, disappears or is modified. If
   * `states` is given, that earlier file metadata is used instead of the current one.
   */
  async fingerprintOf(paths: readonly string[], states?: readonly (FileState | null)[]): Promise<string> {
    const describe = async (path: string, index: number): Promise<string | null> => {
      const file = states === undefined ? await statRegularFile(path) : states[index]!
      return describeFile(file) ?? (await directoryIdOf(path))
    }
    return (await Promise.all(paths.map(describe))).join()
  }

  /** Returns a file's path below the download directory. Before the first start, it is the expected one. */
  relativePathOf(file: number): string {
    const { hasFinalPaths, files } = this.ledger
    const { customPaths, contentLayout } = this.owner.record
    if (hasFinalPaths) return files[file]!.path
    return (
      customPaths[file] ??
      pathAsInTorrent(this.contents, file, contentLayout)
        .map((name) => sanitizeFileName(name, POSIX_RULES))
        .join(sep)
    )
  }

  /** The path of the torrent's only file, or else of the directory that has all of its files. */
  get contentPath(): string | null {
    const { hasFinalPaths, files, outline } = this.ledger
    const isVisible = ({ padding }: { padding: boolean }): boolean => !padding
    const [first, last] = [outline.files.findIndex(isVisible), outline.files.findLastIndex(isVisible)]
    if (first < 0) return null
    const root = hasFinalPaths ? files[first]!.root : this.owner.record.folder
    const path = this.relativePathOf(first)
    if (first === last) return join(root, path)
    const top = firstPathComponent(path)
    const prefix = top + sep
    // Expected paths are costly to compute, so the last one stands for the others.
    for (let file = hasFinalPaths ? first : last; file <= last; file++)
      if (!outline.files[file]!.padding && !this.relativePathOf(file).startsWith(prefix)) return root
    return join(root, top)
  }

  /** Returns the directory to check next. A new torrent uses files that are already at its destination. */
  async folderToCheck(): Promise<string> {
    const { folder, finalFolder } = this.owner.record
    return finalFolder && !this.ledger.hasFinalPaths && (await this.isNameTakenIn(finalFolder))
      ? finalFolder
      : folder
  }

  /** True if the directory `root` has an entry with the name of the torrent's file or top-level directory. */
  async isNameTakenIn(root: string): Promise<boolean> {
    return (await exists(root)) && (await hasTopLevelName(root, await this.preferredPathsIn(root), exists))
  }

  private preferredPathsIn(root: string): Promise<string[]> {
    return preferredFilePaths(this.contents, root, this.owner.record)
  }

  /** Yields the torrent's bytes from `from` to `to` without opening it, until a piece is not on disk. */
  async *readVerifiedBytes(from: number, to: number): AsyncIterable<Uint8Array> {
    yield* readVerifiedBytes(await this.loadTorrentData({}), from, to)
  }

  /** Moves the files to the directory `root`, and returns those that also remain at the old location. */
  async move(
    root: string,
    operation: FileOperationControls,
    onPlanned: () => Promise<void>,
    keepsPreexistingFiles: boolean,
  ): Promise<KeptFile[]> {
    const { record } = this.owner
    // An interrupted move may have begun in the incomplete directory.
    const pathOptions = record.finalFolder !== null || record.previousFolders.length > 0 ? record : null
    return await moveFiles(
      await this.loadTorrentData(operation),
      root,
      onPlanned,
      keepsPreexistingFiles,
      pathOptions,
    )
  }

  /** Renames files. For a torrent that has no files yet, it calls `onPlanned` with the paths to use later. */
  async rename(
    rename: FileRename,
    operation: FileOperationControls,
    onPlanned: (paths: Map<number, string>) => Promise<void>,
  ): Promise<KeptFile[]> {
    if (this.ledger.hasFinalPaths)
      return await renameTorrentFiles(await this.loadTorrentData(operation), rename)
    const { folder, overwrite } = this.owner.record
    // The permission to overwrite must not spread to other files.
    await onPlanned(await validatedNewPaths(folder, await this.preferredPathsIn(folder), rename, overwrite))
    return []
  }

  /**
   * Gives the imported files of a complete torrent their final names, and returns the skipped ones, which
   * keep their suffix. `onConflict` is called for a file that cannot be renamed.
   */
  async removeSuffixes(
    operation: FileOperationControls,
    onConflict: (message: string) => void,
  ): Promise<number[]> {
    const { filesWithSuffix, files: priorities } = this.owner.record
    const wanted = filesWithSuffix.filter((file) => priorities[file] !== 'skip')
    if (wanted.length > 0)
      await removeNameSuffixes(await this.loadTorrentData(operation), wanted, onConflict).catch((error) => {
        operation.signal?.throwIfAborted()
        onConflict(`some files keep their suffix: ${error.message}`)
      })
    return filesWithSuffix.filter((file) => priorities[file] === 'skip')
  }

  /**
   * Deletes the files that the agent created. Optionally, it also deletes preexisting files that
   * hold the torrent's data.
   */
  async deleteDataFiles(includePreexistingFiles: boolean): Promise<FileDeletionResult> {
    return await deleteFiles(await this.loadTorrentData({}), await this.folderToCheck(), {
      ...this.owner.record,
      includePreexistingFiles,
    })
  }

  /**
   * Returns the resume data to keep of an unfinished download that is removed without its data. If it is
   * added again, its unchanged files resume in place, although their half-written pieces look like edits.
   */
  async encodeLeftover(): Promise<Uint8Array | null> {
    const { contents, files } = this.ledger
    const saved = await loadResumeData(contents, this.saved)
    if (saved === null || countSetBits(saved.have) === contents.piecesCount) return null
    const fileStats = files.map(({ role, inherited }, file) =>
      role === 'created' && !inherited ? saved.fileStats[file]! : null,
    )
    return encodeResumeData(contents, { ...saved, fileStats })
  }

  /**
   * Gives up the torrent's ownership ledger, so that other torrents may use its paths. The downloaded files
   * stay. Only the parts file, which holds fragments of skipped files, is deleted.
   */
  async releaseOwnership(): Promise<void> {
    this.disk.registry.ledgers.delete(this.ledger)
    this.disk.registry.releaseMoveTargets(this.ledger)
    await deletePartsFile(this.ledger).catch(() => {})
    this.ledger.detach()
  }

  private loadTorrentData(operation: FileOperationControls): Promise<TorrentFilesContext> {
    const { contents } = this
    const { infoHashV2, pieceLayers = new Map() } = contents
    const roots = infoHashV2 === null ? {} : { v2PieceRoots: new PieceRoots(contents, pieceLayers, hash) }
    return loadTorrentFilesContext(contents, this.disk, { ...this.storeOptions, ...operation, ...roots })
  }
}
