// A replica thread without a Raft log, for tests and benchmarks of the front ends. It takes changes from the
// rings, applies them at once and reports the outcomes. With `paused` set, it behaves like a leader that
// cannot commit.

import { writeSync } from 'node:fs'
import { BatchWriter, batchEntry, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { allocate, limitsFor, type StoreBuffers } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS, type Settings } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { APPLIED, type Outcome, OutcomeRing } from '../../threads/outcome.ts'
import type { ProducerBuffers } from '../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { Control, controlBuffer, SERVING } from '../../threads/state.ts'

const MEMBER_ID = 2 ** 40 + 5
const EVENTFD_INCREMENT = new Uint8Array(new BigUint64Array([1n]).buffer)

export class LocalReplica {
  readonly buffers: StoreBuffers
  readonly store: Store
  readonly controlBuffer = controlBuffer()
  readonly control = new Control(this.controlBuffer)
  /** While true, queued swarm changes are not applied, as with a leader that cannot commit. */
  paused = false
  /**
   * The commit result that this fake replica reports for swarm changes. They are applied only if it is
   * APPLIED.
   */
  outcome: Outcome = APPLIED
  changes = 0
  private readonly applier: EntryApplier
  private readonly writer = new BatchWriter(1 << 20)
  private readonly socketStates: {
    changes: ChangeRing
    refreshes: WordRing
    outcomes: OutcomeRing
    eventFd: number
  }[] = []
  private readonly refreshBuffer = new Int32Array(1 << 14)
  private batchNumber = 0
  private timeMs = 1000
  private running: Promise<void> | null = null
  private ended = false

  constructor(bytes = 64 << 20, settings: Partial<Settings> = {}, details = false) {
    const limits = limitsFor(bytes, details)
    this.buffers = allocate(limits, process.arch === 'x64')
    this.store = new Store(this.buffers)
    this.applier = new EntryApplier(this.store, { onPart: () => {}, onBatch: () => {} })
    this.applier.apply(
      bootstrapEntry({
        clusterId: '0123456789abcdef0123456789abcdef',
        hashSeed: 0x5eed,
        idKey: [0x1234567, 0x89abcdef | 0],
        limits,
        settings: { ...DEFAULT_SETTINGS, allowPrivate: 'on', ...settings },
        level: 1,
      }),
    )
    this.control.setIntervalSeconds(1800)
    this.control.setLeaseUntil(Infinity)
    this.control.setState(SERVING)
    this.store.hashing.refresh()
  }

  serve(producer: ProducerBuffers): void {
    this.socketStates.push({
      changes: new ChangeRing(producer.changes),
      refreshes: new WordRing(producer.refreshes),
      outcomes: new OutcomeRing(producer.outcomes),
      eventFd: producer.eventFd,
    })
  }

  /** Advances cluster time. */
  advance(ms: number): void {
    this.timeMs += ms
    this.commit(() => {})
  }

  /**
   * Applies each front end's queued changes and refreshes as one log entry. Returns false if there were none.
   */
  step(): boolean {
    if (this.paused) return false
    let busy = false
    this.socketStates.forEach((socketState, producer) => {
      const { changes, refreshes, outcomes } = socketState
      const first = changes.head
      const ready = Math.min(changes.available(), 4096)
      const refreshCount = refreshes.drain(this.refreshBuffer, 0, this.refreshBuffer.length)
      if (ready + refreshCount === 0) return
      busy = true
      let batch = ready
      if (this.outcome === APPLIED)
        this.commit((writer) => {
          if (ready > 0) batch = writer.addChanges(producer, changes, first, ready)
          if (refreshCount > 0) writer.addRefreshes(producer, this.refreshBuffer, refreshCount)
        })
      changes.consume(batch)
      this.changes += batch
      if (batch === 0) return
      outcomes.push(first, batch, this.outcome)
      outcomes.publish()
      if (!outcomes.clearSleepFlag()) return
      if (socketState.eventFd >= 0) writeSync(socketState.eventFd, EVENTFD_INCREMENT)
      else Atomics.notify(outcomes.control, 32)
    })
    return busy
  }

  /** Applies a log entry to the swarm table at once, without Raft. */
  propose(entry: Uint8Array): void {
    this.applier.apply(entry)
  }

  private commit(fill: (writer: BatchWriter) => void): void {
    this.writer.begin(MEMBER_ID, 1, ++this.batchNumber)
    fill(this.writer)
    this.applier.apply(batchEntry(this.timeMs, [this.writer.bytes()]))
  }

  /** Applies the front ends' queued changes on this thread's event loop until `end` is called. */
  start(): void {
    this.running = (async () => {
      while (!this.ended) {
        if (this.step()) continue
        const sleep = this.control.sleepReplica(50)
        if (!this.paused && this.step()) this.control.clearReplicaSleepFlag()
        else if (sleep.async) await sleep.value
        this.control.clearReplicaSleepFlag()
      }
    })()
  }

  async end(): Promise<void> {
    this.ended = true
    this.control.wakeReplica()
    await this.running
  }
}
