// A model of agent/storage/ for torrents of one file. Like the real code, it looks for a file's other users,
// takes time, and then acts on what it has found. So it is only as safe as the order of the session's steps.

import type { KeptFile } from '@skep/wire/agent/control.ts'
import { readStoredMetadata } from '../../session/sources.ts'
import type { DormantOutline } from '../../session/state/record.ts'
import type { FileOperationControls, KnownMetadata, MoveTarget } from '../../session/torrent-files.ts'
import type { TorrentHandle } from '../../session/torrent-handle.ts'
import type { TorrentModel } from '../../session/torrent-model.ts'
import { errnoError } from '../../storage/fs/file-state.ts'
import { NUMBER_SUFFIXES } from '../../storage/fs/names.ts'
import { DataUnavailableError } from '../../storage/guard/errors.ts'
import type { FileRename } from '../../storage/ownership/move.ts'
import type { FileDeletionResult } from '../../storage/ownership/remove.ts'
import type { LimitedDisks } from './space.ts'
import { contentOf, dataOf, PIECE_BYTES } from './torrents.ts'
import { type LedgerEntry, PIECES, type SimulatedFile, type World } from './world.ts'

/** The parts of the simulated process (process.ts) that its files use. */
type Process = {
  readonly world: World
  readonly space: LimitedDisks | null
  readonly allFiles: Set<SimulatedFiles>
  readonly pathsBeingReleased: Set<string>
  accessState(): Promise<void>
  labelOf(torrent: TorrentHandle): string
  checkUnlink(files: SimulatedFiles, isDeletion: boolean): void
}

/** Stands in for `TorrentFiles`. */
export class SimulatedFiles {
  outline: KnownMetadata | DormantOutline
  readonly ledger = {
    files: [] as LedgerEntry[],
    hasFinalPaths: false,
    wasInterrupted: false,
    pathOf: (): string => this.contentPath,
    writePendingChanges: async () => {},
  }
  readonly storeOptions = { files: this }
  readonly hasConflict = false
  /** True from the start of a check until the store has closed. */
  isOpen = false
  /** True once a check has lacked its disk, so that the torrent's file is unknown. */
  wasCheckSpoiled = false
  /** True once a check has failed otherwise or was interrupted. Only a move may take the file then. */
  hasCheckFailed = false
  /** True if the torrent was paused while another waited for it. A move does not have it checked then. */
  wasPaused = false
  /** How many checks may still repair the file: one for each `verify --overwrite` since the last pause. */
  allowedRepairs = 0
  private readonly model: TorrentModel
  private readonly process: Process
  private isRelocating = false

  constructor(process: Process, model: TorrentModel, outline: KnownMetadata | DormantOutline) {
    this.process = process
    this.model = model
    this.outline = outline
    process.allFiles.add(this)
  }

  private get world() {
    return this.process.world
  }

  get owner(): TorrentHandle {
    return Reflect.get(this.model, 'observer')
  }

  get destination(): string {
    return this.owner.record.finalFolder ?? this.owner.record.folder
  }

  get loadedContents(): KnownMetadata | null {
    return 'infoBytes' in this.outline ? this.outline : null
  }

  get dormantOutline(): DormantOutline | undefined {
    return 'infoBytes' in this.outline ? undefined : this.outline
  }

  get contents(): KnownMetadata {
    this.world.check(this.loadedContents, `${this.label} uses metadata that is not loaded`)
    return this.loadedContents!
  }

  replaceMetadata(metadata: KnownMetadata | DormantOutline): void {
    this.outline = metadata
  }

  async loadContents(): Promise<void> {
    if (this.loadedContents) return
    await this.process.accessState()
    this.outline = readStoredMetadata(this.stored!.metainfo!)
  }

  async listFileKeys(targets: readonly MoveTarget[]): Promise<Set<string>> {
    const { folder, name, customPaths, previousFolders } = this.owner.record
    const roots = [folder, ...previousFolders, this.destination]
    const names = [this.entry?.path ?? customPaths[0] ?? name]
    for (const to of targets)
      if ('folder' in to) roots.push(to.folder)
      else names.push(to.name)
    await this.world.access(this.contentPath)
    return new Set(
      roots.flatMap((root) => names.map((name) => `${root}/${name}`.replaceAll(NUMBER_SUFFIXES, ''))),
    )
  }

  private get stored() {
    return this.world.database.get(this.owner.record.infoHash)
  }

  get entry(): LedgerEntry | undefined {
    return this.ledger.files[0]
  }

  get contentPath(): string {
    const { folder, name, customPaths } = this.owner.record
    return this.entry ? `${this.entry.root}/${this.entry.path}` : `${folder}/${customPaths[0] ?? name}`
  }

  /** The file at the torrent's path, if that has the torrent's content. */
  get file(): SimulatedFile | undefined {
    const file = this.world.files.get(this.contentPath)
    return file?.content === contentOf(this.owner.record.infoHash) ? file : undefined
  }

  private get label(): string {
    return this.process.labelOf(this.owner)
  }

