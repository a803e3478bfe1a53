// Connects a torrent of the session to its files. It loads the ownership ledger, and moves, renames and
// deletes files while the torrent is closed. The ownership rules are in agent/storage/ownership/.

import { join, sep } from 'node:path'
import { crc32 } from 'node:zlib'
import type { KeptFile } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { readVerifiedBytes } from '../storage/closed-read.ts'
import type { SavedTorrent } from '../storage/database/database.ts'
import { isStateError } from '../storage/database/errors.ts'
import type { FileState } from '../storage/fs/file-state.ts'
import {
  directoryIdOf,
  exists,
  hasSameSizeAndMtime,
  isFileStatUnchanged,
  statRegularFile,
  statRegularFiles,
} from '../storage/fs/file-state.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import {
  foldCase,
  NUMBER_SUFFIXES,
  POSIX_RULES,
  pathAsInTorrent,
  sanitizeFileName,
} from '../storage/fs/names.ts'
import { isWritableRole, OwnershipLedger } from '../storage/guard/ledger.ts'
import { deletePartsFile } from '../storage/guard/paths.ts'
import { contentDigestOf, firstPathComponent } from '../storage/guard/registry.ts'
import { hash } from '../storage/io/hashing/hash.ts'
import { measureNeededBytes } from '../storage/io/needed-space.ts'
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
import { deleteNumberedFiles, replaceExistingFiles } from '../storage/ownership/replace.ts'
import {
  adoptIfComplete,
  type FirstCheck,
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
type OwningTorrent = { readonly record: TorrentRecord; readonly context: SessionContext }

/** Where a move or a rename takes files. */
export type MoveTarget = { readonly folder: string } | FileRename

/** `tempDir` must be on the disk of the files. */
export type NumberedFilesChoice =
  { readonly keep: 'existing' } | { readonly keep: 'downloaded'; readonly tempDir: string }

export type FileOperationControls = Pick<TorrentFilesOptions, 'signal' | 'progress'>

/** Waking reads the metadata of every file while a peer waits, so a torrent with more files stays open. */
const MAX_FILES_OF_DORMANT_TORRENT = 1000

function describeFile(file: FileState | null): string | null {
  return file && `${file.fileId} ${file.sizeBytes} ${file.ctimeNs}`
}

export class TorrentFiles {
  readonly ledger: OwnershipLedger
  private readonly owner: OwningTorrent
  private metadata: KnownMetadata | DormantOutline
  private cachedContents: WeakRef<KnownMetadata> | undefined

  constructor(owner: OwningTorrent, metadata: KnownMetadata | DormantOutline) {
    this.owner = owner
    this.metadata = metadata
    this.ledger = new OwnershipLedger(this)
    this.disk.registry.ledgers.add(this.ledger)
  }

  /** The metadata, or only its outline if the rest is on disk. */
  get outline(): KnownMetadata | DormantOutline {
    return this.metadata
  }

  /** The metadata if it is in memory. Only a torrent that has been dormant can lack it. */
  get loadedContents(): KnownMetadata | null {
    return 'infoBytes' in this.metadata ? this.metadata : null
  }

  get dormantOutline(): DormantOutline | undefined {
    return 'infoBytes' in this.metadata ? undefined : this.metadata
  }

  /** The metadata, for code that runs after `loadContents`. */
  get contents(): KnownMetadata {
    const contents = this.loadedContents
    if (contents === null) throw new Error(`the metadata of ${this.owner.record.infoHash} is not loaded`)
    return contents
  }

  /** Adds the piece layers to the metadata, or drops all but its outline from memory. */
  replaceMetadata(metadata: KnownMetadata | DormantOutline): void {
    this.metadata = metadata
  }

  /** Like `readContents`, but the metadata stays in memory until the torrent next becomes dormant. */
  async loadContents(): Promise<KnownMetadata> {
    return this.loadedContents ?? (this.metadata = await this.readContents())
  }

  /**
   * Returns the metadata without keeping it, so that a program that lists the files of every torrent does not
   * bring all piece hashes back into memory. Rejects with a `CommandError` if it cannot be read.
   */
  async readContents(): Promise<KnownMetadata> {
    const known = this.loadedContents ?? this.cachedContents?.deref()
    if (known) return known
    try {
      const bytes = await this.context.recordStore.loadTorrentFile(this.owner.record.infoHash)
      const contents = readStoredMetadata(bytes ?? new Uint8Array())
      this.cachedContents = new WeakRef(contents)
      return contents
    } catch (cause) {
      const { message } = cause as Error
      const reason = isStateError(cause)
        ? message
        : `cannot read the stored .torrent file: ${message}. Restart the agent to repair its state, or remove and add the torrent again`
      throw new CommandError('impossible', reason, { cause })
    }
  }

  private get context(): SessionContext {
    return this.owner.context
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
    await ledger.load()
    if (!ledger.hasFinalPaths) await this.loadContents()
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

  /** Runs `adoptIfComplete` for a new torrent that could become dormant. Returns undefined for others. */
  async adoptIfComplete(options: StoreOptions): Promise<FirstCheck | 'adopted' | undefined> {
    const { contents, ledger } = this
    if (
      ledger.hasFinalPaths ||
      contents.pieceHashes === null ||
      contents.files.length > MAX_FILES_OF_DORMANT_TORRENT
    )
      return
    return await adoptIfComplete(contents, this.owner.record.folder, this.disk, options)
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
    if (this.loadedContents === null) return false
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

  /**
   * Returns the bitfield of verified pieces from the resume data, or null if there is no resume data. If
   * pieces are missing, it keeps the metadata in memory, because the torrent's status then depends on it.
   */
  async loadSavedBitfield(): Promise<Uint8Array | null> {
    if (!this.ledger.hasFinalPaths) return null
    const contents = await this.readContents()
    const have = (await loadResumeData(contents, this.saved))?.have ?? null
    if (have !== null && countSetBits(have) < contents.piecesCount) await this.loadContents()
    return have
  }

  /** Returns the bytes that the download still needs by its resume data, or 0 if it has no piece yet. */
  async measureBegunDownload(): Promise<number> {
    const have = await this.loadSavedBitfield()
    if (have === null || countSetBits(have) === 0) return 0
    const [contents, priorities] = [await this.readContents(), this.owner.record.files]
    const skippedFiles = new Set(contents.files.keys().filter((file) => priorities[file] === 'skip'))
    return await measureNeededBytes({ layout: new FileLayout(contents), skippedFiles }, this.ledger, have)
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
    if ('fingerprint' in outline && outline.fingerprint === fingerprint && outline.contentDigest)
      return outline
    const contents = await this.readContents()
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
      contentDigest: contentDigestOf(contents),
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

  /** The torrent's own directory inside its download directory, or null if its files lie directly there. */
  get topDirectory(): string | null {
    const { contentPath, ledger } = this
    const first = ledger.outline.files.findIndex(({ padding }) => !padding)
    if (contentPath === null) return null
    const path = this.relativePathOf(first)
    const root = ledger.hasFinalPaths ? ledger.files[first]!.root : this.owner.record.folder
    return contentPath !== root && path.includes(sep) ? join(root, firstPathComponent(path)) : null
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

  /**
   * Returns keys for the files that the torrent uses or may come to use: at their present paths, at its
   * destination, and at `targets`. Each file has a key for its path, and one for its inode if it exists.
   * Paths that differ only in case or in a number such as ` (2)` have the same key.
   */
  async listFileKeys(targets: readonly MoveTarget[]): Promise<Set<string>> {
    const { ledger, outline } = this
    const { folder, previousFolders } = this.owner.record
    const roots = [
      folder,
      ...previousFolders,
      this.destination,
      ...targets.flatMap((to) => ('folder' in to ? to.folder : [])),
    ]
    const paths = ledger.hasFinalPaths ? this.relativePaths : await this.preferredPathsIn(folder)
    const renames: Map<number, string>[] = []
    for (const to of targets)
      if ('name' in to) renames.push(await validatedNewPaths(folder, paths, to).catch(() => new Map()))
    const keys = new Set<string>()
    // Each directory is looked up alone, because the pool has a queue for each disk.
    for (const root of new Set(roots.concat(ledger.files.map(({ root }) => root)))) {
      const locations: string[] = []
      for (const [file, { padding, lengthBytes }] of outline.files.entries()) {
        const names = [paths[file], ledger.files[file]?.path, ...renames.map((renamed) => renamed.get(file))]
        for (const name of new Set(names)) {
          if (padding || name === undefined) continue
          const path = join(root, name)
          locations.push(path)
          keys.add(`${lengthBytes} ${foldCase(path).replaceAll(NUMBER_SUFFIXES, '')}`)
        }
      }
      // A claim cannot fail, not even if the pool is closed.
      const states = await this.disk.hashPool.statFiles(locations).catch(() => statRegularFiles(locations))
      for (const state of states) if (state !== null) keys.add(`${state.device}:${state.inode}`)
    }
    return keys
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

  /** Ends the name conflicts of the selected files by keeping only one side of each. */
  async settleNumberedFiles(choice: NumberedFilesChoice): Promise<void> {
    await this.loadContents()
    const { ledger, disk } = this
    const isWanted = this.storeOptions.isFileWanted!
    if (choice.keep === 'existing') await deleteNumberedFiles(ledger, isWanted)
    else await replaceExistingFiles(ledger, isWanted, disk.registry, choice.tempDir)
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
    const { files } = this.ledger
    const contents = await this.readContents()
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

  private async loadTorrentData(operation: FileOperationControls): Promise<TorrentFilesContext> {
    const contents = await this.loadContents()
    const { infoHashV2, pieceLayers = new Map() } = contents
    const roots = infoHashV2 === null ? {} : { v2PieceRoots: new PieceRoots(contents, pieceLayers, hash) }
    return await loadTorrentFilesContext(contents, this.disk, {
      ...this.storeOptions,
      ...operation,
      ...roots,
    })
  }
}
