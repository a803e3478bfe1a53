// Tracks an event-loop front end's changes by sequence number, until the replica reports their results.
// Each record stays in its ring slot, where it is reread to build the response.

import { OutcomeRing } from './outcome.ts'
import type { ProducerBuffers } from './producer.ts'
import { ChangeRing } from './ring.ts'
import type { Control } from './state.ts'

/**
 * Maximum time that a front end sleeps while it waits for the results of its changes. This bounds the delay
 * from a lost wakeup.
 */
const MAX_SLEEP_MS = 1000

/** The fields that every front end keeps for a request whose change is waiting to be committed. */
export type PendingCommit = {
  readonly sinceMs: number
  /**
   * True once the request has timed out. Its ring slot stays occupied until the replica thread reports the
   * result.
   */
  timedOut: boolean
}

export class PendingChanges<P extends PendingCommit> {
  readonly changes: ChangeRing
  /** True if records were added since the last `publish`. */
  unpublished = false
  private readonly outcomes: OutcomeRing
  /** Pending changes by ring slot. Null if the slot is free or the change's result has been handled. */
  private readonly slots: (P | null)[]
  /** Sequence number of the oldest change that is still pending. */
  private oldestSequence: number
  private asleep = false

  constructor(producer: ProducerBuffers) {
    this.changes = new ChangeRing(producer.changes)
    this.outcomes = new OutcomeRing(producer.outcomes)
    this.slots = new Array<P | null>(this.changes.slots).fill(null)
    this.oldestSequence = this.changes.tail
  }

  /** Number of slots in use, from the oldest pending change to the newest. */
  get size(): number {
    return (this.changes.tail - this.oldestSequence) | 0
  }

  /**
   * Copies a change record into the next slot of the ring to the replica thread. Returns false if the ring is
   * full.
   */
  add(record: Int32Array, change: P): boolean {
    const { changes } = this
    if (this.size >= changes.slots) return false
    changes.words.set(record, changes.at(changes.tail))
    this.slots[changes.tail & changes.mask] = change
    changes.tail = (changes.tail + 1) | 0
    this.unpublished = true
    return true
  }

  /** Publishes the added records and wakes the replica thread. */
  publish(control: Control): void {
    if (!this.unpublished) return
    this.unpublished = false
    this.changes.publish()
    control.wakeReplica()
  }

  /**
   * Calls `drain` whenever the replica thread reports results, for as long as changes are pending. If `drain`
   * returns true, it is called again on the next event loop iteration.
   */
  watchOutcomes(drain: () => boolean): void {
    if (this.asleep || this.size === 0) return
    this.asleep = true
    const wake = (): void => {
      this.asleep = false
      if (drain()) {
        this.asleep = true
        setImmediate(wake)
      } else this.watchOutcomes(drain)
    }
    const wait = this.sleep() ? Atomics.waitAsync(this.outcomes.control, 32, 1, MAX_SLEEP_MS) : null
    if (wait?.async) void wait.value.then(wake)
    else setImmediate(wake)
  }

  /**
   * Tells the replica thread that this front end is going to sleep. Returns false, and stays awake, if
   * results of changes are already available.
   */
  private sleep(): boolean {
    this.outcomes.setSleeping(true)
    if (!this.outcomes.available()) return true
    this.outcomes.setSleeping(false)
    return false
  }

  /**
   * Calls `settle` with each change's sequence number and result (APPLIED, REFUSED or UNKNOWN). `settle` must
   * call `release` once it has finished with a change.
   */
  drain(settle: (sequence: number, outcome: number) => void): void {
    const { outcomes, changes } = this
    while (outcomes.next()) {
      const { first, count, outcome } = outcomes
      for (let i = 0; i < count; i++) settle((first + i) | 0, outcome)
    }
    while (this.oldestSequence !== changes.tail && this.slots[this.oldestSequence & changes.mask] === null)
      this.oldestSequence = (this.oldestSequence + 1) | 0
  }

  get(sequence: number): P | null {
    return this.slots[sequence & this.changes.mask]!
  }

  /** Frees the ring slot of a finished change. The slot is reused once all earlier slots are free too. */
  release(sequence: number): void {
    this.slots[sequence & this.changes.mask] = null
  }

  /** Calls `abandon` once for each change that has waited longer than `waitMs`. */
  abandonTimedOut(nowMs: number, waitMs: number, abandon: (change: P) => void): void {
    const { changes } = this
    for (let n = this.oldestSequence; n !== changes.tail; n = (n + 1) | 0) {
      const change = this.get(n)
      if (change === null || change.timedOut) continue
      if (nowMs - change.sinceMs <= waitMs) return
      change.timedOut = true
      abandon(change)
    }
  }
}