  /** The model stores each change of a ledger at once, unless its torrent is not stored. */
  setEntry(change: Partial<LedgerEntry>): void {
    this.ledger.files = [{ ...this.entry!, ...change }]
    this.ledger.hasFinalPaths = true
    if (this.stored) this.stored.ledger = this.entry!
  }

  async loadOwnershipLedger(): Promise<void> {
    const entry = this.stored!.ledger
    if (entry) this.setEntry(entry)
    this.ledger.wasInterrupted = entry?.role === 'created' && entry.pieces < PIECES
  }

  async loadSavedBitfield(): Promise<Uint8Array | null> {
    await this.loadContents()
    await this.process.accessState()
    return this.entry ? bitfieldOf(this.entry.pieces) : null
  }

  async measureBegunDownload(): Promise<number> {
    return this.entry?.pieces ? (this.process.space?.missingBytesOf(this.owner) ?? 0) : 0
  }

  /** In the model, each first check starts a run. */
  async adoptIfComplete(): Promise<void> {}

  async folderToCheck(): Promise<string> {
    const { folder, finalFolder } = this.owner.record
    return finalFolder && !this.entry && (await this.isNameTakenIn(finalFolder)) ? finalFolder : folder
  }

  async isNameTakenIn(root: string): Promise<boolean> {
    await this.world.access(root)
    const { name, customPaths } = this.owner.record
    const isMissing = this.world.stateOf(root) === 'missing'
    this.wasCheckSpoiled ||= isMissing
    return !isMissing && this.world.files.has(`${root}/${customPaths[0] ?? name}`)
  }

  async fingerprintOf(paths: readonly string[], statsAtCheckStart?: unknown): Promise<string> {
    return `${statsAtCheckStart ?? paths.map((path) => this.versionOf(path))}`
  }

  private versionOf(path: string): number {
    return this.world.stateOf(path) === 'missing' ? -1 : (this.world.files.get(path)?.version ?? 0)
  }

  async checkCompleteAndUnchanged(): Promise<DormantOutline | null> {
    await this.world.access(this.contentPath)
    const fingerprint = this.versionOf(this.contentPath)
    if (this.entry?.pieces !== PIECES || fingerprint <= 0 || !this.file) return null
    return { private: false, lengthBytes: this.outline.lengthBytes, files: this.outline.files, fingerprint }
  }

  /** The check at the start of a run. Returns the number of pieces that the file has. */
  async check({ signal }: FileOperationControls, downloadsMissingFile: boolean): Promise<number> {
    const { world } = this
    world.check(!this.isOpen && !this.isRelocating, `${this.label} opens files that are open or moving`)
    world.check(
      this.owner.record.previousFolders.length === 0,
      `${this.label} opens files of an unfinished move`,
    )
    this.isOpen = true
    try {
      await this.process.accessState()
      do await world.access(this.contentPath)
      while (this.process.pathsBeingReleased.has(this.contentPath))
      signal!.throwIfAborted()
      const path = this.contentPath
      const isLost = (this.entry?.pieces ?? 0) > (this.file?.pieces ?? 0) && !downloadsMissingFile
      if (world.stateOf(path) === 'missing' || isLost)
        throw new DataUnavailableError('missing-files', `${path} is missing`, [path], [
          this.versionOf(path),
        ] as never)
      if (!this.file && world.stateOf(path) === 'full') throw errnoError('ENOSPC', 'the disk is full')
      if (!this.entry || !this.file) this.place()
      this.setEntry({ pieces: this.file?.pieces ?? 0 })
      return this.entry!.pieces
    } catch (error) {
      this.isOpen = false
      if (error instanceof DataUnavailableError) this.wasCheckSpoiled = true
      else this.hasCheckFailed = true
      throw error
    }
  }

  /** Adopts a complete file, and otherwise reserves a free name. */
  private place(): void {
    const { folder: root, name, customPaths } = this.owner.record
    const path = this.entry?.path ?? customPaths[0] ?? name
    this.ledger.files = [{ root, path, role: 'adopted', pieces: 0 }]
    if (this.file?.pieces === PIECES) return
    this.setEntry({ role: 'none' })
    for (let n = 2; this.world.files.has(this.contentPath) || this.otherUsers().length > 0; n++)
      this.setEntry({ path: `${path} (${n})` })
  }

  private otherUsers(path = this.contentPath): SimulatedFiles[] {
    return [...this.process.allFiles].filter(
      (other) => other !== this && other.entry && other.contentPath === path,
    )
  }

  writePiece(): void {
    const content = contentOf(this.owner.record.infoHash)
    const file = this.world.files.getOrInsert(this.contentPath, {
      content,
      pieces: 0,
      isUsers: false,
      version: 0,
    })
    this.world.check(!file.isUsers && file.content === content, `${this.label} writes to a foreign file`)
    if (file.version++ === 0) this.world.log(`${this.label} creates ${this.contentPath}`)
    this.setEntry({ role: 'created', pieces: ++file.pieces })
  }

