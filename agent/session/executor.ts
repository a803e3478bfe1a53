// Takes the steps that plan.ts chooses for one torrent, one at a time. It holds the facts that are not in the
// torrent's record. Nothing else opens, closes, moves or deletes a torrent's files.

import type { Problem } from '@skep/wire/agent/control.ts'
import { DataUnavailableError, problemOf } from '../storage/guard/errors.ts'
import type { ConflictChoice } from '../storage/ownership/inspect.ts'
import { type Facts, nextStep, type Request, type Step, shouldRun } from './plan.ts'
import { leaveIncompleteDirectory, moveTorrent } from './relocation.ts'
import { transferTotalsOf } from './status.ts'
import type { FileOperationControls } from './torrent-files.ts'
import type { TorrentHandle } from './torrent-handle.ts'

/** A complete torrent becomes dormant this long after it last had a peer or a stream. */
const DORMANT_AFTER_SECONDS = 30
const NO_REQUESTS: readonly PendingRequest[] = []

type FileWork<T = void> = (controls: FileOperationControls) => Promise<T>
type PendingRequest = { readonly kind: Request; readonly run: FileWork }

/** The step that checks, moves or deletes the files right now. */
type Operation = {
  readonly isCheck: boolean
  readonly aborter: AbortController
  /** From 0 to 1. */
  progress: number
  /** True if `retry` was called meanwhile. A failure is then already out of date. */
  isRetried?: true
}

/** The missing or changed files that stopped a torrent, with fingerprints to detect their restoration. */
type UnavailableFiles = {
  readonly paths: readonly string[]
  readonly fingerprintAtFailure: string
  lastFingerprint?: string
}

export class TorrentExecutor {
  operation: Operation | null = null
  failure: { readonly problem: Problem; readonly unavailableFiles?: UnavailableFiles } | null = null
  /** Why the move out of the incomplete directory failed, or null. The torrent seeds where it is. */
  finalMoveError: Problem | null = null
  /** A failed completion hook runs again after `resume` or a restart. */
  hook: 'running' | 'failed' | null = null
  check: Facts['check'] = 'untried'
  /**
   * The choice of the unfinished `verify`. A crash or a failure drops it: the user may then edit the files.
   */
  onConflict: ConflictChoice | undefined
  mustStop = false
  isEnding = false
  private readonly torrent: TorrentHandle
  /** How many more seconds the torrent stays open without peers and streams. */
  private awakeSeconds = 0
  private requests = NO_REQUESTS
  private claim: { readonly purpose: 'move' | 'delete'; release?: () => void } | null = null
  private currentStep: Promise<void> | null = null

  constructor(torrent: TorrentHandle) {
    this.torrent = torrent
  }

  get isQueued(): boolean {
    return this.torrent.queueStatus.isQueued
  }

  get shouldRun(): boolean {
    return shouldRun(this.torrent.record, this)
  }

  /** True while a move or a rename is requested or unfinished. */
  get isRelocating(): boolean {
    return (
      this.requests.length + this.torrent.record.previousFolders.length > 0 ||
      this.operation?.isCheck === false
    )
  }

  get isBusy(): boolean {
    return this.currentStep !== null
  }

  /** Has the planner look at the torrent, after the caller's synchronous changes or after `start`. */
  reconcile(start = Promise.resolve()): void {
    this.currentStep ??= start.then(() => this.takeNextStep())
  }

  /** Reconciles, and resolves when the planner says `wait`, or when `isDone` is true after a step. */
  async whenIdle(isDone = () => false): Promise<void> {
    for (this.reconcile(); this.currentStep !== null && !isDone(); ) await this.currentStep
  }

  /** Forgets the failure, so that the planner tries again. */
  retry(isCheckRequested = false): void {
    this.failure = null
    if (this.check !== 'requested') this.check = isCheckRequested ? 'requested' : 'untried'
    if (this.operation) this.operation.isRetried = true
    this.torrent.onChange()
    this.reconcile()
  }

  /** Interrupts a check or a move, and leaves the swarm. */
  interrupt(): Promise<void> {
    this.operation?.aborter.abort()
    if (this.check === 'untried') this.check = 'tried'
    this.mustStop = true
    return this.whenIdle()
  }

