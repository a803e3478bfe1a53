// Exposes the swarm table as a Raft state machine with apply, snapshot and restore. It matches the interface
// that replica/ expects structurally, so neither imports the other.

import { isStaged, Restorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { type ReadLog, Staging } from '../snapshot/staging.ts'
import type { Store } from '../table/store.ts'
import { type ApplierEvents, EntryApplier } from './apply.ts'

export class SwarmMachine {
  private readonly store: Store
  private readonly applier: EntryApplier
  private readonly staging: Staging
  private readonly onApplied: (index: number) => void

  /**
   * `onApplied` is called after each group of committed entries (one Raft Ready) has been applied, so that
   * waiting front ends can be notified. `readLog` rereads the chunks of a backup restore from the Raft log.
   */
  constructor(store: Store, events: ApplierEvents, onApplied: (index: number) => void, readLog: ReadLog) {
    this.store = store
    this.staging = new Staging(readLog)
    this.applier = new EntryApplier(store, events, this.staging)
    this.onApplied = onApplied
  }

  apply(index: number, _term: number, data: Uint8Array): void {
    this.applier.apply(data, index)
  }

  /** The first log index that must not be compacted, or Infinity if there is no restriction. */
  get oldestNeededIndex(): number {
    return this.staging.oldestNeededIndex
  }

  applied(index: number): void {
    this.staging.dropMemoryCopies()
    this.onApplied(index)
  }

  snapshot(): { bytes: number; chunks(): AsyncIterable<Uint8Array>; release(): void } {
    const taken = takeSnapshot(this.store)
    const staged = this.staging.chunks()
    return {
      bytes: taken.bytes,
      release: taken.release,
      async *chunks() {
        yield* taken.chunks()
        yield* staged
      },
    }
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const restorer = new Restorer(this.store)
    this.staging.clear()
    for await (const chunk of chunks)
      if (isStaged(chunk)) this.staging.restore(chunk)
      else restorer.add(chunk)
    restorer.finish()
  }

  /** Cluster time in milliseconds. */
  get timeMs(): number {
    return this.store.timeMs
  }

  lastBatch(member: number): { incarnation: number; number: number } {
    return this.applier.lastBatch(member)
  }

  forgetMember(member: number): void {
    this.applier.forgetMember(member)
  }
}
