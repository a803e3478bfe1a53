// One torrent in the session: a state machine (phase.ts) with the torrent's persisted state and its peer
// discovery. Private torrents are announced only to their own trackers (BEP 27). It has no timers; the
// session drives periodic work.

import { TaskQueues } from '@skep/runtime/concurrency.ts'
import type {
  Command,
  Details,
  DetailsPart,
  KeptFile,
  Problem,
  TorrentRow,
  TorrentState,
} from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { TrackerStatus } from '../discovery/trackers/trackers.ts'
import { DormantTorrent } from '../engine/dormant-torrent.ts'
import type { MetadataDownload } from '../engine/metadata-loop.ts'
import type { TorrentRun, TorrentRunCallbacks } from '../engine/torrent-loop.ts'
import { requireFreeSpace } from '../storage/fs/free-space.ts'
import { mountPointOf } from '../storage/fs/mount-points.ts'
import { DataUnavailableError, problemOf } from '../storage/guard/errors.ts'
import type { ConflictChoice } from '../storage/ownership/inspect.ts'
import type { FileDeletionResult } from '../storage/ownership/remove.ts'
import { fullBitfield } from '../torrent/state/bitfield.ts'
import type { Candidate, PeerDiscoverySource } from '../torrent/state/events.ts'
import type { SessionContext } from './context.ts'
import {
  ActiveDiscovery,
  addDhtNodes,
  type PeerDiscovery,
  recentPeersOf,
  startPeriodicScrape,
  TARGET_PEER_COUNT,
} from './peer-sources.ts'
import { type Checking, type Failed, type Phase, STOPPED } from './phase.ts'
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
  parsePeerAddress,
  type RateLimitsUpdate,
  withFilePriorityChanges,
  withPeerSettings,
} from './state/priorities.ts'
import {
  type DormantOutline,
  handshakeInfoHashes,
  mergeTorrentFileUrls,
  type PeerSettings,
  type TorrentRecord,
} from './state/record.ts'
import { streamableFileOf } from './state/stream-reader.ts'
import {
  fileRows,
  pathPrefixOf,
  peerRows,
  pieceMap,
  torrentRow,
  trackerRows,
  transferTotalsOf,
} from './status.ts'
import {
  type FileOperationControls,
  type FileRename,
  fileMetadataFingerprint,
  type KnownMetadata,
  TorrentFiles,
} from './torrent-files.ts'

type PriorityChanges = Pick<Extract<Command, { command: 'prioritize' }>, 'files' | 'peers' | 'sequential'>

/** A complete torrent becomes dormant this long after it last had a peer or a stream. */
const DORMANT_AFTER_SECONDS = 30
/** A torrent that could not start on a full disk tries again when this much is free. */
const MIN_FREE_BYTES_TO_RETRY = 1024 * 1024

const lifecycleQueues = new TaskQueues<TorrentHandle>()

/** The session's indexes, which each torrent keeps up to date. */
export type TorrentIndexes = {
  /** The torrents that need attention every second: all except dormant, paused and queued seeds. */
  readonly awake: Set<TorrentHandle>
  /** Hybrid torrents by each of their info-hashes, truncated to 40 hex digits. */
  readonly hybrids: Map<string, TorrentHandle>
}

export class TorrentHandle {
  record: TorrentRecord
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
  private readonly indexes: TorrentIndexes
  private phase: Phase = STOPPED
  private queueStatus: QueueStatus = NOT_IN_QUEUE
  /** Why the move out of the incomplete directory failed, or null. The torrent seeds where it is. */
  private finalMoveError: Problem | null = null
  /** True while the move out of the incomplete directory or the completion hook is in progress. */
  private isFinishingDownload = false
  private relocationCount = 0
  /** True if the completion hook has failed. It runs again after `resume` or a restart. */
  private hasHookFailed = false
  private peerDiscovery: PeerDiscovery | null = null
  /** The peers that the user has added last. They are dialed again whenever the torrent is reopened. */
  private manualPeers?: readonly Candidate[]
  /** Upload limit of a reached seeding goal with the action `slow`, in bytes per second, or null. */
  private slowSeedingLimit: number | null = null
  private cachedStatusRow: TorrentRow | null = null
  /** Bitfield of the verified pieces while the torrent is stopped, or null if it is not known. */
  private bitfieldWhenStopped: Uint8Array | null = null
  private isStoppedPermanently = false
  /** True once the torrent is removed. Its state is no longer saved. */
  private isRemoved = false
  /** The pending `verify` request, or null. If it is set, the torrent's next start hashes all files. */
  private pendingRecheck: { readonly onConflict?: ConflictChoice | undefined } | null
  /** True if the torrent must be reopened to check or move its files, whether it is running or paused. */
  private needsReopen: boolean

  constructor(
    record: TorrentRecord,
    outline: KnownMetadata | DormantOutline | undefined,
    context: SessionContext,
    indexes: TorrentIndexes,
  ) {
    this.record = record
    this.context = context
    this.indexes = indexes
    this.eventLog = new EventLog(context.now)
    this.activity = new TorrentActivity(record)
    // Repeat an interrupted `verify`, but without `--overwrite`: the user may have edited the files since.
    this.pendingRecheck = record.verifying ? {} : null
    this.needsReopen = outline !== undefined && record.previousFolders.length > 0
    this.fileManager = outline ? new TorrentFiles(this, outline, context) : null
    this.updateIndexes()
  }