  /** Keeps the torrent open for a while, or opens it if it is dormant. */
  keepAwake(): void {
    this.awakeSeconds = DORMANT_AFTER_SECONDS
  }

  /** Call it once per second while the torrent runs. */
  tick(isIdleSeed: boolean): void {
    if (isIdleSeed) this.awakeSeconds--
    else this.keepAwake()
    this.reconcile()
  }

  /** Runs `work` when the planner allows it, and settles as `work` does. */
  request<T>(kind: Request, work: FileWork<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.requests = [...this.requests, { kind, run: (controls) => work(controls).then(resolve, reject) }]
      this.reconcile()
    })
  }

  fail(problem: Problem, unavailableFiles?: UnavailableFiles): void {
    const { torrent } = this
    this.onConflict = undefined
    this.failure = { problem, ...(unavailableFiles && { unavailableFiles }) }
    torrent.eventLog.add('failed', problem.message)
    torrent.context.log.warn({ torrent: torrent.record.name, reason: problem.message }, 'torrent failed')
    this.reconcile()
  }

  private plan(): Step {
    const { record, swarm, fileManager } = this.torrent
    const { isEnding, isQueued, mustStop, check, claim } = this
    const ledger = fileManager?.ledger
    return nextStep(record, swarm.phase, {
      isEnding,
      isQueued,
      mustStop,
      check,
      hasFailed: this.failure !== null,
      hasFinalMoveFailed: this.finalMoveError !== null,
      files: !ledger
        ? 'unknown'
        : !ledger.hasFinalPaths
          ? 'unplaced'
          : ledger.wasInterrupted
            ? 'interrupted'
            : 'placed',
      data: swarm.data,
      isInUse: this.awakeSeconds > 0 || swarm.run?.isIdleSeed === false,
      discovery: swarm.discovery && (swarm.discovery.announcer ? 'announcing' : 'scraping'),
      request: this.requests[0]?.kind ?? null,
      claim: claim && (claim.release ? claim.purpose : 'pending'),
      mayRunHook: this.hook === null,
    })
  }

  private async takeNextStep(): Promise<void> {
    const step = this.plan()
    if (step !== 'wait')
      try {
        await this.take(step)
      } catch (error) {
        await this.onStepError(error as Error)
      }
    this.currentStep = this.operation = null
    this.torrent.onReconciled?.()
    if (step === 'wait') return
    this.torrent.onChange()
    this.reconcile()
  }

  private take(step: Exclude<Step, 'wait'>): Promise<unknown> | void {
    const { torrent } = this
    const { swarm, record } = torrent
    switch (step) {
      case 'record completion':
        return this.recordCompletion()
      case 'stop':
        this.mustStop = false
        this.awakeSeconds = 0
        return swarm.stop()
      case 'claim':
        return this.claimFiles()
      case 'release':
        return this.releaseClaim()
      case 'close files':
        return swarm.run!.closeFiles()
      case 'move':
      case 'delete':
      case 'forget': {
        const { run } = this.requests[0]!
        this.requests = this.requests.slice(1)
        return this.withClaimedFiles(run)
      }
      case 'finish move':
        return this.withClaimedFiles((controls) =>
          moveTorrent(torrent, record.folder, controls, record.finalFolder !== null),
        )
      case 'leave incomplete directory':
        return this.withClaimedFiles((controls) => leaveIncompleteDirectory(torrent, controls))
      case 'fetch metadata':
        return swarm.fetchMetadata()
      case 'open files':
        return this.openFiles()
      case 'select files':
        return swarm.selectFiles()
      case 'sleep':
        return this.sleep()
      case 'announce':
        return swarm.announce()
      case 'scrape':
        return swarm.scrape()
      case 'run hook':
        return void this.runHook()
    }
  }

  private async onStepError(error: Error): Promise<void> {
    let files: UnavailableFiles | undefined
    if (error instanceof DataUnavailableError) {
      const { missingOrChangedPaths: paths, fileStatsAtCheckStart } = error
      files = {
        paths,
        fingerprintAtFailure: await this.torrent.fileManager!.fingerprintOf(paths, fileStatsAtCheckStart),
      }
    }
    if (!this.operation?.aborter.signal.aborted && !this.operation?.isRetried)
      this.fail(problemOf(error), files)
  }

  private beginOperation(isCheck: boolean): FileOperationControls {
    const operation = { isCheck, aborter: new AbortController(), progress: 0 }
    this.operation = operation
    this.torrent.onChange()
    return {
      signal: operation.aborter.signal,
      progress: (count, all) => {
        operation.progress = count / all
      },
    }
  }

  /** The torrent does not wait in this step, so that it can stop meanwhile. */
  private claimFiles(): void {
    const isForDeletion = this.requests[0]?.kind === 'delete'
    this.claim = { purpose: isForDeletion ? 'delete' : 'move' }
    void this.torrent.shared.claims.acquire(this.torrent, isForDeletion).then((release) => {
      this.claim!.release = release
      this.reconcile()
    })
  }

  private releaseClaim(): void {
    this.claim?.release?.()
    this.claim = null
  }

  private withClaimedFiles(work: FileWork<unknown>): Promise<unknown> {
    return work(this.beginOperation(false)).finally(() => this.releaseClaim())
  }

  private async openFiles(): Promise<void> {
    const { torrent } = this
    const { verifying, published, finalFolder } = torrent.record
    const files = torrent.fileManager!
    const controls = this.beginOperation(true)
    let isVerified = verifying
    this.check = 'tried'
    try {
      // Files that are already at the destination are checked and used there, not downloaded again.
      if ((await files.folderToCheck()) === finalFolder)
        await torrent.updateRecordOrLogError({ folder: finalFolder, finalFolder: null })
      await torrent.swarm.openFiles(controls, verifying, this.onConflict)
    } catch (error) {
      if (!files.ledger.hasFinalPaths) files.ledger.files = []
      // Nothing else records that published files have failed their hashes.
      if (controls.signal!.aborted || published) isVerified = false
      throw error
    } finally {
      files.ledger.wasInterrupted = false
      if (isVerified && this.check !== ('requested' as string)) {
        this.onConflict = undefined
        await torrent.updateRecordOrLogError({ verifying: false })
      }
    }
  }

  /** Becomes dormant if the files match the resume data. Otherwise the planner opens them next. */
  private async sleep(): Promise<void> {
    const { swarm, fileManager } = this.torrent
    const outline = await fileManager!.checkCompleteAndUnchanged().catch(() => null)
    if (this.plan() !== 'sleep') return
    this.check = 'tried'
    if (outline !== null) await swarm.sleep(outline)
    else this.awakeSeconds = swarm.run ? DORMANT_AFTER_SECONDS : 1
  }

  /** A torrent that lacks wanted pieces again, such as those of a newly selected file, completes again. */
  private recordCompletion(): void {
    const { torrent } = this
    const { record, swarm, context } = torrent
    if (record.completedAt !== null) return void torrent.updateRecordOrLogError({ completedAt: null })
    const completedAt = context.now()
    if (swarm.wasFoundComplete) return void torrent.updateRecordOrLogError({ completedAt })
    this.keepAwake()
    context.log.info({ torrent: record.name }, 'complete')
    torrent.eventLog.add('complete')
    // A crash can lose the byte count.
    const wasDownloaded =
      record.completedEvent === 'due' || transferTotalsOf(record, swarm.run).downloadedBytes > 0
    const completionHookDue = wasDownloaded && context.hooks.has('complete') && record.datasetRole === null
    void torrent
      .updateRecordOrLogError({ completedAt, completionHookDue })
      .then(() => context.hooks.onEvent?.('complete', torrent))
  }

  private async runHook(): Promise<void> {
    const { torrent } = this
    const { completedAt } = torrent.record
    this.hook = 'running'
    const hasSucceeded = await torrent.context.hooks.run('complete', torrent)
    this.hook = hasSucceeded ? null : 'failed'
    // Files that were completed meanwhile need another run.
    if (hasSucceeded && torrent.record.completedAt === completedAt)
      await torrent.updateRecordOrLogError({ completionHookDue: false })
    this.reconcile()
  }
}
