// One torrent in the session. It owns the torrent's persisted state, its event loop while it runs, and its
// peer discovery. Private torrents are announced only to their own trackers (BEP 27). It has no timers; the
// session drives periodic work.

import type {
  Command,
  Details,
  DetailsPart,
  FileRow,
  KeptFile,
  TorrentRow,
  TorrentState,
} from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { type Metainfo, swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { TrackerStatus } from '../discovery/trackers/trackers.ts'
import type { MetadataDownload } from '../engine/metadata-loop.ts'
import type { TorrentRun, TorrentRunCallbacks } from '../engine/torrent-loop.ts'
import { DataUnavailableError } from '../storage/guard/errors.ts'
import type { FileDeletionResult } from '../storage/ownership/remove.ts'
import type { Candidate, PeerDiscoverySource } from '../torrent/state/events.ts'
import type { SessionContext } from './context.ts'
import {
  addDhtNodes,
  announceStatsOf,
  needsPeers,
  type PeerDiscovery,
  recentPeersOf,
  startPeerDiscovery,
  startPeriodicScrape,
} from './peer-sources.ts'
import { TorrentActivity } from './policy/activity.ts'
import { NOT_IN_QUEUE, type QueueStatus } from './policy/queue.ts'
import {
  buildTorrentFile,
  fetchExactSource,
  filePrioritiesFromMagnet,
  peersInMagnetLink,
  type TorrentSource,
} from './sources.ts'
import { CommandError } from './state/command-error.ts'
import type { MediaFile } from './state/controlled-agent.ts'
import { agentStoppingError, metadataUnknownError, notRunningError } from './state/errors.ts'
import { EventLog } from './state/event-log.ts'
import {
  applyPeerSettings,
  applySavedSettings,
  nonPadFileIndexes,
  numericFilePriorities,
  type PeerSettings,
  parsePeerAddress,
  type RateLimitsUpdate,
  withFilePriorityChanges,
  withPeerSettings,
} from './state/priorities.ts'
import { handshakeInfoHashes, mergeTorrentFileUrls, type TorrentRecord } from './state/state-store.ts'
import { streamableFileOf } from './state/stream-reader.ts'
import {
  fileRows,
  pathPrefixOf,
  peerRows,
  pieceMap,
  reuseUnchangedRows,
  torrentRow,
  trackerRows,
  transferTotalsOf,
} from './status.ts'
import { type FileOperationControls, fileMetadataFingerprint, TorrentFiles } from './torrent-files.ts'

type PriorityChanges = Pick<Extract<Command, { command: 'prioritize' }>, 'files' | 'peers' | 'sequential'>

/** Torrent metadata. A torrent from a magnet link initially has no piece layers. */
type KnownMetadata = Contents &
  Partial<Pick<Metainfo, 'pieceLayers' | 'nodes' | 'comment' | 'createdBy' | 'createdAtMs'>>

/** The saved seeding time of an idle torrent is at most this many seconds behind. */
const SAVE_SEEDING_TIME_AFTER_SECONDS = 3600

export class TorrentHandle {
  record: TorrentRecord
  /** The metadata, or null while only the info-hash is known. */
  contents: KnownMetadata | null
  /** Manages the torrent's files on disk. Null until the metadata is known. */
  fileManager: TorrentFiles | null
  /**
   * When `publish` began to hash the files, as Unix time in milliseconds. If no file has changed since, the
   * torrent's first start does not hash them again.
   */
  hashingStartedAtMs: number | null = null
  readonly eventLog: EventLog
  readonly activity: TorrentActivity
  private readonly context: SessionContext
  private queueStatus: QueueStatus = NOT_IN_QUEUE
  /** Why the move out of the incomplete directory failed, or null. The torrent seeds where it is. */
  private finalMoveError: string | null = null
  /** True while the move out of the incomplete directory or the completion hook is in progress. */
  private isFinishingDownload = false
  /** True if the completion hook has failed. It runs again after `resume` or a restart. */
  private hasHookFailed = false
  private lastSavedSeedingSeconds: number
  private runningTorrent: TorrentRun | null = null
  /** The metadata download, which runs while only the info-hash is known. */
  private metadataDownload: MetadataDownload | null = null
  private peerDiscovery: PeerDiscovery | null = null
  /** Set while the files are being checked or moved. Aborting it cancels the operation. */
  private fileOperationAborter: AbortController | null = null
  /** Progress of the running file check or move, from 0 to 1. */
  private checkProgress = 0
  /** The missing or changed files that stopped the torrent, with fingerprints to detect their restoration. */
  private unavailableFiles: {
    readonly paths: readonly string[]
    readonly fingerprintAtFailure: string
    lastFingerprint?: string
  } | null = null
  /** True if another program has changed a file of the running torrent. The next file scan restarts it. */
  private filesChangedExternally = false
  /** The error that stops the torrent, or null if there is none. */
  private errorMessage: string | null = null
  /** Upload limit of a reached seeding goal with the action `slow`, in bytes per second, or null. */
  private slowSeedingLimit: number | null = null
  private cachedStatusRow: TorrentRow | null = null
  /** Number of verified pieces when the cached status row was built. */
  private pieceCountOfCachedRow = -1
  /** Bitfield of the verified pieces while the torrent is stopped, or null if it is not known. */
  private bitfieldWhenStopped: Uint8Array | null = null
  private isStoppedPermanently = false
  /** True once the torrent is removed. Its state is no longer saved. */
  private isRemoved = false
  /** The pending `verify` request, or null. If it is set, the torrent's next start hashes all files. */
  private pendingRecheck: { readonly overwrite: boolean } | null
  /** True if the torrent must be reopened to check or move its files, whether it is running or paused. */
  private needsReopen: boolean
  /** Bytes downloaded plus uploaded since the torrent started, when its counters were last saved. */
  private lastSavedTransferBytes = 0
  /** Tail of the queue that serializes lifecycle operations. */
  private lastLifecycleTask: Promise<void> = Promise.resolve()

  constructor(record: TorrentRecord, contents: KnownMetadata | null, context: SessionContext) {
    this.record = record
    this.contents = contents
    this.context = context
    this.eventLog = new EventLog(context.now)
    this.activity = new TorrentActivity(record)
    this.lastSavedSeedingSeconds = record.seedingSeconds
    // Repeat an interrupted `verify`, but without `--overwrite`: the user may have edited the files since.
    this.pendingRecheck = record.verifying ? { overwrite: false } : null
    this.needsReopen = contents !== null && record.previousFolders.length > 0
    this.fileManager = contents === null ? null : new TorrentFiles(this, context)
  }

  /** The 20-byte info-hashes used in handshakes. A hybrid torrent has two, and a dataset a secret one. */
  get infoHashes(): Uint8Array[] {
    if (this.record.datasetRole === 'version')
      return [this.context.datasetAccess.swarmIdOf(this.record.infoHash)]
    return this.contents === null ? handshakeInfoHashes(this.record) : swarmHashes(this.contents)
  }

  /**
   * Updates the torrent's record and resolves once it is on disk. If saving fails, it rejects, but the update
   * still applies until the agent exits.
   */
  async updateRecord(changed: Partial<TorrentRecord>): Promise<void> {
    this.record = { ...this.record, ...changed }
    this.cachedStatusRow = null
    if (changed.trackers !== undefined) this.peerDiscovery?.updateTrackers(this.record)
    if (changed.webSeeds !== undefined) this.runningTorrent?.webSeeds?.add(changed.webSeeds)
    if (!this.isRemoved) await this.context.recordStore.save(this.record)
  }

  /**
   * Updates and saves the torrent's record, but logs a failure instead of rejecting. A full disk must not
   * crash the agent, and the next save writes the whole record.
   */
  private async updateRecordOrLogError(changed: Partial<TorrentRecord>): Promise<void> {
    await this.updateRecord(changed).catch(({ message }: Error) =>
      this.context.log.warn({ torrent: this.record.name }, message),
    )
  }

  /**
   * Starts or stops the torrent to match its persisted state. Never rejects; errors become the torrent's
   * state. After a stop, no more data is transferred, but trackers may still be contacted.
   */
  startOrStopAsConfigured(): Promise<void> {
    if (this.isStoppedPermanently) this.fileOperationAborter?.abort()
    this.lastLifecycleTask = this.lastLifecycleTask.then(async () => {
      if (this.needsReopen && this.runningTorrent !== null)
        await this.closeRunningTorrent(this.runningTorrent)
      if (this.contents === null && this.shouldRun) this.startMetadataDownload()
      else if (
        (this.shouldRun || ((this.needsReopen || this.needsFirstCheck) && !this.isStoppedPermanently)) &&
        this.runningTorrent === null
      )
        await this.checkFilesAndStart(this.contents!)
      if (!this.shouldRun) await this.stopTransfers()
      this.cachedStatusRow = null
    })
    return this.lastLifecycleTask
  }

  /**
   * True for a queued torrent whose files are unchecked. They may be complete, so that it needs no download
   * slot.
   */
  private get needsFirstCheck(): boolean {
    return (
      this.queueStatus.isQueued && !this.record.paused && this.fileManager?.ledger.hasFinalPaths === false
    )
  }

  /** Stores the queue's decision. Returns true if the caller must now call `startOrStopAsConfigured`. */
  setQueueStatus(status: QueueStatus): boolean {
    const { isQueued, isStalled, position } = this.queueStatus
    if (status.isQueued === isQueued && status.isStalled === isStalled && status.position === position)
      return false
    this.queueStatus = status
    this.cachedStatusRow = null
    // A failed torrent leaves the queue. Starting it for that reason would repeat its failing check forever.
    return status.isQueued !== isQueued && this.errorMessage === null
  }

  /** Updates the activity times, and continues the work that follows a download. */
  tick(nowMs: number, isDiscoverable: boolean): void {
    const run = this.runningTorrent
    const hasChanged = this.activity.update(nowMs, {
      isRunning: run !== null || this.metadataDownload !== null,
      isSeeding: run?.isComplete === true && this.context.network.isUp,
      isDiscoverable,
      ...transferTotalsOf(this.record, run),
    })
    if (hasChanged) this.cachedStatusRow = null
    if (this.hasTemporaryPaths ? run?.isComplete : this.awaitsHook) void this.finishDownload()
  }

  /** True if wanted files are in the incomplete directory, or have another client's suffix. */
  private get hasTemporaryPaths(): boolean {
    const { finalFolder, filesWithSuffix, files } = this.record
    return finalFolder !== null || filesWithSuffix.some((file) => files[file] !== 'skip')
  }

  /** True while the torrent still has to leave the incomplete directory or to run the completion hook. */
  get hasWorkAfterDownload(): boolean {
    return this.hasTemporaryPaths || this.awaitsHook
  }

  private get awaitsHook(): boolean {
    return this.record.completionHookDue && !this.hasHookFailed
  }

  /** True while a move out of the incomplete directory is to come, and has not failed. */
  get awaitsFinalMove(): boolean {
    return this.hasTemporaryPaths && this.finalMoveError === null
  }

  /** Moves a complete torrent out of the incomplete directory, and then runs the completion hook. */
  private async finishDownload(): Promise<void> {
    if (this.isFinishingDownload || this.finalMoveError !== null) return
    this.isFinishingDownload = true
    try {
      if (this.hasTemporaryPaths)
        await this.runWithTorrentClosed(async (files, operation) => {
          const onConflict = (message: string): void => this.eventLog.add('conflict', message)
          await this.updateRecord({ filesWithSuffix: await files.removeSuffixes(operation, onConflict) })
          // A `move` command may have come first.
          if (this.record.finalFolder !== null)
            await this.moveFiles(files, this.record.finalFolder, operation, true)
        })
      if (!this.awaitsHook) return
      this.hasHookFailed = !(await this.context.hooks.run('complete', this))
      if (!this.hasHookFailed) await this.updateRecordOrLogError({ completionHookDue: false })
    } catch (error) {
      if (!this.shouldRun || !this.hasTemporaryPaths) return
      this.finalMoveError = `cannot leave the incomplete directory: ${(error as Error).message}. To retry, resume or move the torrent`
      this.cachedStatusRow = null
      this.eventLog.add('failed', this.finalMoveError)
      this.context.log.warn({ torrent: this.record.name }, this.finalMoveError)
    } finally {
      this.isFinishingDownload = false
    }
  }

  /** Marks the torrent as resumed, and resolves once that is saved. The caller starts it. */
  markResumed(forced: boolean): Promise<void> {
    this.finalMoveError = null
    this.hasHookFailed = false
    if (this.record.paused) this.activity.resetIdleTime(this.context.now())
    return this.updateRecord({ paused: false, untilMetadata: false, stoppedByGoal: false, forced })
  }

  /**
   * Pauses the torrent, and resolves once it has stopped and the change is saved. It interrupts a running
   * file check or move.
   */
  async pause(stoppedByGoal = this.record.stoppedByGoal): Promise<void> {
    const saved = this.updateRecord({ paused: true, forced: false, stoppedByGoal })
    if (!this.needsReopen) this.fileOperationAborter?.abort()
    if (this.unavailableFiles !== null) this.errorMessage = null
    this.unavailableFiles = null
    await Promise.all([saved, this.startOrStopAsConfigured()])
  }

  /**
   * Starts a recheck of all files. Missing files are downloaded again. With `overwrite`, files that differ
   * are repaired in place. Resolves once the request is saved. Rejects if the metadata is unknown, or if
   * `overwrite` is set for a published torrent.
   */
  async requestRecheck(overwrite: boolean): Promise<void> {
    if (this.contents === null) throw metadataUnknownError()
    if (overwrite && this.record.published)
      throw new CommandError(
        'impossible',
        `cannot overwrite the files of ${this.record.name}: published files are read-only`,
      )
    this.pendingRecheck = { overwrite }
    this.restart()
    await this.updateRecord({ verifying: true })
  }

  /**
   * Checks up to `limit` files for changes by other programs, and restarts the torrent if there are any.
   * Returns the number of checked files, which is less than `limit` when the torrent's last file was reached.
   */
  async scanFilesForChanges(limit: number): Promise<number> {
    const { runningTorrent, unavailableFiles } = this
    if (runningTorrent !== null) {
      const checked = await runningTorrent.scanForChangedFiles(limit)
      if (this.filesChangedExternally && this.runningTorrent === runningTorrent) this.restart()
      return checked
    }
    if (unavailableFiles === null) return 0
    const fingerprint = await fileMetadataFingerprint(unavailableFiles.paths)
    // Restart the torrent only once its missing or changed files are the same in two consecutive scans, so
    // that a file is not hashed while the user is still restoring it.
    const isStable = fingerprint === unavailableFiles.lastFingerprint
    unavailableFiles.lastFingerprint = fingerprint
    if (
      isStable &&
      fingerprint !== unavailableFiles.fingerprintAtFailure &&
      this.unavailableFiles === unavailableFiles
    )
      this.restart()
    return 0
  }

  private restart(): void {
    this.needsReopen = true
    this.cachedStatusRow = null
    void this.startOrStopAsConfigured()
  }

  /**
   * Moves the files to `folder`, and returns those that also remain at the old location, for example for
   * another torrent. Rejects if the move is not allowed or fails.
   */
  async move(folder: string): Promise<KeptFile[]> {
    this.throwIfInPublishDir('move')
    this.throwIfInDataset('move')
    if (this.fileManager === null) {
      await this.updateRecord({ folder, finalFolder: null })
      return []
    }
    const { folder: current, previousFolders, finalFolder } = this.record
    if (
      folder === current &&
      previousFolders.length === 0 &&
      finalFolder === null &&
      this.fileOperationAborter === null
    )
      return []
    return await this.runWithTorrentClosed((files, operation) =>
      this.moveFiles(files, folder, operation, false),
    )
  }

  /** Like `move`, but a download in the incomplete directory stays there until it is complete. */
  async setDestination(folder: string): Promise<KeptFile[]> {
    if (!this.awaitsFinalMove || this.isFinishingDownload || this.record.previousFolders.length > 0)
      return await this.move(folder)
    await this.updateRecord({ finalFolder: folder })
    return []
  }

  /**
   * Renames one file. The result lists the file if it also remains under its old name, for example for
   * another torrent. Rejects if the rename is not allowed or fails.
   */
  async rename(file: number, name: string): Promise<KeptFile[]> {
    this.throwIfInPublishDir('rename a file of')
    this.throwIfInDataset('rename a file of')
    if (this.contents === null) throw metadataUnknownError()
    const at = nonPadFileIndexes(this.contents)[file]
    if (at === undefined) throw new CommandError('unknown', `file ${file} not found in the torrent`)
    const onPlanned = (path: string): Promise<void> =>
      this.updateRecord({ customPaths: { ...this.record.customPaths, [at]: path } })
    return await this.runWithTorrentClosed((files, operation) => files.rename(at, name, operation, onPlanned))
  }

  /** Throws a `forbidden` error for a torrent of a dataset, which controls its files and trackers. */
  throwIfInDataset(operation: string): void {
    const { datasetRole, name } = this.record
    if (datasetRole !== null)
      throw new CommandError('forbidden', `cannot ${operation} ${name}: it belongs to a Torrent resource`)
  }

  /** Throws a `forbidden` error for a torrent from --publish-dir, whose files the agent never changes. */
  throwIfInPublishDir(operation: string): void {
    const { origin, name } = this.record
    if (origin === null) return
    throw new CommandError(
      'forbidden',
      `cannot ${operation} ${name}: the agent never changes files in --publish-dir. Move or delete ${origin.path} yourself, and the torrent follows`,
    )
  }

  /**
   * Saves the new directory before moving the first file, so that a restart can finish an interrupted move.
   * `isAutomatic` is true for the move out of the incomplete directory, which leaves the user's files there.
   */
  private async moveFiles(
    files: TorrentFiles,
    folder: string,
    operation: FileOperationControls,
    isAutomatic: boolean,
  ): Promise<KeptFile[]> {
    const previousFolders = [...new Set([...this.record.previousFolders, this.record.folder])]
    const onPlanned = () =>
      this.updateRecord({ folder, previousFolders, finalFolder: isAutomatic ? folder : null })
    const kept = await files.move(folder, operation, onPlanned, isAutomatic)
    this.finalMoveError = null
    await this.updateRecord({ previousFolders: [], finalFolder: null })
    this.eventLog.add('moved', folder)
    return kept
  }

  /** Closes the torrent, runs `work` on its files, and starts the torrent again unless it is paused. */
  private async runWithTorrentClosed<T>(
    work: (files: TorrentFiles, operation: FileOperationControls) => Promise<T>,
  ): Promise<T> {
    const done = this.lastLifecycleTask.then(async () => {
      if (this.isStoppedPermanently) throw agentStoppingError()
      const operation = this.beginFileOperation()
      try {
        if (this.runningTorrent !== null) await this.closeRunningTorrent(this.runningTorrent)
        return await work(this.fileManager!, operation)
      } catch (error) {
        const { aborted } = operation.signal
        const reason = aborted
          ? 'the operation was interrupted; run it again to finish'
          : (error as Error).message
        throw error instanceof CommandError ? error : new CommandError('impossible', reason)
      } finally {
        this.fileOperationAborter = null
      }
    })
    this.lastLifecycleTask = done.then(() => {}).catch(() => {})
    try {
      return await done
    } finally {
      await this.startOrStopAsConfigured()
    }
  }

  /**
   * Puts the torrent in the `checking` state for a file check or move, and returns the abort signal and
   * progress callback for it. The caller ends that state by clearing the abort controller.
   */
  private beginFileOperation(): Required<FileOperationControls> {
    this.fileOperationAborter = new AbortController()
    this.checkProgress = 0
    this.errorMessage = null
    this.unavailableFiles = null
    this.cachedStatusRow = null
    return {
      signal: this.fileOperationAborter.signal,
      progress: (count, all) => {
        this.checkProgress = count / all
      },
    }
  }

  /** Restricts the peers of a torrent that belongs to a dataset. */
  private readonly admitsPeer = (address: string): boolean =>
    this.record.datasetRole === null ||
    this.context.datasetAccess.admitsPeer(this.record.datasetRole, address)

  private get shouldRun(): boolean {
    return !this.isStoppedPermanently && !this.record.paused && !this.queueStatus.isQueued
  }

  /** Starts to fetch the metadata from peers (BEP 9) and from the link's `xs` URL. */
  private startMetadataDownload(): void {
    if (this.metadataDownload !== null) return
    const { infoHash, infoHashV2, link } = this.record
    const isV2 = infoHashV2?.startsWith(infoHash) === true
    this.errorMessage = null
    this.metadataDownload = this.context.peerManager.startMetadataDownload({
      admitsPeer: this.admitsPeer,
      infoHashV1: isV2 ? null : Uint8Array.fromHex(infoHash),
      infoHashV2: infoHashV2 === null ? null : Uint8Array.fromHex(infoHashV2),
      events: {
        onMetadata: (contents) => void this.onMetadata(contents),
        onInvalidMetadata: (reason) => this.markFailed(new Error(reason)),
      },
    })
    this.startDiscovery(false)
    this.metadataDownload.addPeerCandidates('manual', peersInMagnetLink(link))
    void fetchExactSource(link, this.context, this.metadataDownload.signal, (reason) =>
      this.eventLog.add('source-error', reason),
    ).then((found) => found && this.onMetadata(found))
  }

  /** Handles metadata that peers have sent, or a .torrent file from the magnet link's `xs` URL. */
  private async onMetadata(source: Contents | TorrentSource): Promise<void> {
    try {
      if ('file' in source) await this.applyTorrentFile(source, false)
      else await this.setMetadata(source, buildTorrentFile(source, this.record.tiers), () => ({}))
    } catch (error) {
      if (this.contents === null) this.markFailed(error as Error)
      else this.context.log.warn({ torrent: this.record.name }, (error as Error).message)
    }
  }

  /**
   * Takes the metadata, trackers and web seeds of a magnet link from its .torrent file. Resolves with false
   * if the metadata is already known. Rejects if they cannot be saved.
   */
  applyTorrentFile(
    found: TorrentSource,
    replaceTrackers: boolean,
    changed: Partial<TorrentRecord> = {},
  ): Promise<boolean> {
    const { contents, bytes } = found.file!
    return this.setMetadata(contents, bytes, () => {
      // Stop peer discovery, so that it restarts with the trackers of the .torrent file. A private torrent
      // also drops the peers found so far (BEP 27).
      this.peerDiscovery?.stop()
      this.peerDiscovery = null
      if (contents.private && this.metadataDownload !== null) {
        this.context.peerManager.stopMetadataDownload(this.metadataDownload)
        this.metadataDownload = null
      }
      return { ...mergeTorrentFileUrls(this.record, found, replaceTrackers), ...changed }
    })
  }

  /**
   * Stores the torrent's metadata, or resolves with false if another source has supplied it first. After
   * storing, it calls `accepted` for further changes to the torrent's record.
   */
  private setMetadata(
    contents: KnownMetadata,
    torrent: Uint8Array,
    accepted: () => Partial<TorrentRecord>,
  ): Promise<boolean> {
    if (this.contents !== null) return Promise.resolve(false)
    const done = this.lastLifecycleTask.then(async () => {
      if (this.contents !== null || this.isStoppedPermanently) return false
      await this.context.recordStore.saveTorrentFile(this.record.infoHash, torrent)
      const { link, paused, untilMetadata } = this.record
      this.contents = contents
      this.fileManager = new TorrentFiles(this, this.context)
      this.errorMessage = null
      this.context.log.info({ torrent: contents.name }, 'metadata received')
      this.eventLog.add('metadata')
      const saved = this.updateRecord({
        name: contents.name,
        paused: paused || untilMetadata,
        files: filePrioritiesFromMagnet(link, contents),
        infoHashV2: contents.infoHashV2?.toHex() ?? null,
        ...accepted(),
      })
      // Start the torrent without awaiting it: the start is queued behind this task and would deadlock.
      void this.startOrStopAsConfigured()
      await saved
      return true
    })
    this.lastLifecycleTask = done.then(() => {}).catch(() => {})
    return done
  }

  /** Saves the piece layers of a v2 torrent. They complete the .torrent file for restarts and exports. */
  private async onPieceLayers(contents: KnownMetadata): Promise<void> {
    this.contents = contents
    // With the piece hashes known, a restart can check the files that already exist on disk.
    if (!this.fileManager!.ledger.hasFinalPaths) this.restart()
    const { infoHash, tiers } = this.record
    // If saving fails, the piece layers are requested from peers again after a restart.
    await this.context.recordStore
      .saveTorrentFile(infoHash, buildTorrentFile(contents, tiers))
      .catch(() => {})
  }

  private async stopTransfers(): Promise<void> {
    this.peerDiscovery?.stop()
    this.peerDiscovery = null
    if (this.metadataDownload !== null) this.context.peerManager.stopMetadataDownload(this.metadataDownload)
    this.metadataDownload = null
    if (this.runningTorrent !== null) await this.closeRunningTorrent(this.runningTorrent)
    if (this.isStoppedPermanently) return
    this.eventLog.add(this.record.paused ? 'paused' : 'queued')
    this.bitfieldWhenStopped ??= (await this.fileManager?.loadSavedBitfield()) ?? null
    this.peerDiscovery = startPeriodicScrape(this.context, {
      infoHashes: this.infoHashes,
      isPrivate: this.contents?.private ?? false,
      record: this.record,
      onTrackerStatusChange: () => {
        this.cachedStatusRow = null
      },
    })
  }

  private async checkFilesAndStart(contents: KnownMetadata): Promise<void> {
    const { metadataDownload, pendingRecheck } = this
    const files = this.fileManager!
    const operation = this.beginFileOperation()
    this.pendingRecheck = null
    this.needsReopen = false
    this.filesChangedExternally = false
    try {
      const { previousFolders, folder, finalFolder } = this.record
      if (previousFolders.length > 0) await this.moveFiles(files, folder, operation, finalFolder !== null)
      // Files that are already at the destination are checked and used there, not downloaded again.
      else if (
        finalFolder !== null &&
        !files.ledger.hasFinalPaths &&
        (await files.isNameTakenIn(finalFolder))
      )
        await this.updateRecord({ folder: finalFolder, finalFolder: null })
      if (this.shouldRun || pendingRecheck !== null || this.needsFirstCheck)
        await this.startRunningTorrent(contents, operation, pendingRecheck)
    } catch (error) {
      if (!files.ledger.hasFinalPaths) files.ledger.files = []
      if (operation.signal.aborted) this.pendingRecheck ??= pendingRecheck
      else this.markFailed(error as Error)
      if (error instanceof DataUnavailableError)
        this.unavailableFiles = {
          paths: error.missingOrChangedPaths,
          fingerprintAtFailure: await fileMetadataFingerprint(
            error.missingOrChangedPaths,
            error.fileStatsAtCheckStart,
          ),
        }
    }
    if (this.record.verifying && this.pendingRecheck === null)
      await this.updateRecordOrLogError({ verifying: false })
    if (metadataDownload !== null) this.context.peerManager.stopMetadataDownload(metadataDownload)
    this.metadataDownload = null
    this.fileOperationAborter = null
  }

  private createRunCallbacks(contents: KnownMetadata): TorrentRunCallbacks {
    return {
      onComplete: () => void this.onDownloadComplete(),
      onAllDownloaded: () => {
        if (this.record.completedEvent === 'waiting')
          void this.updateRecordOrLogError({ completedEvent: 'due' })
      },
      logEvent: this.eventLog.add,
      onFileChanged: () => {
        this.filesChangedExternally = true
      },
      onPieceLayers: (pieceLayers) => void this.onPieceLayers({ ...contents, pieceLayers }),
    }
  }

  private onFileNameConflict(from: string, to: string): void {
    const message = `${from} is taken by other data and was left as it is; the torrent uses ${to}`
    this.eventLog.add('conflict', message)
    this.cachedStatusRow = null
    this.context.log.warn({ torrent: this.record.name }, message)
  }

  private async startRunningTorrent(
    contents: KnownMetadata,
    operation: FileOperationControls,
    recheck: TorrentHandle['pendingRecheck'],
  ): Promise<void> {
    const { infoHashes, metadataDownload, hashingStartedAtMs, context } = this
    const priorities = this.record.files
    this.hashingStartedAtMs = null
    this.runningTorrent = await context.peerManager.openTorrent({
      ...this.fileManager!.storeOptions,
      ...operation,
      infoHashes,
      contents,
      admitsPeer: this.admitsPeer,
      magnet: metadataDownload,
      hashingStartedAtMs,
      folder: this.record.folder,
      rehashAllFiles: recheck !== null,
      overwrite: this.record.overwrite || recheck?.overwrite === true,
      filePriorities: numericFilePriorities(contents, this.record.files),
      pieceLayers: contents.pieceLayers,
      webSeeds: {
        urls: this.record.webSeeds,
        addressPolicy:
          this.record.datasetRole === null ? context.addressPolicy : context.datasetAccess.originPolicy,
        userAgent: context.userAgent,
      },
      events: this.createRunCallbacks(contents),
      onFileNameConflict: (from, to) => this.onFileNameConflict(from, to),
    })
    // A `prioritize` command may have arrived while the files were being checked.
    if (this.record.files !== priorities)
      await this.runningTorrent.setFilePriorities(numericFilePriorities(contents, this.record.files))
    // `--overwrite` applies only to the files that existed at the torrent's first start, so clear it now.
    if (this.record.overwrite && this.fileManager!.ledger.hasFinalPaths)
      await this.updateRecordOrLogError({ overwrite: false })
    if (this.shouldRun) this.eventLog.add('started')
    this.applyRateLimits()
    applySavedSettings(this.runningTorrent, this.record)
    const found =
      this.runningTorrent.isComplete &&
      this.runningTorrent.torrent.hasAllPieces &&
      this.record.completedAt === null
    if (this.shouldRun) this.startDiscovery(contents.private)
    if (this.shouldRun) addDhtNodes(this.context, contents)
    this.runningTorrent.addPeerCandidates('manual', peersInMagnetLink(this.record.link))
    this.runningTorrent.addPeerCandidates('resume', this.record.recentPeers)
    // Announce `completed` only for data that was downloaded, not for files that already existed.
    if (this.runningTorrent.torrent.hasAllPieces && this.record.completedEvent === 'waiting')
      await this.updateRecordOrLogError({
        completedEvent: 'done',
        ...(found && { completedAt: this.context.now() }),
      })
    else if (found) await this.onDownloadComplete()
  }

  private markFailed({ message }: Error): void {
    this.errorMessage = message
    this.eventLog.add('failed', message)
    this.context.log.warn({ torrent: this.record.name, reason: this.errorMessage }, 'torrent failed')
  }

  private async closeRunningTorrent(run: TorrentRun): Promise<void> {
    this.peerDiscovery?.stop()
    this.peerDiscovery = null
    this.runningTorrent = null
    // Copy the verified pieces and transfer totals before closing, so that the status never shows a decrease.
    this.bitfieldWhenStopped = run.torrent.have
    const [totals, nowMs] = [transferTotalsOf(this.record, run), this.context.now()]
    this.activity.update(nowMs, { ...totals, isRunning: false, isSeeding: false, isDiscoverable: false })
    const saved = this.updateRecordOrLogError({
      ...totals,
      ...this.activity.fieldsToSave(nowMs),
      recentPeers: recentPeersOf(run),
    })
    await this.context.peerManager.closeTorrent(run)
    await saved
  }

  /** Saves the byte totals, the seeding time and the connected peers, to limit the loss in a crash. */
  async saveTransferCounters(): Promise<void> {
    const { runningTorrent } = this
    if (runningTorrent === null) return
    const transferBytes = runningTorrent.torrent.downloadedBytes + runningTorrent.torrent.uploadedBytes
    const times = this.activity.fieldsToSave(this.context.now())
    if (
      transferBytes === this.lastSavedTransferBytes &&
      times.seedingSeconds < this.lastSavedSeedingSeconds + SAVE_SEEDING_TIME_AFTER_SECONDS
    )
      return
    this.lastSavedTransferBytes = transferBytes
    this.lastSavedSeedingSeconds = times.seedingSeconds
    // Keep the times in the record, or its next update would save the older ones again.
    this.record = { ...this.record, ...times }
    const counted = {
      ...transferTotalsOf(this.record, runningTorrent),
      recentPeers: recentPeersOf(runningTorrent),
    }
    await this.context.recordStore.save({ ...this.record, ...counted }).catch(() => {})
  }

  /** Stops the torrent for the rest of this process, at removal or agent shutdown. */
  async stopPermanently(): Promise<void> {
    this.isStoppedPermanently = true
    await this.startOrStopAsConfigured()
  }

  /**
   * Deletes the saved state of a stopped torrent. With `deleteData`, it first deletes the torrent's files and
   * returns which were deleted or kept.
   */
  async remove(deleteData: boolean, includeAdopted: boolean): Promise<FileDeletionResult | null> {
    // A full disk must not prevent the deletion that frees it, so a failed save is only logged.
    if (deleteData) await this.updateRecordOrLogError({ removing: true })
    this.isRemoved = true
    const failed = (error: Error): FileDeletionResult => ({ deleted: 0, kept: [], error })
    const deletion = deleteData ? await this.fileManager?.deleteDataFiles(includeAdopted).catch(failed) : null
    await this.fileManager?.releaseOwnership()
    await this.context.recordStore.deleteTorrentState(this.record.infoHash)
    return deletion ?? null
  }

  async setRateLimits({
    down = this.record.downLimit,
    up = this.record.upLimit,
  }: RateLimitsUpdate): Promise<void> {
    const saved = this.updateRecord({ downLimit: down, upLimit: up })
    this.applyRateLimits()
    await saved
  }

  /** Sets the upload limit of a reached seeding goal, in bytes per second. Null removes it. */
  setSlowSeedingLimit(up: number | null): void {
    if (up === this.slowSeedingLimit) return
    this.slowSeedingLimit = up
    this.cachedStatusRow = null
    this.applyRateLimits()
  }

  private applyRateLimits(): void {
    const { downLimit: down, upLimit } = this.record
    const up =
      this.slowSeedingLimit === null
        ? upLimit
        : Math.min(upLimit ?? this.slowSeedingLimit, this.slowSeedingLimit)
    this.runningTorrent?.setRateLimits({ down, up })
  }

  async setPeerRateLimits(peer: Candidate, { down, up }: RateLimitsUpdate): Promise<void> {
    await this.updatePeerSettings(peer, {
      ...(down !== undefined && { down }),
      ...(up !== undefined && { up }),
    })
  }

  /** Applies the given priorities and leaves the others unchanged. Rejects if a file does not exist. */
  async setPriorities({ files = [], peers = [], sequential }: PriorityChanges): Promise<void> {
    const { contents, runningTorrent } = this
    if (files.length > 0) {
      this.throwIfInDataset('select files of')
      if (contents === null) throw metadataUnknownError()
      const updated = withFilePriorityChanges(contents, this.record.files, files)
      await this.updateRecord({ files: updated })
      // If missing files stopped the torrent, retry it: the new priorities may skip those files.
      if (this.unavailableFiles !== null) this.restart()
      await runningTorrent
        ?.setFilePriorities(numericFilePriorities(contents, updated))
        .catch((error: Error) => {
          throw new CommandError('impossible', error.message)
        })
    }
    if (sequential !== undefined) {
      runningTorrent?.handleEvent({ kind: 'sequential', enabled: sequential })
      await this.updateRecord({ sequential })
    }
    for (const { peer, priority } of peers)
      await this.updatePeerSettings(parsePeerAddress(peer), { priority })
  }

  private async updatePeerSettings(peer: Candidate, updated: Partial<PeerSettings>): Promise<void> {
    const { peers: before } = this.record
    const peers = withPeerSettings(before, peer, updated)
    if (this.runningTorrent !== null)
      applyPeerSettings(this.runningTorrent, peer.address, peers[peer.address], before[peer.address])
    await this.updateRecord({ peers })
  }

  /** Connects to peers that the user specified. Throws if the torrent is paused. */
  connectToPeers(peers: readonly Candidate[]): void {
    if (!this.shouldRun) throw notRunningError()
    void this.lastLifecycleTask.then(() => this.addCandidatePeers('manual', peers))
  }

  /**
   * Returns a file for streaming, or null if there is no such file. Throws if its data cannot arrive, for
   * example because the torrent is paused.
   */
  streamableFile(file: number): MediaFile | null {
    const { runningTorrent, contents, record } = this
    const at = contents === null ? undefined : nonPadFileIndexes(contents)[file]
    if (contents === null || at === undefined) return null
    if (runningTorrent === null) throw notRunningError()
    return streamableFileOf(runningTorrent, contents, record, at)
  }

  /** Returns the .torrent file and its metadata. Rejects while only the info-hash is known. */
  async torrentFile(): Promise<{ readonly contents: Contents; readonly bytes: Uint8Array }> {
    const bytes = await this.context.recordStore.readTorrentFile(this.record.infoHash)
    if (bytes === null || this.contents === null) throw metadataUnknownError()
    return { contents: this.contents, bytes }
  }

  /**
   * Starts peer discovery with all permitted sources. Discovery that is already running continues, unless the
   * torrent's private flag or number of info-hashes has changed.
   */
  private startDiscovery(isPrivate: boolean): void {
    const { infoHashes, peerDiscovery: seeking } = this
    if (seeking?.isPrivate === isPrivate && seeking.infoHashes.length === infoHashes.length) return
    seeking?.stop()
    this.peerDiscovery = startPeerDiscovery(this.context, {
      infoHashes,
      isPrivate,
      record: this.record,
      completed: this.needsCompletedAnnounce,
      onCompletedAcknowledged: () => this.updateRecordOrLogError({ completedEvent: 'done' }),
      stats: () => announceStatsOf(this.runningTorrent, this.metadataDownload?.connections.size ?? 0),
      needsPeers: () => needsPeers(this.runningTorrent),
      onPeers: (source, peers) => this.addCandidatePeers(source, peers),
      onTrackerStatusChange: () => {
        this.cachedStatusRow = null
        this.eventLog.recordTrackerStatus(this.trackerStatuses())
      },
    })
  }

  trackerStatuses(withWholeUrls = false): readonly TrackerStatus[] {
    return this.peerDiscovery?.trackerStatuses(withWholeUrls) ?? []
  }

  /** Announces to the trackers and the DHT. Returns false if the torrent is not running or uses neither. */
  announceNow(): boolean {
    return this.peerDiscovery?.announceNow() ?? false
  }

  /**
   * Applies an edit that removes or replaces URLs. A running torrent restarts: the old trackers get
   * `stopped`, and the new ones are not sent transfer counts that were already reported.
   */
  async replaceUrls(changed: Partial<Pick<TorrentRecord, 'tiers' | 'trackers' | 'webSeeds'>>): Promise<void> {
    const hadDiscovery = this.peerDiscovery !== null
    this.peerDiscovery?.stop()
    this.peerDiscovery = null
    const saved = this.updateRecord(changed)
    if (this.runningTorrent !== null) this.restart()
    else if (this.metadataDownload !== null) this.startDiscovery(this.contents?.private ?? false)
    else if (hadDiscovery) void this.startOrStopAsConfigured()
    await saved
  }

  private addCandidatePeers(source: PeerDiscoverySource, peers: readonly Candidate[]): void {
    const target = this.runningTorrent ?? this.metadataDownload
    target?.addPeerCandidates(source, peers)
  }

  private get needsCompletedAnnounce(): boolean {
    return this.record.completedEvent === 'due' && this.runningTorrent?.torrent.hasAllPieces === true
  }

  private async onDownloadComplete(): Promise<void> {
    if (this.needsCompletedAnnounce) this.peerDiscovery?.completed()
    if (this.record.completedAt !== null) return
    this.context.log.info({ torrent: this.record.name }, 'complete')
    this.eventLog.add('complete')
    const { now, hooks } = this.context
    // A crash can lose the byte count.
    const wasDownloaded =
      this.record.completedEvent === 'due' ||
      transferTotalsOf(this.record, this.runningTorrent).downloadedBytes > 0
    await this.updateRecordOrLogError({
      completedAt: now(),
      completionHookDue: wasDownloaded && hooks.has('complete') && this.record.datasetRole === null,
    })
  }

  private get state(): TorrentState {
    if (this.fileOperationAborter !== null || this.needsReopen) return 'checking'
    if (this.errorMessage !== null) return 'failed'
    if (this.record.paused) return 'paused'
    if (this.queueStatus.isQueued) return 'queued'
    const { isStalled } = this.queueStatus
    if (this.contents === null) return isStalled ? 'stalled' : 'metadata'
    if (this.runningTorrent === null) return this.shouldRun ? 'checking' : 'paused'
    if (this.runningTorrent.finalCheckProgress !== null) return 'checking'
    if (!this.runningTorrent.torrent.hasAllWantedPieces) return isStalled ? 'stalled' : 'downloading'
    // Programs that wait for `seeding` expect the files at their final path.
    return this.awaitsFinalMove ? 'checking' : 'seeding'
  }

  /** True if the torrent is idle, so that the cached row is still accurate. */
  private isCachedRowCurrent({ state, problem, uploadedBytes }: TorrentRow): boolean {
    if (this.fileOperationAborter !== null || this.metadataDownload !== null) return false
    const torrent = this.runningTorrent?.torrent
    if (torrent === undefined) return true
    // The cached status row is stale if the upload total has changed, even if no peer is connected now.
    if (this.record.uploadedBytes + torrent.uploadedBytes !== uploadedBytes) return false
    return (
      torrent.peers.size === 0 &&
      torrent.hasAllWantedPieces === (state === 'seeding') &&
      (this.finalMoveError ?? torrent.diskError) === problem
    )
  }

  /** Returns the torrent's status row. Returns the same object as long as nothing changes. */
  toStatusRow(): TorrentRow {
    const { runningTorrent, cachedStatusRow } = this
    const pieces = runningTorrent?.torrent.verifiedPieceCount ?? -1
    if (
      cachedStatusRow !== null &&
      cachedStatusRow.peers === 0 &&
      this.isCachedRowCurrent(cachedStatusRow) &&
      pieces === this.pieceCountOfCachedRow
    )
      return cachedStatusRow
    this.pieceCountOfCachedRow = pieces
    const { record, contents, bitfieldWhenStopped, state, activity } = this
    const checkProgress = runningTorrent?.finalCheckProgress ?? this.checkProgress
    const trackerStatuses = this.trackerStatuses()
    const peers = runningTorrent?.torrent.peers.size ?? this.metadataDownload?.connections.size ?? 0
    const next = torrentRow({
      record,
      contents,
      runningTorrent,
      bitfieldWhenStopped,
      state,
      checkProgress,
      problem: this.errorMessage ?? this.finalMoveError ?? runningTorrent?.torrent.diskError ?? null,
      activity,
      goalReached: record.stoppedByGoal || this.slowSeedingLimit !== null,
      path: this.fileManager?.contentPath ?? null,
      queuePosition: this.queueStatus.position,
      trackerStatuses,
      peers,
      slowed: this.slowSeedingLimit !== null,
    })
    if (
      cachedStatusRow === null ||
      Object.entries(next).some(([key, value]) => cachedStatusRow[key as keyof TorrentRow] !== value)
    )
      this.cachedStatusRow = next
    return this.cachedStatusRow!
  }

  details(parts: readonly DetailsPart[]): Details {
    const { record, contents, runningTorrent } = this
    const isRequested = (part: DetailsPart): boolean => parts.includes(part)
    return {
      infoHash: record.infoHash,
      ...(isRequested('files') && { files: contents === null ? [] : this.fileRows(contents) }),
      ...(isRequested('peers') && { peers: runningTorrent === null ? [] : peerRows(runningTorrent, record) }),
      ...(isRequested('trackers') && {
        trackers: trackerRows(this.trackerStatuses(), this.context.now()),
        webSeeds: runningTorrent?.webSeeds?.statusRows ?? [],
        dht: this.peerDiscovery?.dhtStatus?.() ?? null,
      }),
      ...(isRequested('info') &&
        contents !== null && {
          info: {
            comment: contents.comment ?? '',
            createdBy: contents.createdBy ?? '',
            createdAt: contents.createdAtMs ?? null,
            pathPrefix: pathPrefixOf(contents),
            pieceLengthBytes: contents.pieceLengthBytes,
            piecesCount: contents.piecesCount,
          },
        }),
      ...(isRequested('log') && { log: this.eventLog.entries }),
      ...(isRequested('pieces') &&
        contents !== null &&
        pieceMap(contents, runningTorrent, this.bitfieldWhenStopped)),
    }
  }

  private lastFileRows: readonly FileRow[] = []

  /** Returns the file rows. Unchanged rows keep their object identity. */
  private fileRows(contents: Contents): readonly FileRow[] {
    const have = this.runningTorrent?.torrent.have ?? this.bitfieldWhenStopped
    const rows = fileRows(contents, have, this.record, (file) => this.fileManager?.relativePathOnDisk(file))
    this.lastFileRows = reuseUnchangedRows(this.lastFileRows, rows)
    return this.lastFileRows
  }
}
