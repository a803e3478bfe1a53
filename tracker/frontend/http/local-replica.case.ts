// An in-memory, single-node fake replica, used by front end tests and benchmarks. It takes one
// front end's changes from its rings and applies them to a real swarm table on the same thread, or reports a
// configured failure instead.

import { setTimeout } from 'node:timers/promises'
import type { PublishOutcome } from '../../replica-thread/publication-queue.ts'
import { BatchWriter, batchEntry, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { allocateTableBuffers, type StoreBuffers, tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS, type Settings } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { APPLIED, type ChangeCommitResult, OutcomeRing, REFUSED } from '../../threads/outcome.ts'
import { allocateFrontEndRings, type FrontEndRingBuffers } from '../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { allocateSharedStateBuffer, SERVING, SharedReplicaState } from '../../threads/state.ts'

export const MEMBER_ID = 7

export type LocalReplicaOptions = {
  readonly memoryBytes?: number
  readonly storesPeerDetails?: boolean
  readonly settings?: Partial<Settings>
  /** Maximum number of announces that can wait for their commit. Must be a power of two. */
  readonly maxPendingChanges?: number
}

export class LocalReplica {
  readonly storeBuffers: StoreBuffers
  readonly store: Store
  readonly sharedStateBuffer = allocateSharedStateBuffer()
  readonly sharedState = new SharedReplicaState(this.sharedStateBuffer)
  readonly changeRingBuffers: FrontEndRingBuffers
  /** The commit result that this fake replica reports for swarm changes. With null, they stay pending. */
  commitResultToReport: ChangeCommitResult | null = APPLIED
  /** Number of the next publications that are ignored as if their slot were frozen. */
  publicationsToReportAsMoved = 0
  private readonly swarmChangeRing: ChangeRing
  private readonly peerRefreshRing: WordRing
  private readonly commitResultRing: OutcomeRing
  private readonly applier: EntryApplier
  private readonly batchWriter = new BatchWriter(1 << 20)
  private readonly refreshScratchWords = new Int32Array(4096)
  private lastBatchNumber = 0
  private clusterTimeMs = 1000
  private running = true
  /** Resolves when the loop that applies changes has ended, after `stop`. */
  private readonly applyLoopEnded: Promise<void>

  constructor(options: LocalReplicaOptions = {}) {
    const limits = tableLimitsForMemory(
      options.memoryBytes ?? 32 * 1024 * 1024,
      options.storesPeerDetails ?? false,
    )
    this.storeBuffers = allocateTableBuffers(limits, true)
    this.store = new Store(this.storeBuffers)
    this.changeRingBuffers = allocateFrontEndRings(options.maxPendingChanges ?? 1024, 4096)
    this.swarmChangeRing = new ChangeRing(this.changeRingBuffers.changeRingBuffer)
    this.peerRefreshRing = new WordRing(this.changeRingBuffers.peerRefreshRingBuffer)
    this.commitResultRing = new OutcomeRing(this.changeRingBuffers.commitResultRingBuffer)
    this.applier = new EntryApplier(this.store, { onChangesApplied: () => {}, onBatch: () => {} })
    this.applyEntry(
      bootstrapEntry({
        clusterId: '00112233445566778899aabbccddeeff',
        hashKey: [1, 2, 3, 4],
        idKey: [1, 2],
        limits,
        settings: { ...DEFAULT_SETTINGS, ...options.settings },
        clusterVersion: MAX_CLUSTER_VERSION,
      }),
    )
    this.sharedState.setAnnounceIntervalSeconds(1800)
    this.sharedState.setLeaseUntil(Number.POSITIVE_INFINITY)
    this.sharedState.setState(SERVING)
    this.applyLoopEnded = this.runApplyLoop()
  }

  /**
   * Fake of the replica thread's command that registers a torrent's name and size
   * (replica-thread/commands.ts).
   */
  readonly publish = async (record: Int32Array): Promise<PublishOutcome> => {
    if (this.publicationsToReportAsMoved-- > 0) return 'moved'
    if (this.commitResultToReport === REFUSED) return 'refused'
    if (this.commitResultToReport !== APPLIED) return 'unknown'
    this.batchWriter.beginBatch(MEMBER_ID, 1, ++this.lastBatchNumber)
    this.batchWriter.addPublications(0, [record], 1)
    this.applyEntry(batchEntry(++this.clusterTimeMs, [this.batchWriter.bytes()]))
    return 'applied'
  }

  applyEntry(entry: Uint8Array): void {
    this.applier.apply(entry)
  }

  /** Advances the replicated clock by applying empty log entries, each at most 2 s after the previous one. */
  advanceTime(ms: number): void {
    for (let left = ms; left > 0; left -= 2000) {
      this.clusterTimeMs += Math.min(left, 2000)
      this.applyEntry(batchEntry(this.clusterTimeMs, []))
    }
  }

  /**
   * Applies the swarm changes and peer expiry refreshes that the front end has queued, and reports the
   * result.
   */
  applyQueuedChanges(): void {
    const refreshes = this.peerRefreshRing.drain(this.refreshScratchWords, 0, this.refreshScratchWords.length)
    const count = this.commitResultToReport === null ? 0 : this.swarmChangeRing.readableCount()
    if (refreshes + count === 0) return
    this.batchWriter.beginBatch(MEMBER_ID, 1, ++this.lastBatchNumber)
    if (refreshes > 0) this.batchWriter.addRefreshes(0, this.refreshScratchWords, refreshes)
    const first = this.swarmChangeRing.head
    const taken =
      this.commitResultToReport === APPLIED
        ? this.batchWriter.addChanges(0, this.swarmChangeRing, first, count)
        : count
    this.applyEntry(batchEntry(++this.clusterTimeMs, [this.batchWriter.bytes()]))
    if (taken === 0) return
    this.swarmChangeRing.markRecordsRead(taken)
    this.commitResultRing.push(first, taken, this.commitResultToReport!)
    this.commitResultRing.publishToFrontEnd()
    if (this.commitResultRing.clearSleepFlag()) this.commitResultRing.wakeConsumer()
  }

  private async runApplyLoop(): Promise<void> {
    while (this.running) {
      const wakeup = this.sharedState.nextWakeup()
      this.sharedState.setWakeupThreshold(1)
      this.applyQueuedChanges()
      await Promise.race([wakeup, setTimeout(1000, undefined, { ref: false })])
      this.sharedState.setWakeupThreshold(0)
    }
  }

  async stop(): Promise<void> {
    this.running = false
    this.sharedState.setWakeupThreshold(1)
    this.sharedState.wakeReplicaThread()
    await this.applyLoopEnded
  }
}