  async *readVerifiedBytes(from: number, to: number): AsyncIterable<Uint8Array> {
    await this.world.access(this.contentPath)
    const pieces = this.world.stateOf(this.contentPath) === 'missing' ? 0 : (this.file?.pieces ?? 0)
    const end = Math.min(to, Math.min(pieces, this.entry?.pieces ?? 0) * PIECE_BYTES)
    if (from < end) yield dataOf(this.owner.record.infoHash).subarray(from, end)
  }

  async move(
    root: string,
    controls: FileOperationControls,
    onPlanned: () => Promise<void>,
    isAutomatic: boolean,
  ): Promise<KeptFile[]> {
    if (this.entry) await this.relocate({ root, path: this.entry.path }, controls, onPlanned, isAutomatic)
    else await onPlanned()
    return []
  }

  async rename(
    { name }: FileRename,
    controls: FileOperationControls,
    onPlanned: (paths: Map<number, string>) => Promise<void>,
  ): Promise<KeptFile[]> {
    if (this.entry)
      await this.relocate({ root: this.entry.root, path: name }, controls, async () => {}, false)
    else await onPlanned(new Map([[0, name]]))
    return []
  }

  private relocate(
    target: Pick<LedgerEntry, 'root' | 'path'>,
    { signal }: FileOperationControls,
    onPlanned: () => Promise<void>,
    keepsAdopted: boolean,
  ): Promise<void> {
    const { world } = this
    const [from, to] = [this.contentPath, `${target.root}/${target.path}`]
    const throwIfBlocked = (): void => {
      signal!.throwIfAborted()
      if ([from, to].some((path) => world.stateOf(path) === 'missing')) throw errnoError('ENOENT', 'no disk')
      if (from === to) return
      if (world.stateOf(to) === 'full') throw errnoError('ENOSPC', 'the disk is full')
      if (world.files.has(to) || this.otherUsers(to).length > 0) throw errnoError('EEXIST', `${to} is taken`)
    }
    return this.release(async (users) => {
      throwIfBlocked()
      const { space } = this.process
      const mayCopy = from.split('/')[1] !== to.split('/')[1] || users.length > 0 || keepsAdopted
      using claim =
        space && this.file && from !== to && mayCopy ? await space.claimForCopy(this.file, to) : null
      await onPlanned()
      await world.access(to)
      throwIfBlocked()
      const { file } = this
      if (file && from !== to) {
        const isKept = users.length > 0 || (keepsAdopted && this.entry!.role === 'adopted')
        const isCreated = [this, ...users].some(({ entry }) => entry?.role === 'created')
        world.log(`${this.label} ${isKept ? 'copies' : 'moves'} ${from} to ${to}`)
        const copy = { ...file, version: file.version + 1, mayRemain: file.mayRemain || !isCreated }
        if (claim) claim.write(() => world.files.set(to, copy))
        else world.files.set(to, copy)
        if (isKept) this.passOwnership(users)
        else this.unlink(false)
        if (isCreated) this.setEntry({ role: 'created' })
      }
      this.setEntry(target)
    })
  }

  async deleteDataFiles(): Promise<FileDeletionResult> {
    await this.release(async (users) => {
      await this.world.access(this.contentPath)
      if (!this.file || this.entry?.role !== 'created') return
      if (this.world.stateOf(this.contentPath) === 'missing') this.file.mayRemain = true
      else if (users.length > 0) this.passOwnership(users)
      else this.unlink(true)
    })
    return { deleted: 0, kept: [], error: null }
  }

  /** Runs `work` with the other torrents that use the file. No check ends at that path meanwhile. */
  private async release(work: (users: SimulatedFiles[]) => Promise<void>): Promise<void> {
    const { pathsBeingReleased } = this.process
    const path = this.contentPath
    this.world.check(
      !this.isOpen && !this.isRelocating,
      `${this.label} moves or deletes files that are in use`,
    )
    this.isRelocating = true
    await this.world.access(path)
    pathsBeingReleased.add(path)
    await work(this.otherUsers()).finally(() => {
      pathsBeingReleased.delete(path)
      this.isRelocating = false
    })
  }

  private passOwnership(users: readonly SimulatedFiles[]): void {
    this.world.count('files kept for another torrent')
    if (this.entry!.role === 'created') for (const user of users) user.setEntry({ role: 'created' })
  }

  private unlink(isDeletion: boolean): void {
    this.world.log(`${this.label} unlinks ${this.contentPath}`)
    this.process.checkUnlink(this, isDeletion)
    this.world.files.delete(this.contentPath)
  }

  async removeSuffixes(): Promise<number[]> {
    return []
  }

  async encodeLeftover(): Promise<null> {
    if (this.file) this.file.mayRemain = true
    return null
  }

  async releaseOwnership(): Promise<void> {
    this.world.check(!this.isOpen, `${this.label} is removed while its files are open`)
    // A removal without data gives up a file that it has inherited meanwhile, too.
    const { record, shared } = this.owner
    if (this.file && (!record.removing || shared.claims.deletionObstacles.has(this.owner)))
      this.file.mayRemain = true
    this.process.allFiles.delete(this)
  }
}

export function bitfieldOf(pieces: number): Uint8Array {
  return Uint8Array.of(0xff00 >> pieces)
}
