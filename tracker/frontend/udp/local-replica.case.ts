// A replica thread without a Raft log, for tests and benchmarks of the front ends. It takes changes from the
// rings, applies them at once and reports the outcomes. With `commitsPaused` set, it behaves like a leader
// that cannot commit.

import { writeSync } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import { BatchWriter, batchEntry, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { allocateTableBuffers, type StoreBuffers, tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS, type Settings } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { APPLIED, type ChangeCommitResult, OutcomeRing } from '../../threads/outcome.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { allocateSharedStateBuffer, SERVING, SharedReplicaState } from '../../threads/state.ts'

const MEMBER_ID = 2 ** 40 + 5
const EVENTFD_INCREMENT = new Uint8Array(new BigUint64Array([1n]).buffer)

export class LocalReplica {
  readonly storeBuffers: StoreBuffers
  readonly store: Store
  readonly servingStateBuffer = allocateSharedStateBuffer()
  readonly servingState = new SharedReplicaState(this.servingStateBuffer)
  /** While true, queued swarm changes are not applied, as with a leader that cannot commit. */
  commitsPaused = false
  /**
   * The commit result that this fake replica reports for swarm changes. They are applied only if it is
   * APPLIED.
   */
  commitResultToReport: ChangeCommitResult = APPLIED
  processedChangeCount = 0
  private readonly applier: EntryApplier
  private readonly batchWriter = new BatchWriter(1 << 20)
  private readonly workerRings: {
    changes: ChangeRing
    refreshes: WordRing
    outcomes: OutcomeRing
    eventFd: number
  }[] = []
  private readonly peerRefreshScratchWords = new Int32Array(1 << 14)
  private lastBatchNumber = 0
  private clusterTimeMs = 1000
  private applyLoop: Promise<void> | null = null
  private stopRequested = false

  constructor(bytes = 64 << 20, settings: Partial<Settings> = {}, details = false) {
    const limits = tableLimitsForMemory(bytes, details)
    this.storeBuffers = allocateTableBuffers(limits, process.arch === 'x64')
    this.store = new Store(this.storeBuffers)
    this.applier = new EntryApplier(this.store, { onChangesApplied: () => {}, onBatch: () => {} })
    this.applier.apply(
      bootstrapEntry({
        clusterId: '0123456789abcdef0123456789abcdef',
        hashKey: [1, 2, 3, 4],
        idKey: [0x1234567, 0x89abcdef | 0],
        limits,
        settings: { ...DEFAULT_SETTINGS, allowPrivate: 'on', ...settings },
        clusterVersion: MAX_CLUSTER_VERSION,
      }),
    )
    this.servingState.setAnnounceIntervalSeconds(1800)
    this.servingState.setLeaseUntil(Infinity)
    this.servingState.setState(SERVING)
    this.store.hashing.reloadHashKey()
  }

  attachWorkerRings(producer: FrontEndRingBuffers): void {
    this.workerRings.push({
      changes: new ChangeRing(producer.changeRingBuffer),
      refreshes: new WordRing(producer.peerRefreshRingBuffer),
      outcomes: new OutcomeRing(producer.commitResultRingBuffer),
      eventFd: producer.wakeupEventFd,
    })
  }

  /** Advances the replicated clock by `ms` milliseconds by applying an empty log entry. */
  advanceClusterTime(ms: number): void {
    this.clusterTimeMs += ms
    this.applyBatch(() => {})
  }

  /**
   * Applies each UDP worker's queued swarm changes and peer expiry refreshes as one log entry. Returns false
   * if there were none.
   */
  applyQueuedChanges(): boolean {
    if (this.commitsPaused) return false
    let busy = false
    this.workerRings.forEach((socketState, producer) => {
      const { changes, refreshes, outcomes } = socketState
      const first = changes.head
      const ready = Math.min(changes.readableCount(), 4096)
      const refreshCount = refreshes.drain(
        this.peerRefreshScratchWords,
        0,
        this.peerRefreshScratchWords.length,
      )
      if (ready + refreshCount === 0) return
      busy = true
      let batch = ready
      if (this.commitResultToReport === APPLIED)
        this.applyBatch((writer) => {
          if (ready > 0) batch = writer.addChanges(producer, changes, first, ready)
          if (refreshCount > 0) writer.addRefreshes(producer, this.peerRefreshScratchWords, refreshCount)
        })
      changes.markRecordsRead(batch)
      this.processedChangeCount += batch
      if (batch === 0) return
      outcomes.push(first, batch, this.commitResultToReport)
      outcomes.publishToFrontEnd()
      if (!outcomes.clearSleepFlag()) return
      if (socketState.eventFd >= 0) writeSync(socketState.eventFd, EVENTFD_INCREMENT)
      else outcomes.wakeConsumer()
    })
    return busy
  }

  /** Applies a log entry to the swarm table at once, without Raft. */
  applyEntry(entry: Uint8Array): void {
    this.applier.apply(entry)
  }

  private applyBatch(fill: (writer: BatchWriter) => void): void {
    this.batchWriter.beginBatch(MEMBER_ID, 1, ++this.lastBatchNumber)
    fill(this.batchWriter)
    this.applier.apply(batchEntry(this.clusterTimeMs, [this.batchWriter.bytes()]))
  }

  /** Applies the front ends' queued changes on this thread's event loop until `stop` is called. */
  start(): void {
    this.applyLoop = (async () => {
      while (!this.stopRequested) {
        if (this.applyQueuedChanges()) continue
        const wakeup = this.servingState.nextWakeup()
        this.servingState.setWakeupThreshold(1)
        if (this.commitsPaused || !this.applyQueuedChanges())
          await Promise.race([wakeup, setTimeout(50, undefined, { ref: false })])
        this.servingState.setWakeupThreshold(0)
      }
    })()
  }

  async stop(): Promise<void> {
    this.stopRequested = true
    this.servingState.wakeReplicaThread()
    await this.applyLoop
  }
}
