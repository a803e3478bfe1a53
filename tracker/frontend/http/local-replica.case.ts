// An in-memory, single-node fake replica, used by front end tests and benchmarks. It takes one
// front end's changes from its rings and applies them to a real swarm table on the same thread, or reports a
// configured failure instead.

import { BatchWriter, batchEntry, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { allocate, limitsFor, type StoreBuffers } from '../../swarm/table/layout.ts'
import { PUBLICATIONS_MIN_VERSION } from '../../swarm/table/publications.ts'
import { DEFAULT_SETTINGS, type Settings } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { APPLIED, type Outcome, OutcomeRing, REFUSED } from '../../threads/outcome.ts'
import { type ProducerBuffers, producerBuffers } from '../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { Control, controlBuffer, SERVING } from '../../threads/state.ts'

export const MEMBER_ID = 7

export type LocalReplicaOptions = {
  readonly memoryBytes?: number
  readonly details?: boolean
  readonly settings?: Partial<Settings>
  /** Maximum number of changes awaiting commit. Must be a power of two. */
  readonly slots?: number
  /** The cluster version to bootstrap with. Defaults to the newest one. */
  readonly clusterVersion?: number
}

export class LocalReplica {
  readonly buffers: StoreBuffers
  readonly store: Store
  readonly controlBuffer = controlBuffer()
  readonly control = new Control(this.controlBuffer)
  readonly producer: ProducerBuffers
  /** The commit result that this fake replica reports for swarm changes. With null, they stay pending. */
  outcome: Outcome | null = APPLIED
  private readonly changes: ChangeRing
  private readonly refreshes: WordRing
  private readonly outcomes: OutcomeRing
  private readonly applier: EntryApplier
  private readonly writer = new BatchWriter(1 << 20)
  private readonly words = new Int32Array(4096)
  private batchNumber = 0
  private timeMs = 1000
  private running = true
  /** Resolves when the loop that applies changes has ended, after `stop`. */
  private readonly ended: Promise<void>

  constructor(options: LocalReplicaOptions = {}) {
    const limits = limitsFor(options.memoryBytes ?? 32 * 1024 * 1024, options.details ?? false)
    this.buffers = allocate(limits, true)
    this.store = new Store(this.buffers)
    this.producer = producerBuffers(options.slots ?? 1024, 4096)
    this.changes = new ChangeRing(this.producer.changes)
    this.refreshes = new WordRing(this.producer.refreshes)
    this.outcomes = new OutcomeRing(this.producer.outcomes)
    this.applier = new EntryApplier(this.store, { onPart: () => {}, onBatch: () => {} })
    this.propose(
      bootstrapEntry({
        clusterId: '00112233445566778899aabbccddeeff',
        hashSeed: 12345,
        idKey: [1, 2],
        limits,
        settings: { ...DEFAULT_SETTINGS, ...options.settings },
        ...(options.clusterVersion === 1 ? {} : { hashKey: [1, 2, 3, 4] as const }),
        level: options.clusterVersion ?? MAX_CLUSTER_VERSION,
      }),
    )
    this.control.setIntervalSeconds(1800)
    this.control.setLeaseUntil(Number.POSITIVE_INFINITY)
    this.control.setState(SERVING)
    this.ended = this.run()
  }

  /** Mimics the replica thread's publish command (replica/thread/commands.ts). */
  readonly publish = async (record: Int32Array): Promise<'applied' | 'refused' | 'unknown' | 'early'> => {
    if (this.store.clusterVersion < PUBLICATIONS_MIN_VERSION) return 'early'
    if (this.outcome === REFUSED) return 'refused'
    if (this.outcome !== APPLIED) return 'unknown'
    this.writer.begin(MEMBER_ID, 1, ++this.batchNumber)
    this.writer.addPublications(0, [record], 1)
    this.propose(batchEntry(++this.timeMs, [this.writer.bytes()]))
    return 'applied'
  }

  propose(entry: Uint8Array): void {
    this.applier.apply(entry)
  }

  /** Advances cluster time, in entries of at most 2 s each. */
  advanceTime(ms: number): void {
    for (let left = ms; left > 0; left -= 2000) {
      this.timeMs += Math.min(left, 2000)
      this.propose(batchEntry(this.timeMs, []))
    }
  }

  /** Applies the changes and refreshes that the front end has queued, and reports the result to it. */
  runIteration(): void {
    const refreshes = this.refreshes.drain(this.words, 0, this.words.length)
    const count = this.outcome === null ? 0 : this.changes.available()
    if (refreshes + count === 0) return
    this.writer.begin(MEMBER_ID, 1, ++this.batchNumber)
    if (refreshes > 0) this.writer.addRefreshes(0, this.words, refreshes)
    const first = this.changes.head
    const taken = this.outcome === APPLIED ? this.writer.addChanges(0, this.changes, first, count) : count
    this.propose(batchEntry(++this.timeMs, [this.writer.bytes()]))
    if (taken === 0) return
    this.changes.consume(taken)
    this.outcomes.push(first, taken, this.outcome!)
    this.outcomes.publish()
    if (this.outcomes.clearSleepFlag()) Atomics.notify(this.outcomes.control, 32)
  }

  private async run(): Promise<void> {
    while (this.running) {
      const sleep = this.control.sleepReplica(1000)
      this.runIteration()
      if (sleep.async) await sleep.value
      this.control.clearReplicaSleepFlag()
    }
  }

  async stop(): Promise<void> {
    this.running = false
    this.control.sleepReplica(0)
    this.control.wakeReplica()
    await this.ended
  }
}