  /** The metadata, or null while only the info-hash is known. A dormant torrent reads it from disk. */
  get contents(): KnownMetadata | null {
    return this.fileManager?.contents ?? null
  }

  get isPrivate(): boolean {
    return this.fileManager?.outline.private ?? false
  }

  /** The metadata if it is in memory. */
  private get loadedContents(): KnownMetadata | null {
    const outline = this.fileManager?.outline
    return outline && 'infoBytes' in outline ? outline : null
  }

  private enter(phase: Phase): void {
    this.phase = phase
    this.cachedStatusRow = null
    this.updateIndexes()
  }

  private updateIndexes(): void {
    const { awake, hybrids } = this.indexes
    const { isQueued, needsSeedSlot } = this.queueStatus
    const isStoppedSeed =
      this.phase === STOPPED && (isQueued ? needsSeedSlot : this.record.completedAt !== null)
    if (this.phase.kind === 'dormant' || isStoppedSeed || this.isStoppedPermanently) awake.delete(this)
    else awake.add(this)
    const { infoHash, infoHashV2 } = this.record
    const v1 = infoHashV2 === null ? infoHash : (this.loadedContents?.infoHashV1?.toHex() ?? infoHash)
    for (const key of [v1, infoHashV2?.slice(0, infoHash.length) ?? infoHash])
      if (key === infoHash) continue
      else if (this.isStoppedPermanently) hybrids.delete(key)
      else hybrids.set(key, this)
  }

  /** The phase that handles peers. */
  private get peerPhase(): Phase {
    return this.phase.kind === 'checking' ? this.phase.previous : this.phase
  }

  get runningTorrent(): TorrentRun | null {
    return this.phase.kind === 'running' ? this.phase.run : null
  }

  get metadataDownload(): MetadataDownload | null {
    return this.peerPhase.kind === 'metadata' ? this.peerPhase.download : null
  }

  get wasLastDormant(): boolean {
    return this.peerPhase.kind === 'dormant'
  }

  /** Also true while the torrent wakes, unless its files must be hashed. */
  private get isDormant(): boolean {
    return this.wasLastDormant && !(this.phase.kind === 'checking' && this.phase.progress > 0)
  }

  private get failure(): Problem | null {
    return 'error' in this.phase ? this.phase.error : null
  }

  /** Why the torrent has failed or what it is waiting for, or null. */
  get problem(): Problem | null {
    return this.failure ?? this.finalMoveError ?? this.runningTorrent?.torrent.diskError ?? null
  }

  /** True if the torrent cannot start or continue because a disk is full. */
  get waitsForSpace(): boolean {
    return (
      this.fileManager !== null && (this.failure ?? this.runningTorrent?.torrent.diskError)?.code === 'ENOSPC'
    )
  }

  private get unavailableFiles() {
    return (this.phase.kind === 'failed' && this.phase.unavailableFiles) || null
  }

  /** Runs `task` after all earlier lifecycle operations. */
  private enqueue<T>(task: () => Promise<T>): Promise<T> {
    return lifecycleQueues.run(this, task)
  }

  /** Resolves when the lifecycle operations that have been requested so far have ended. */
  whenIdle(): Promise<void> {
    return this.enqueue(async () => {})
  }

  private abortCheck(): void {
    if (this.phase.kind === 'checking') this.phase.aborter.abort()
  }

  /** The 20-byte info-hashes used in handshakes. A hybrid torrent has two, and a dataset a secret one. */
  get infoHashes(): Uint8Array[] {
    if (this.record.datasetRole === 'version')
      return [this.context.datasetAccess.swarmIdOf(this.record.infoHash)]
    return this.loadedContents ? swarmHashes(this.loadedContents) : handshakeInfoHashes(this.record)
  }

  /**
   * Updates the torrent's record and resolves once it is on disk. If saving fails, it rejects, but the update
   * still applies until the agent exits.
   */
  async updateRecord(changed: Partial<TorrentRecord>): Promise<void> {
    const { trackers } = this.record
    this.record = { ...this.record, ...changed }
    this.cachedStatusRow = null
    if (changed.trackers !== undefined)
      this.peerDiscovery?.updateTrackers?.(changed.trackers.filter((url) => !trackers.includes(url)))
    if (changed.webSeeds !== undefined) this.runningTorrent?.webSeeds?.add(changed.webSeeds)
    if (!this.isRemoved) await this.context.recordStore.save(this.record)
  }

  /**
   * Updates and saves the torrent's record, but logs a failure instead of rejecting. A full disk must not
   * crash the agent, and the next save writes the whole record.
   */
  async updateRecordOrLogError(changed: Partial<TorrentRecord>): Promise<void> {
    await this.updateRecord(changed).catch(({ message }: Error) =>
      this.context.log.warn({ torrent: this.record.name }, message),
    )
  }

