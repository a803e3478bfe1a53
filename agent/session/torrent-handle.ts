// One torrent in the session: its record, and the commands for it. A command changes the record, or leaves a
// request with the executor. The planner (plan.ts) decides what follows. A torrent has no timers; the session
// drives periodic work.

import type { Fields, KeptFile, Problem, TorrentRow, TorrentState } from '@skep/wire/agent/control.ts'
import type { GoalOverrides, SeedingGoal } from '@skep/wire/agent/control-fields.ts'
import { effectiveGoal, isGoalReached } from '@skep/wire/agent/seeding.ts'
import type { Settings } from '@skep/wire/agent/settings.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import type { ConflictChoice } from '../storage/ownership/inspect.ts'
import type { FileRename } from '../storage/ownership/move.ts'
import type { FileDeletionResult } from '../storage/ownership/remove.ts'
import type { Candidate } from '../torrent/state/events.ts'
import type { FileClaims } from './claims.ts'
import type { SessionContext } from './context.ts'
import { TorrentExecutor } from './executor.ts'
import { hasTemporaryPaths } from './plan.ts'
import { TorrentActivity } from './policy/activity.ts'
import { NOT_IN_QUEUE, type QueueStatus } from './policy/queue.ts'
import { moveTorrent } from './relocation.ts'
import { CommandError, UnknownTorrentError } from './state/command-error.ts'
import { agentStoppingError, errorOfProblem, metadataUnknownError } from './state/errors.ts'
import { EventLog } from './state/event-log.ts'
import {
  nonPadFileIndexes,
  parsePeerAddress,
  withFilePriorityChanges,
  withPeerSettings,
} from './state/priorities.ts'
import type { DormantOutline, PeerSettings, TorrentRecord } from './state/record.ts'
import { currentRowOf, progressOf, transferTotalsOf } from './status.ts'
import type { FileOperationControls, KnownMetadata, TorrentFiles } from './torrent-files.ts'
import { TorrentSwarm } from './torrent-swarm.ts'

const ACTIONS_FROM_MILDEST = ['slow', 'stop', 'remove', 'remove-data']

type PriorityChanges = Omit<Fields<'prioritize'>, 'torrent'>