  /**
   * Starts or stops the torrent to match its persisted state. Never rejects; errors become the torrent's
   * state. After a stop, no more data is transferred, but trackers may still be contacted.
   */
  startOrStopAsConfigured(): Promise<void> {
    if (this.isStoppedPermanently) this.abortCheck()
    return this.enqueue(async () => {
      if (this.needsReopen) await this.close()
      if (this.fileManager === null && this.shouldRun) this.startMetadataDownload()
      else if (
        (this.shouldRun || ((this.needsReopen || this.needsFirstCheck) && !this.isStoppedPermanently)) &&
        this.runningTorrent === null &&
        !this.isDormant &&
        !(await this.sleepIfUnchanged())
      ) {
        const isNew = this.fileManager?.ledger.hasFinalPaths === false
        await this.checkFilesAndStart()
        // Otherwise the runs of a library that is being added would pile up until the next tick.
        if (isNew && this.runningTorrent !== null) await this.sleepIfUnchanged()
      }
      if (!this.shouldRun) await this.stopTransfers()
      this.cachedStatusRow = null
    })
  }

  /** Becomes dormant if the torrent is complete and idle, and its files match the resume data. */
  private async sleepIfUnchanged(): Promise<boolean> {
    const maySleep = (): boolean =>
      this.shouldRun &&
      !this.needsReopen &&
      this.pendingRecheck === null &&
      this.record.completedAt !== null &&
      this.record.completedEvent !== 'waiting' &&
      !this.hasTemporaryPaths &&
      this.record.previousFolders.length === 0 &&
      // Waking would hash a dataset again after each pod that has linked its files.
      this.record.datasetRole === null &&
      // The agent keeps dialing a pinned peer.
      !Object.values(this.record.peers).some(({ priority }) => priority === 'pin') &&
      (this.runningTorrent?.isIdleSeed ?? this.phase === STOPPED)
    const files = this.fileManager!
    const outline = maySleep() ? await files.checkCompleteAndUnchanged().catch(() => null) : null
    if (outline === null || !maySleep()) return false
    const { runningTorrent: run, context, record } = this
    const listener = new DormantTorrent(this, context.peerManager)
    context.peerManager.connectionManager.register(listener)
    // A hybrid torrent that was added by its v2 info-hash has its v1 info-hash only in the metadata.
    if (this.infoHashes[0]!.toHex() === record.infoHash) files.outline = outline
    this.bitfieldWhenStopped = null
    this.enter({ kind: 'dormant', listener, fingerprint: outline.fingerprint })
    if (run === null) this.startSeekingPeers()
    else {
      const hasNews = run.torrent.uploadedBytes + run.torrent.downloadedBytes + record.recentPeers.length > 0
      await Promise.all([hasNews && this.saveRun(run), context.peerManager.closeTorrent(run)])
    }
    // Only the scheduler knows whether peers can find the torrent, so this sample adds no idle time.
    this.tick(context.now(), false)
    return true
  }

  /** Opens a dormant torrent. Resolves with the running torrent, or with null if it does not run. */
  wake(): Promise<TorrentRun | null> {
    return this.enqueue(async () => {
      if (this.isDormant && this.shouldRun) await this.checkFilesAndStart()
      if (this.phase.kind === 'running') this.phase.secondsUntilDormant = DORMANT_AFTER_SECONDS
      return this.runningTorrent
    })
  }

  /**
   * True for a queued torrent whose files are unchecked. They may be complete, so that it needs no download
   * slot. Also true once after a crash during its writes, which a later edit by the user would resemble.
   */
  private get needsFirstCheck(): boolean {
    const ledger = this.fileManager?.ledger
    return (
      (this.queueStatus.isQueued && !this.record.paused && ledger?.hasFinalPaths === false) ||
      ledger?.wasInterrupted === true
    )
  }

  /** Stores the queue's decision. Returns true if the caller must now call `startOrStopAsConfigured`. */
  setQueueStatus(status: QueueStatus): boolean {
    const { isQueued, isStalled, position } = this.queueStatus
    if (status.isQueued === isQueued && status.isStalled === isStalled && status.position === position)
      return false
    this.queueStatus = status
    this.enter(this.phase)
    // A failed torrent leaves the queue. Starting it for that reason would repeat its failing check forever.
    return status.isQueued !== isQueued && this.failure === null
  }