/** What the torrents of a session share. Each keeps its entries in the indexes up to date. */
export type SharedTorrentState = {
  /** The torrents that need attention every second: all except dormant, paused and queued seeds. */
  readonly awake: Set<TorrentHandle>
  /** Hybrid torrents by each of their info-hashes, truncated to 40 hex digits. */
  readonly hybrids: Map<string, TorrentHandle>
  readonly claims: FileClaims
  readonly settingsStore: { readonly settings: Settings }
  readonly Files: typeof TorrentFiles
  /** True once the agent shuts down. */
  isStopped: boolean
  /** Called when a magnet link's metadata has become known, before the torrent starts. */
  onMetadata(torrent: TorrentHandle): void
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
  queueStatus: QueueStatus = NOT_IN_QUEUE
  /** Upload limit of a reached seeding goal with the action `slow`, in bytes per second, or null. */
  slowSeedingLimit: number | null = null
  /** Called whenever the planner has looked at the torrent, which follows each change of its state. */
  onReconciled: (() => void) | undefined
  readonly context: SessionContext
  readonly shared: SharedTorrentState
  readonly eventLog: EventLog
  readonly activity: TorrentActivity
  readonly swarm: TorrentSwarm = new TorrentSwarm(this)
  readonly executor: TorrentExecutor = new TorrentExecutor(this)
  private cachedRow: TorrentRow | null = null
  /** True once the torrent is removed. Its state is no longer saved. */
  private isRemoved = false

  constructor(
    record: TorrentRecord,
    outline: KnownMetadata | DormantOutline | undefined,
    context: SessionContext,
    shared: SharedTorrentState,
  ) {
    this.record = record
    this.context = context
    this.shared = shared
    this.eventLog = new EventLog(context.now)
    this.activity = new TorrentActivity(record)
    this.fileManager = outline ? new shared.Files(this, outline, context) : null
    this.onChange()
  }

  /** The metadata, or null while only the info-hash is known. A dormant torrent reads it from disk. */
  get contents(): KnownMetadata | null {
    return this.fileManager?.contents ?? null
  }

  /** The metadata if it is in memory. */
  get loadedContents(): KnownMetadata | null {
    const outline = this.fileManager?.outline
    return outline && 'infoBytes' in outline ? outline : null
  }

  /** Why the torrent has failed or what it is waiting for, or null. */
  get problem(): Problem | null {
    const { failure, finalMoveError } = this.executor
    return failure?.problem ?? finalMoveError ?? this.swarm.run?.torrent.diskError ?? null
  }

  /** True if the torrent cannot start or continue because a disk is full. */
  get waitsForSpace(): boolean {
    const problem = this.executor.failure?.problem ?? this.swarm.run?.torrent.diskError
    return this.fileManager !== null && !this.record.paused && problem?.code === 'ENOSPC'
  }

  /** True while a move out of the incomplete directory is to come, and has not failed. */
  get awaitsFinalMove(): boolean {
    return hasTemporaryPaths(this.record) && this.executor.finalMoveError === null
  }

  /** True if the torrent has all wanted data, whether or not it is running. */
  get hasAllWantedData(): boolean {
    const { record, swarm, fileManager } = this
    const have = swarm.bitfieldWhenStopped
    if (swarm.run !== null) return swarm.run.torrent.hasAllWantedPieces
    if (have === null) return fileManager !== null && (record.published || record.completedAt !== null)
    const layout = new FileLayout(this.contents!)
    return layout.contents.files.every(
      (_, file) => record.files[file] === 'skip' || layout.hasAllPiecesOfFile(file, have),
    )
  }

  /**
   * The goal of the tracker that decides when seeding ends: one that is not reached yet, or else the one with
   * the mildest action. For each tracker, the longest host name wins.
   */
  get trackerGoal(): GoalOverrides | null {
    const { trackerGoals, seedingGoal } = this.shared.settingsStore.settings
    if (Object.keys(trackerGoals).length === 0) return null
    const goals = [...this.record.tiers.flat(), ...this.record.trackers].flatMap((url) => {
      for (let host = URL.parse(url)?.hostname.toLowerCase(); host; host = host.replace(/^[^.]*\.?/, ''))
        if (Object.hasOwn(trackerGoals, host)) return trackerGoals[host]!
      return []
    })
    const rankOf = (overrides: GoalOverrides): number => {
      const goal = effectiveGoal(seedingGoal, overrides, this.record.goal)
      return this.hasReached(goal) ? ACTIONS_FROM_MILDEST.indexOf(goal.action) : -1
    }
    return goals.sort((a, b) => rankOf(a) - rankOf(b))[0] ?? null
  }

  hasReached(goal: SeedingGoal): boolean {
    const { activity, record, swarm } = this
    const nowMs = this.context.now()
    const counters = { ...activity, ...progressOf(this), ...transferTotalsOf(record, swarm.run) }
    return isGoalReached(goal, counters, activity.idleSeconds(nowMs), nowMs)
  }

  get state(): TorrentState {
    const { record, swarm } = this
    const { operation, failure, check } = this.executor
    const { isStalled } = this.activity
    // Waking is invisible, unless files must be hashed.
    const isWaking = swarm.isDormant && !record.verifying && operation?.isCheck && operation.progress === 0
    if (operation && !isWaking) return 'checking'
    if (failure !== null) return 'failed'
    if (check === 'requested' || (check === 'untried' && record.previousFolders.length > 0)) return 'checking'
    if (record.paused || this.executor.isEnding) return 'paused'
    if (this.queueStatus.isQueued) return 'queued'
    if (this.fileManager === null) return isStalled ? 'stalled' : 'metadata'
    if (swarm.isDormant) return 'seeding'
    if (swarm.phase !== 'running' || swarm.data === 'stale') return 'checking'
    if (!this.hasAllWantedData) return isStalled ? 'stalled' : 'downloading'
    // Programs that wait for `seeding` expect the files at their final path.
    return swarm.data === 'complete' && !this.awaitsFinalMove ? 'seeding' : 'checking'
  }

  /** Returns the torrent's status row. Returns the same object as long as nothing changes. */
  toStatusRow(): TorrentRow {
    return (this.cachedRow = currentRowOf(this, this.cachedRow))
  }

  /** Brings the status row and the session's indexes up to date. */
  onChange(): void {
    const { record, executor, swarm } = this
    const { awake, hybrids } = this.shared
    const { isQueued, needsSeedSlot } = this.queueStatus
    this.cachedRow = null
    const isAtRest =
      swarm.phase === 'stopped' ? (isQueued ? needsSeedSlot : record.completedAt !== null) : swarm.isDormant
    if (executor.isEnding || (isAtRest && !executor.operation && !executor.failure)) awake.delete(this)
    else awake.add(this)
    const { infoHash, infoHashV2 } = record
    if (infoHashV2 === null) return
    for (const key of [
      this.loadedContents?.infoHashV1?.toHex() ?? infoHash,
      infoHashV2.slice(0, infoHash.length),
    ])
      if (key === infoHash) continue
      else if (executor.isEnding) hybrids.delete(key)
      else hybrids.set(key, this)
  }

  /** Takes the steps that are due, and resolves when there are no more. Errors become the torrent's state. */
  whenIdle(): Promise<void> {
    return this.executor.whenIdle()
  }

  /**
   * Updates the torrent's record and resolves once it is on disk. If saving fails, it rejects, but the update
   * still applies until the agent exits.
   */
  async updateRecord(changed: Partial<TorrentRecord>): Promise<void> {
    const before = this.record
    this.record = { ...before, ...changed }
    this.onChange()
    this.swarm.applyRecord(before)
    this.executor.reconcile()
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

  /** Stores the queue's decision. Returns true if the torrent must start or stop as a result. */
  setQueueStatus(status: QueueStatus): boolean {
    const { isQueued, needsSeedSlot, position } = this.queueStatus
    if (
      status.isQueued === isQueued &&
      status.needsSeedSlot === needsSeedSlot &&
      status.position === position
    )
      return false
    this.queueStatus = status
    this.onChange()
    return status.isQueued !== isQueued
  }

  /** Sets the upload limit of a reached seeding goal, in bytes per second. Null removes it. */
  setSlowSeedingLimit(up: number | null): void {
    if (up === this.slowSeedingLimit) return
    this.slowSeedingLimit = up
    this.onChange()
    this.swarm.applyRecord(this.record)
  }

  /**
   * Updates the activity times. A torrent that is not dormant needs a call every second. For others,
   * `intervalMs` is the longest expected time between calls.
   */
  tick(nowMs: number, isDiscoverable: boolean, intervalMs = 0): void {
    const { run, isDormant, phase } = this.swarm
    const hasChanged = this.activity.update(nowMs, {
      isRunning: phase !== 'stopped' && !this.waitsForSpace,
      isSeeding:
        (isDormant || run?.isComplete === true) &&
        this.context.network.isUp &&
        this.swarm.mayCountSeedingTime,
      isDiscoverable,
      intervalMs,
      ...transferTotalsOf(this.record, run),
    })
    if (hasChanged) this.onChange()
    if (run !== null) this.executor.tick(run.isIdleSeed)
  }

  /** Resolves once the change is saved, without waiting for the torrent to start. */
  resume(forced: boolean): Promise<void> {
    const { executor, activity, context } = this
    executor.finalMoveError = null
    if (executor.hook === 'failed') executor.hook = null
    executor.retry()
    if (this.record.paused) activity.resetIdleTime(context.now())
    const times = activity.fieldsToSave(context.now())
    context.recordStore.saveProgress(this.record.infoHash, { ...this.record, ...times }).catch(() => {})
    return this.updateRecord({ ...times, paused: false, untilMetadata: false, stoppedByGoal: false, forced })
  }

  /** Interrupts a check or a move. Resolves once the torrent has stopped and the change is saved. */
  async pause(stoppedByGoal = this.record.stoppedByGoal): Promise<void> {
    const { executor } = this
    if (executor.failure?.unavailableFiles || this.fileManager === null) executor.failure = null
    await Promise.all([
      this.updateRecord({ paused: true, forced: false, stoppedByGoal }),
      executor.interrupt(),
    ])
  }

  /** Stops the torrent for the rest of this process, at removal or agent shutdown. */
  stopPermanently(): Promise<void> {
    this.executor.isEnding = true
    this.onChange()
    return this.executor.interrupt()
  }

  /**
   * Stops the torrent and deletes its saved state. With `deleteData`, it first deletes the torrent's files
   * and returns which were deleted or kept.
   */
  remove(deleteData: boolean, includeAdopted: boolean): Promise<FileDeletionResult | null> {
    const { claims } = this.shared
    const remove = async (): Promise<FileDeletionResult | null> => {
      const files = this.fileManager
      // The shutdown may have interrupted the check of a torrent that needs the files.
      if (deleteData && this.shared.isStopped && claims.unsettledTorrentsBeside(this).length > 0)
        throw agentStoppingError()
      // A full disk must not prevent the deletion that frees it, so a failed save is only logged.
      if (deleteData) await this.updateRecordOrLogError({ removing: true })
      this.isRemoved = true
      const failed = (error: Error): FileDeletionResult => ({ deleted: 0, kept: [], error })
      const deletion = deleteData ? await files?.deleteDataFiles(includeAdopted).catch(failed) : null
      const leftover = deleteData ? null : await files?.encodeLeftover().catch(() => null)
      await files?.releaseOwnership()
      await this.context.recordStore.delete(this.record.infoHash, leftover ?? null)
      return deletion ?? null
    }
    void this.stopPermanently()
    return this.executor.request(deleteData ? 'delete' : 'forget', () =>
      claims.removals.of(this.record.folder)(remove),
    )
  }

  /**
   * Has all files hashed. Missing files are downloaded again. Resolves once the request is saved. Rejects if
   * the metadata is unknown, or if a published torrent is to be repaired.
   */
  async requestRecheck(onConflict?: ConflictChoice): Promise<void> {
    if (this.contents === null) throw metadataUnknownError()
    if (onConflict === 'repair' && this.record.published)
      throw new CommandError(
        'impossible',
        `cannot overwrite the files of ${this.record.name}: published files are read-only`,
      )
    this.executor.onConflict = onConflict
    this.executor.retry(true)
    await this.updateRecord({ verifying: true })
  }

  /**
   * Moves the files to `folder`, and returns those that also remain at the old location, for example for
   * another torrent. Rejects if the move is not allowed or fails.
   */
  async move(folder: string): Promise<KeptFile[]> {
    const { record, executor } = this
    this.throwIfInPublishDir('move')
    this.throwIfInDataset('move')
    if (this.fileManager === null) await this.updateRecord({ folder, finalFolder: null })
    else if (folder !== record.folder || record.finalFolder !== null || executor.isRelocating)
      return await this.relocate((controls) => moveTorrent(this, folder, controls, false))
    return []
  }

  /** Like `move`, but a download in the incomplete directory stays there until it is complete. */
  async setDestination(folder: string): Promise<KeptFile[]> {
    const isLeaving =
      this.executor.isRelocating && (this.hasAllWantedData || this.record.previousFolders.length > 0)
    if (!this.awaitsFinalMove || isLeaving) return await this.move(folder)
    await this.updateRecord({ finalFolder: folder })
    return []
  }

  /**
   * Renames a file or a directory. The result lists the files that also remain under their old names, for
   * example for another torrent. Rejects if the rename is not allowed or fails.
   */
  async rename({ file, ...target }: FileRename): Promise<KeptFile[]> {
    this.throwIfInPublishDir('rename a file of')
    this.throwIfInDataset('rename a file of')
    if (this.contents === null) throw metadataUnknownError()
    const at = nonPadFileIndexes(this.contents)[file]
    if (at === undefined) throw new CommandError('unknown', `file ${file} not found in the torrent`)
    const onPlanned = (paths: Map<number, string>): Promise<void> =>
      this.updateRecord({ customPaths: { ...this.record.customPaths, ...Object.fromEntries(paths) } })
    return await this.relocate((controls) =>
      this.fileManager!.rename({ ...target, file: at }, controls, onPlanned),
    )
  }

  /** Runs `work` on the closed files. Resolves once they are open again, unless the torrent is stopped. */
  private relocate(work: (controls: FileOperationControls) => Promise<KeptFile[]>): Promise<KeptFile[]> {
    const { executor } = this
    const moved = executor.request('move', async (controls) => {
      // The shutdown may have interrupted the check of a torrent that needs the files.
      if (this.shared.isStopped) throw agentStoppingError()
      if (executor.isEnding) throw new UnknownTorrentError(this.record.infoHash)
      try {
        return await work(controls)
      } catch (error) {
        const { aborted } = controls.signal!
        const reason = aborted
          ? 'the operation was interrupted; run it again to finish'
          : (error as Error).message
        throw error instanceof CommandError ? error : new CommandError('impossible', reason, { cause: error })
      } finally {
        if (this.record.previousFolders.length === 0) executor.retry()
      }
    })
    return moved.finally(() => executor.whenIdle())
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

  /** Returns the .torrent file and its metadata. Throws while only the info-hash is known. */
  torrentFile(): { readonly contents: Contents; readonly bytes: Uint8Array } {
    const bytes = this.context.recordStore.readTorrentFile(this.record.infoHash)
    if (bytes === null || this.contents === null) throw metadataUnknownError()
    return { contents: this.contents, bytes }
  }

  /** Applies the given priorities and leaves the others unchanged. Rejects if a file does not exist. */
  async setPriorities({ files = [], peers = [], sequential }: PriorityChanges): Promise<void> {
    if (files.length > 0) await this.selectFiles(files)
    if (sequential !== undefined) await this.updateRecord({ sequential })
    for (const { peer, priority } of peers)
      await this.updatePeerSettings(parsePeerAddress(peer), { priority })
  }

  private async selectFiles(changes: NonNullable<PriorityChanges['files']>): Promise<void> {
    const { contents, record, executor, swarm } = this
    this.throwIfInDataset('select files of')
    if (contents === null) throw metadataUnknownError()
    const files = withFilePriorityChanges(contents, record.files, changes)
    // A small file can be complete at once, because its pieces came with its neighbors.
    const addsFile = this.fileManager!.ledger.files.some(
      ({ role }, file) => role === 'none' && record.files[file] === 'skip' && files[file] !== 'skip',
    )
    const wasRunning = swarm.phase === 'running'
    // The new priorities may skip the missing files that have stopped the torrent.
    if (executor.failure?.unavailableFiles) executor.retry()
    await this.updateRecord({ files, ...(addsFile && { completedAt: null }) })
    await executor.whenIdle(() => swarm.phase !== 'running' || swarm.data !== 'unselected')
    const { problem } = executor.failure ?? {}
    if (wasRunning && problem)
      throw new CommandError('impossible', problem.message, { cause: errorOfProblem(problem) })
  }

  updatePeerSettings(peer: Candidate, updated: Partial<PeerSettings>): Promise<void> {
    return this.updateRecord({ peers: withPeerSettings(this.record.peers, peer, updated) })
  }

  /**
   * Applies an edit that replaces URLs. The torrent leaves the swarm and joins it again, so that the new
   * trackers are not sent transfer counts that were already reported.
   */
  replaceUrls(changed: Partial<Pick<TorrentRecord, 'tiers' | 'trackers' | 'webSeeds'>>): Promise<void> {
    this.swarm.stopDiscovery()
    this.executor.mustStop = true
    return this.updateRecord(changed)
  }
}