  /**
   * Updates the activity times, and continues the work that follows a download. A torrent that is not dormant
   * needs a call every second. For others, `intervalMs` is the longest expected time between calls.
   */
  tick(nowMs: number, isDiscoverable: boolean, intervalMs = 0): void {
    const { runningTorrent: run, isDormant, phase } = this
    const hasChanged = this.activity.update(nowMs, {
      isRunning: (isDormant || run !== null || this.metadataDownload !== null) && !this.waitsForSpace,
      isSeeding: (isDormant || run?.isComplete === true) && this.context.network.isUp,
      isDiscoverable,
      intervalMs,
      ...transferTotalsOf(this.record, run),
    })
    if (phase.kind === 'running' && (!phase.run.isIdleSeed || phase.secondsUntilDormant-- === 0)) {
      phase.secondsUntilDormant = DORMANT_AFTER_SECONDS
      if (phase.run.isIdleSeed) void this.enqueue(async () => this.phase === phase && this.sleepIfUnchanged())
    }
    if (run?.hasChangedFiles && !this.needsReopen) this.restart()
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
    return this.record.completionHookDue && this.record.completedAt !== null && !this.hasHookFailed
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
      const { completedAt } = this.record
      this.hasHookFailed = !(await this.context.hooks.run('complete', this))
      // Files that were completed meanwhile need another run.
      if (!this.hasHookFailed && this.record.completedAt === completedAt)
        await this.updateRecordOrLogError({ completionHookDue: false })
    } catch (error) {
      if (!this.shouldRun || !this.hasTemporaryPaths) return
      const message = `cannot leave the incomplete directory: ${(error as Error).message}. To retry, resume or move the torrent`
      this.finalMoveError = { ...problemOf(error as Error), message }
      this.cachedStatusRow = null
      this.eventLog.add('failed', message)
      this.context.log.warn({ torrent: this.record.name }, message)
    } finally {
      this.isFinishingDownload = false
    }
  }

  /** Marks the torrent as resumed, and resolves once that is saved. The caller starts it. */
  markResumed(forced: boolean): Promise<void> {
    this.finalMoveError = null
    this.hasHookFailed = false
    if (this.record.paused) this.activity.resetIdleTime(this.context.now())
    const times = this.activity.fieldsToSave(this.context.now())
    return this.updateRecord({ ...times, paused: false, untilMetadata: false, stoppedByGoal: false, forced })
  }

  /**
   * Pauses the torrent, and resolves once it has stopped and the change is saved. It interrupts a running
   * file check or move.
   */
  async pause(stoppedByGoal = this.record.stoppedByGoal): Promise<void> {
    const saved = this.updateRecord({ paused: true, forced: false, stoppedByGoal })
    if (!this.needsReopen) this.abortCheck()
    if (this.unavailableFiles !== null) this.enter(STOPPED)
    await Promise.all([saved, this.startOrStopAsConfigured()])
  }

  /**
   * Starts a recheck of all files. Missing files are downloaded again. Resolves once the request is saved.
   * Rejects if the metadata is unknown, or if a published torrent is to be repaired.
   */
  async requestRecheck(onConflict?: ConflictChoice): Promise<void> {
    if (this.contents === null) throw metadataUnknownError()
    if (onConflict === 'repair' && this.record.published)
      throw new CommandError(
        'impossible',
        `cannot overwrite the files of ${this.record.name}: published files are read-only`,
      )
    this.pendingRecheck = { onConflict }
    this.restart()
    await this.updateRecord({ verifying: true })
  }

  /**
   * Checks up to `limit` files for changes by other programs, and restarts the torrent if there are any.
   * Returns the number of checked files, which is less than `limit` when the torrent's last file was reached.
   */
  async scanFilesForChanges(limit: number): Promise<number> {
    const { phase, unavailableFiles } = this
    if (phase.kind === 'running') return await phase.run.scanForChangedFiles(limit)
    if (this.waitsForSpace && this.shouldRun)
      await requireFreeSpace(mountPointOf(this.record.folder), MIN_FREE_BYTES_TO_RETRY).then(
        () => this.restart(),
        () => {},
      )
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

  /** Wakes a dormant torrent if one of its files has changed. Returns the number of checked files. */
  async checkDormantFiles(): Promise<number> {
    const { phase } = this
    if (phase.kind !== 'dormant') return 0
    if ((await this.fileManager!.fingerprint()) !== phase.fingerprint) void this.wake()
    return this.fileManager!.outline.files.length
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
      this.phase.kind !== 'checking'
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
  async rename({ file, ...target }: FileRename): Promise<KeptFile[]> {
    this.throwIfInPublishDir('rename a file of')
    this.throwIfInDataset('rename a file of')
    if (this.contents === null) throw metadataUnknownError()
    const at = nonPadFileIndexes(this.contents)[file]
    if (at === undefined) throw new CommandError('unknown', `file ${file} not found in the torrent`)
    const onPlanned = (path: string): Promise<void> =>
      this.updateRecord({ customPaths: { ...this.record.customPaths, [at]: path } })
    return await this.runWithTorrentClosed((files, operation) =>
      files.rename({ ...target, file: at }, operation, onPlanned),
    )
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
    const onPlanned = async (): Promise<void> => {
      const { folder: from, previousFolders: earlier, finalFolder } = this.record
      const previousFolders = [...new Set([...earlier, from])]
      try {
        await this.updateRecord({ folder, previousFolders, finalFolder: isAutomatic ? folder : null })
      } catch (error) {
        // An update applies even if it is not saved, but this move must not start.
        void this.updateRecordOrLogError({ folder: from, previousFolders: earlier, finalFolder })
        throw error
      }
    }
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
    this.relocationCount++
    return await this.enqueue(async () => {
      if (this.isStoppedPermanently) throw agentStoppingError()
      const closed = this.close()
      const operation = this.beginFileOperation()
      try {
        await closed
        return await work(this.fileManager!, operation)
      } catch (error) {
        const { aborted } = operation.signal
        const reason = aborted
          ? 'the operation was interrupted; run it again to finish'
          : (error as Error).message
        throw error instanceof CommandError ? error : new CommandError('impossible', reason, { cause: error })
      } finally {
        this.enter(STOPPED)
      }
    }).finally(() => {
      this.relocationCount--
      return this.startOrStopAsConfigured()
    })
  }

  /** True while a move or rename is unfinished. */
  get isRelocating(): boolean {
    return this.relocationCount > 0 || this.record.previousFolders.length > 0
  }

  /** Enters the `checking` phase, and returns its abort signal and progress callback. */
  private beginFileOperation(): Required<FileOperationControls> {
    const phase: Checking = {
      kind: 'checking',
      aborter: new AbortController(),
      progress: 0,
      previous: this.phase,
    }
    this.enter(phase)
    return {
      signal: phase.aborter.signal,
      progress: (count, all) => {
        phase.progress = count / all
      },
    }
  }

  /** Restricts the peers of a torrent that belongs to a dataset. */
  admitsPeer(address: string): boolean {
    const { datasetRole } = this.record
    return datasetRole === null || this.context.datasetAccess.admitsPeer(datasetRole, address)
  }

  private get shouldRun(): boolean {
    return !this.isStoppedPermanently && !this.record.paused && !this.queueStatus.isQueued
  }

  /** Starts to fetch the metadata from peers (BEP 9) and from the link's `xs` URL. */
  private startMetadataDownload(): void {
    if (this.metadataDownload !== null) return
    const { infoHash, infoHashV2, link } = this.record
    const isV2 = infoHashV2?.startsWith(infoHash) === true
    const download = this.context.peerManager.startMetadataDownload({
      admitsPeer: (address) => this.admitsPeer(address),
      infoHashV1: isV2 ? null : Uint8Array.fromHex(infoHash),
      infoHashV2: infoHashV2 === null ? null : Uint8Array.fromHex(infoHashV2),
      events: {
        onMetadata: (contents) => void this.onMetadata(contents),
        onInvalidMetadata: (reason) => this.markFailed({ code: 'other', message: reason }),
      },
    })
    this.enter({ kind: 'metadata', download, error: null })
    this.startDiscovery()
    download.addPeerCandidates('manual', peersInMagnetLink(link))
    void fetchExactSource(link, this.context, download.signal, (reason) =>
      this.eventLog.add('source-error', reason),
    ).then((found) => found && this.onMetadata(found))
  }

  /** Handles metadata that peers have sent, or a .torrent file from the magnet link's `xs` URL. */
  private async onMetadata(source: Contents | TorrentSource): Promise<void> {
    try {
      if ('file' in source) await this.applyTorrentFile(source, false)
      else await this.setMetadata(source, buildTorrentFile(source, this.record.tiers), () => ({}))
    } catch (error) {
      if (this.contents === null)
        this.markFailed({ ...problemOf(error as Error), message: (error as Error).message })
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
      this.stopDiscovery()
      if (contents.private) this.stopMetadataDownload()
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
    return this.enqueue(async () => {
      if (this.contents !== null || this.isStoppedPermanently) return false
      await this.context.recordStore.saveTorrentFile(this.record.infoHash, torrent)
      const { link, paused, untilMetadata } = this.record
      this.fileManager = new TorrentFiles(this, contents, this.context)
      this.context.log.info({ torrent: contents.name }, 'metadata received')
      this.eventLog.add('metadata')
      const saved = this.updateRecord({
        name: contents.name,
        paused: paused || untilMetadata,
        files: filePrioritiesFromMagnet(link, contents),
        infoHashV2: contents.infoHashV2?.toHex() ?? null,
        ...accepted(),
      })
      this.updateIndexes()
      // Start the torrent without awaiting it: the start is queued behind this task and would deadlock.
      void this.startOrStopAsConfigured()
      await saved
      return true
    })
  }

  /** Saves the piece layers of a v2 torrent. They complete the .torrent file for restarts and exports. */
  private async onPieceLayers(contents: KnownMetadata): Promise<void> {
    this.fileManager!.outline = contents
    // With the piece hashes known, a restart can check the files that already exist on disk.
    if (!this.fileManager!.ledger.hasFinalPaths) this.restart()
    const { infoHash, tiers } = this.record
    // If saving fails, the piece layers are requested from peers again after a restart.
    await this.context.recordStore
      .saveTorrentFile(infoHash, buildTorrentFile(contents, tiers))
      .catch(() => {})
  }

  private stopMetadataDownload(): void {
    if (this.phase.kind !== 'metadata') return
    this.context.peerManager.stopMetadataDownload(this.phase.download)
    this.enter(STOPPED)
  }

  private stopDiscovery(): void {
    this.peerDiscovery?.stop()
    this.peerDiscovery = null
  }

  private async stopTransfers(): Promise<void> {
    this.stopDiscovery()
    this.stopMetadataDownload()
    await this.close()
    if (this.isStoppedPermanently) return
    this.eventLog.add(this.record.paused ? 'paused' : 'queued')
    this.bitfieldWhenStopped ??= (await this.fileManager?.loadSavedBitfield().catch(() => null)) ?? null
    this.peerDiscovery = startPeriodicScrape(this.context, this)
  }

  private async checkFilesAndStart(): Promise<void> {
    const { phase: previous, pendingRecheck } = this
    const files = this.fileManager!
    const operation = this.beginFileOperation()
    this.pendingRecheck = null
    this.needsReopen = false
    try {
      const { previousFolders, folder, finalFolder } = this.record
      if (previousFolders.length > 0) await this.moveFiles(files, folder, operation, finalFolder !== null)
      // Files that are already at the destination are checked and used there, not downloaded again.
      else if ((await files.folderToCheck()) === finalFolder)
        await this.updateRecord({ folder: finalFolder, finalFolder: null })
      if (this.shouldRun || pendingRecheck !== null || this.needsFirstCheck)
        await this.startRunningTorrent(files.contents, operation, pendingRecheck)
    } catch (error) {
      if (!files.ledger.hasFinalPaths) files.ledger.files = []
      await this.close()
      const { aborted } = operation.signal
      // Nothing else records that published files have failed their hashes.
      if (aborted || this.record.published) this.pendingRecheck ??= pendingRecheck
      if (error instanceof DataUnavailableError && !aborted) {
        const { missingOrChangedPaths: paths, fileStatsAtCheckStart } = error
        const fingerprintAtFailure = await fileMetadataFingerprint(paths, fileStatsAtCheckStart)
        this.markFailed(problemOf(error), { unavailableFiles: { paths, fingerprintAtFailure } })
      } else if (!aborted) this.markFailed(problemOf(error as Error))
    }
    files.ledger.wasInterrupted = false
    if (previous.kind === 'metadata') this.context.peerManager.stopMetadataDownload(previous.download)
    if (this.phase.kind === 'checking') this.enter(STOPPED)
    if (this.record.verifying && this.pendingRecheck === null)
      await this.updateRecordOrLogError({ verifying: false })
  }

  private createRunCallbacks(contents: KnownMetadata): TorrentRunCallbacks {
    return {
      onComplete: () => void this.onDownloadComplete(),
      onAllDownloaded: () => {
        if (this.record.completedEvent === 'waiting')
          void this.updateRecordOrLogError({ completedEvent: 'due' })
      },
      logEvent: this.eventLog.add.bind(this.eventLog),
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
    let priorities = this.record.files
    this.hashingStartedAtMs = null
    const run = await context.peerManager.openTorrent({
      ...this.fileManager!.storeOptions,
      ...operation,
      infoHashes,
      contents,
      admitsPeer: (address) => this.admitsPeer(address),
      magnet: metadataDownload,
      hashingStartedAtMs,
      folder: this.record.folder,
      rehashAllFiles: recheck !== null,
      overwrite: this.record.overwrite,
      // No user decides for a dataset.
      onConflict: this.record.datasetRole === null ? recheck?.onConflict : 'keep-both',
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
    // A `prioritize` command may have arrived meanwhile. Without it, the torrent could appear complete.
    while (priorities !== this.record.files) {
      priorities = this.record.files
      await run.setFilePriorities(numericFilePriorities(contents, priorities)).catch(async (error) => {
        await context.peerManager.closeTorrent(run)
        throw error
      })
    }
    const isWaking = this.wasLastDormant && run.torrent.hasAllPieces
    // A dormant torrent that has lost pieces must tell its trackers.
    if (this.wasLastDormant && !isWaking) this.stopDiscovery()
    this.enter({ kind: 'running', run, savedTransferBytes: 0, secondsUntilDormant: 0 })
    this.applyRateLimits()
    applySavedSettings(run, this.record)
    await this.resetCompletionIfIncomplete()
    // `--overwrite` applies only to the files that existed at the torrent's first start, so clear it now.
    if (this.record.overwrite && this.fileManager!.ledger.hasFinalPaths)
      await this.updateRecordOrLogError({ overwrite: false })
    if (this.shouldRun && !(isWaking && this.peerDiscovery)) {
      this.startSeekingPeers()
      addDhtNodes(context, contents)
    }
    const found = run.isComplete && this.record.completedAt === null
    // Announce `completed` only for data that was downloaded, not for files that already existed.
    if (run.torrent.hasAllPieces && this.record.completedEvent === 'waiting')
      await this.updateRecordOrLogError({
        completedEvent: 'done',
        ...(found && { completedAt: this.context.now() }),
      })
    else if (found) await this.onDownloadComplete()
  }

  private startSeekingPeers(): void {
    this.eventLog.add('started')
    this.startDiscovery()
    this.addCandidatePeers('manual', peersInMagnetLink(this.record.link).concat(this.manualPeers ?? []))
    this.addCandidatePeers('resume', this.record.recentPeers)
  }

  private markFailed(error: Problem, details: Pick<Failed, 'unavailableFiles'> = {}): void {
    const { phase } = this
    this.enter({ ...(phase.kind === 'metadata' ? phase : { kind: 'failed', ...details }), error })
    this.eventLog.add('failed', error.message)
    this.context.log.warn({ torrent: this.record.name, reason: error.message }, 'torrent failed')
  }

  /** Stops a running or dormant torrent. The phase changes before the first `await`. */
  private async close(): Promise<void> {
    const { peerPhase: phase, runningTorrent: run, context } = this
    if (phase.kind === 'dormant') context.peerManager.connectionManager.unregister(phase.listener)
    else if (run === null) return
    this.stopDiscovery()
    this.enter(STOPPED)
    // Copy the verified pieces and transfer totals before closing, so that the status never shows a decrease.
    if (run !== null) this.bitfieldWhenStopped = run.torrent.have
    const totals = transferTotalsOf(this.record, run)
    this.activity.update(context.now(), {
      ...totals,
      isRunning: false,
      isSeeding: false,
      isDiscoverable: false,
      intervalMs: run === null ? Infinity : 0,
    })
    // At shutdown, the session has already saved all dormant torrents.
    if (run === null && this.isStoppedPermanently) return
    await Promise.all([this.saveRun(run), run && context.peerManager.closeTorrent(run)])
  }

  /** Returns the fields of the record that change while the torrent runs. */
  private countersOf(run: TorrentRun | null): Partial<TorrentRecord> {
    return {
      ...transferTotalsOf(this.record, run),
      ...this.activity.fieldsToSave(this.context.now()),
      recentPeers: run === null ? [] : recentPeersOf(run),
    }
  }

  /** Adds the counters of a run that has ended to the record. */
  private saveRun(run: TorrentRun | null): Promise<void> {
    return this.updateRecordOrLogError(this.countersOf(run))
  }

  /** Saves the byte totals if they have changed, to limit the loss in a crash. */
  async saveTransferCounters(): Promise<void> {
    const { phase } = this
    if (phase.kind !== 'running') return
    const transferBytes = phase.run.torrent.downloadedBytes + phase.run.torrent.uploadedBytes
    if (transferBytes === phase.savedTransferBytes) return
    phase.savedTransferBytes = transferBytes
    await this.saveProgress().catch(() => {})
  }

  /** Saves the seeding time, and the counters of a running torrent or the outline of a dormant one. */
  async saveProgress(): Promise<void> {
    const { runningTorrent: run, wasLastDormant, fileManager, context } = this
    if (run === null && !wasLastDormant) return
    const { outline } = fileManager!
    // Keep the times in the record, or its next update would save the older ones again.
    this.record = { ...this.record, ...this.activity.fieldsToSave(context.now()) }
    await context.recordStore.save(
      { ...this.record, ...(run && this.countersOf(run)) },
      'fingerprint' in outline ? outline : undefined,
    )
  }

  /** Stops the torrent for the rest of this process, at removal or agent shutdown. */
  async stopPermanently(): Promise<void> {
    this.isStoppedPermanently = true
    this.updateIndexes()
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
    const leftover = deleteData ? null : await this.fileManager?.encodeLeftover().catch(() => null)
    await this.fileManager?.releaseOwnership()
    await this.context.recordStore.delete(this.record.infoHash, leftover ?? null)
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
      // A small file can be complete at once, because its pieces came with its neighbors.
      const addsFile = this.fileManager!.ledger.files.some(
        ({ role }, file) => role === 'none' && this.record.files[file] === 'skip' && updated[file] !== 'skip',
      )
      await this.updateRecord({ files: updated, ...(addsFile && { completedAt: null }) })
      // If missing files stopped the torrent, retry it: the new priorities may skip those files.
      if (this.unavailableFiles !== null) this.restart()
      await runningTorrent
        ?.setFilePriorities(numericFilePriorities(contents, updated))
        .catch((error: Error) => {
          throw new CommandError('impossible', error.message, { cause: error })
        })
      await this.resetCompletionIfIncomplete()
      if (addsFile) runningTorrent?.reportIfComplete()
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
    void this.wake()
    await this.updateRecord({ peers })
  }

  /** Connects to peers that the user specified. Throws if the torrent is paused. */
  connectToPeers(peers: readonly Candidate[]): void {
    if (!this.shouldRun) throw notRunningError()
    this.manualPeers = peers.concat(this.manualPeers ?? []).slice(0, TARGET_PEER_COUNT)
    void this.enqueue(async () => this.addCandidatePeers('manual', peers))
  }

  /**
   * Returns a file for streaming, or null if there is no such file. Throws if its data cannot arrive, for
   * example because the torrent is paused.
   */
  streamableFile(file: number): MediaFile | null {
    const { runningTorrent, contents, record } = this
    const at = contents === null ? undefined : nonPadFileIndexes(contents)[file]
    if (contents === null || at === undefined) return null
    if (runningTorrent === null && !this.isDormant) throw notRunningError()
    if (record.files[at] === 'skip' && runningTorrent?.torrent.hasAllPieces === false)
      throw new CommandError('impossible', 'the file is skipped; change its priority first')
    return streamableFileOf(() => this.wake(), contents, record, at)
  }

  /** Returns the .torrent file and its metadata. Rejects while only the info-hash is known. */
  async torrentFile(): Promise<{ readonly contents: Contents; readonly bytes: Uint8Array }> {
    const bytes = this.context.recordStore.readTorrentFile(this.record.infoHash)
    if (bytes === null || this.contents === null) throw metadataUnknownError()
    return { contents: this.contents, bytes }
  }

  /**
   * Starts peer discovery with all permitted sources. Discovery that is already running continues, unless the
   * torrent's private flag or number of info-hashes has changed.
   */
  private startDiscovery(): void {
    const { peerDiscovery: current, infoHashes } = this
    if (current?.private === this.isPrivate && current.infoHashes?.length === infoHashes.length) return
    current?.stop()
    this.peerDiscovery = new ActiveDiscovery(this.context, this, infoHashes)
  }

  onTrackerStatusChange(): void {
    this.cachedStatusRow = null
    if (this.shouldRun) this.eventLog.recordTrackerStatus(this.trackerStatuses())
  }

  trackerStatuses(withWholeUrls = false): readonly TrackerStatus[] {
    return this.peerDiscovery?.trackerStatuses(withWholeUrls) ?? []
  }

  /** Announces to the trackers and the DHT. Returns false if the torrent is not running or uses neither. */
  announceNow(): boolean {
    return this.peerDiscovery?.announceNow?.() ?? false
  }

  /**
   * Applies an edit that removes or replaces URLs. A running torrent restarts: the old trackers get
   * `stopped`, and the new ones are not sent transfer counts that were already reported.
   */
  async replaceUrls(changed: Partial<Pick<TorrentRecord, 'tiers' | 'trackers' | 'webSeeds'>>): Promise<void> {
    const hadDiscovery = this.peerDiscovery !== null
    this.stopDiscovery()
    const saved = this.updateRecord(changed)
    if (this.runningTorrent !== null || this.isDormant) this.restart()
    else if (this.metadataDownload !== null) this.startDiscovery()
    else if (hadDiscovery) void this.startOrStopAsConfigured()
    await saved
  }

  addCandidatePeers(source: PeerDiscoverySource, peers: readonly Candidate[]): void {
    const target = this.runningTorrent ?? this.metadataDownload
    if (target !== null) target.addPeerCandidates(source, peers)
    else if (this.isDormant && peers.length > 0)
      void this.wake().then((run) => run?.addPeerCandidates(source, peers))
  }

  get needsCompletedAnnounce(): boolean {
    return (
      this.record.completedEvent === 'due' &&
      (this.runningTorrent?.torrent.hasAllPieces ?? this.wasLastDormant)
    )
  }

  /** A torrent that lacks wanted pieces again, such as those of a newly selected file, completes again. */
  private async resetCompletionIfIncomplete(): Promise<void> {
    if (this.runningTorrent?.torrent.hasAllWantedPieces === false && this.record.completedAt !== null)
      await this.updateRecordOrLogError({ completedAt: null })
  }

  private async onDownloadComplete(): Promise<void> {
    if (this.needsCompletedAnnounce) this.peerDiscovery?.announcer?.completed()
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
    hooks.onEvent?.('complete', this)
  }

  private get state(): TorrentState {
    if (this.needsReopen) return 'checking'
    if (this.phase.kind === 'checking' && !this.isDormant) return 'checking'
    if (this.failure !== null) return 'failed'
    if (this.record.paused) return 'paused'
    if (this.queueStatus.isQueued) return 'queued'
    const { isStalled } = this.queueStatus
    if (this.fileManager === null) return isStalled ? 'stalled' : 'metadata'
    if (this.isDormant) return 'seeding'
    if (this.runningTorrent === null) return this.shouldRun ? 'checking' : 'paused'
    if (this.runningTorrent.finalCheckProgress !== null) return 'checking'
    if (!this.runningTorrent.torrent.hasAllWantedPieces) return isStalled ? 'stalled' : 'downloading'
    // Programs that wait for `seeding` expect the files at their final path.
    return this.awaitsFinalMove ? 'checking' : 'seeding'
  }

  /** True if the torrent is idle, so that the cached row is still accurate. */
  private isCachedRowCurrent({ state, peers, problem, uploadedBytes }: TorrentRow): boolean {
    const { runningTorrent: run, phase } = this
    if (run === null) return phase.kind !== 'checking' && phase.kind !== 'metadata'
    return (
      state === 'seeding' &&
      run.isComplete &&
      peers + run.torrent.peers.size === 0 &&
      // A peer may have come and gone.
      this.record.uploadedBytes + run.torrent.uploadedBytes === uploadedBytes &&
      (this.problem?.message ?? null) === problem
    )
  }

  /** Like `toStatusRow`, but a dormant torrent does not keep a row that no client has asked for. */
  peekStatusRow(): TorrentRow {
    const isUnwanted = this.cachedStatusRow === null && this.isDormant
    const row = this.toStatusRow()
    if (isUnwanted) this.cachedStatusRow = null
    return row
  }

  /** Returns the torrent's status row. Returns the same object as long as nothing changes. */
  toStatusRow(): TorrentRow {
    const { runningTorrent, cachedStatusRow } = this
    if (cachedStatusRow !== null && this.isCachedRowCurrent(cachedStatusRow)) return cachedStatusRow
    const { record, bitfieldWhenStopped, state, activity } = this
    const next = torrentRow({
      record,
      outline: this.fileManager?.outline,
      contents: runningTorrent || bitfieldWhenStopped ? this.contents : null,
      runningTorrent,
      bitfieldWhenStopped,
      state,
      checkProgress:
        runningTorrent?.finalCheckProgress ?? (this.phase.kind === 'checking' ? this.phase.progress : 0),
      problem: this.problem?.message ?? null,
      problemCode: this.problem?.code ?? null,
      hasConflict: state === 'failed' && this.fileManager?.hasConflict === true,
      activity,
      goalReached: record.stoppedByGoal || this.slowSeedingLimit !== null,
      path: this.fileManager?.contentPath ?? null,
      queuePosition: this.queueStatus.position,
      trackerStatuses: this.trackerStatuses(),
      peers: runningTorrent?.torrent.peers.size ?? this.metadataDownload?.connections.size ?? 0,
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
    const have = this.wasLastDormant
      ? fullBitfield(contents!.piecesCount)
      : (runningTorrent?.torrent.have ?? this.bitfieldWhenStopped)
    const savedPath = (file: number): string => this.fileManager!.relativePathOf(file)
    const isRequested = (part: DetailsPart): boolean => parts.includes(part)
    return {
      infoHash: record.infoHash,
      ...(isRequested('files') && {
        files: contents === null ? [] : fileRows(contents, have, record, savedPath),
      }),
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
      ...(isRequested('pieces') && contents !== null && pieceMap(contents, runningTorrent, have)),
    }
  }
}
