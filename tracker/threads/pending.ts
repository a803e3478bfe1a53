// Tracks an event-loop front end's changes by sequence number, until the replica reports their results.
// Each record stays in its ring slot, where it is reread to build the response.

import { type ChangeCommitResult, OutcomeRing } from './outcome.ts'
import type { FrontEndRingBuffers } from './producer.ts'
import { ChangeRing } from './ring.ts'
import type { SharedReplicaState } from './state.ts'

/**
 * Maximum time that a front end sleeps while it waits for the results of its changes. This bounds the delay
 * from a lost wakeup.
 */
const MAX_SLEEP_AWAITING_COMMIT_MS = 1000

/** The fields that every front end keeps for a request whose change is waiting to be committed. */
export type PendingCommit = {
  readonly submittedAtMs: number
  /**
   * True once the request has timed out. Its ring slot stays occupied until the replica thread reports the
   * result.
   */
  timedOut: boolean
}

export class PendingChanges<P extends PendingCommit> {
  readonly changeRing: ChangeRing
  /** True if changes were added that the replica thread cannot see yet. */
  hasUnpublishedChanges = false
  private readonly commitResultRing: OutcomeRing
  /** Pending changes by ring slot. Null if the slot is free or the change's result has been handled. */
  private readonly pendingChangeBySlot: (P | null)[]
  /** Sequence number of the oldest change that is still pending. */
  private oldestSequence: number
  private isAwaitingResults = false

  constructor(producer: FrontEndRingBuffers) {
    this.changeRing = new ChangeRing(producer.changeRingBuffer)
    this.commitResultRing = new OutcomeRing(producer.commitResultRingBuffer)
    this.pendingChangeBySlot = new Array<P | null>(this.changeRing.slotCount).fill(null)
    this.oldestSequence = this.changeRing.tail
  }

  get capacity(): number {
    return this.changeRing.slotCount
  }

  /** Number of slots in use, from the oldest pending change to the newest. */
  get usedSlotCount(): number {
    return (this.changeRing.tail - this.oldestSequence) | 0
  }

  /**
   * Copies a change record into the next slot of the ring to the replica thread. Returns false if the ring is
   * full.
   */
  tryAddChange(record: Int32Array, change: P): boolean {
    const { changeRing } = this
    if (this.usedSlotCount >= changeRing.slotCount) return false
    changeRing.words.set(record, changeRing.at(changeRing.tail))
    this.pendingChangeBySlot[changeRing.tail & changeRing.indexMask] = change
    changeRing.append(change.submittedAtMs)
    this.hasUnpublishedChanges = true
    return true
  }

  /** Makes the newly added changes visible to the replica thread, and wakes it. */
  publishToReplicaThread(control: SharedReplicaState): void {
    if (!this.hasUnpublishedChanges) return
    this.hasUnpublishedChanges = false
    this.changeRing.publishToConsumer()
    control.wakeReplicaThread(this.usedSlotCount)
  }

  /**
   * Calls `drain` whenever the replica thread reports results, for as long as changes are pending. If `drain`
   * returns true, it is called again on the next event loop iteration.
   */
  watchCommitResults(drain: () => boolean): void {
    if (this.isAwaitingResults || this.usedSlotCount === 0) return
    this.isAwaitingResults = true
    const wake = (): void => {
      this.isAwaitingResults = false
      if (drain()) {
        this.isAwaitingResults = true
        setImmediate(wake)
      } else this.watchCommitResults(drain)
    }
    const wait = this.tryMarkAsleep()
      ? this.commitResultRing.waitForWakeup(MAX_SLEEP_AWAITING_COMMIT_MS)
      : null
    if (wait?.async) void wait.value.then(wake)
    else setImmediate(wake)
  }

  /**
   * Tells the replica thread that this front end is going to sleep. Returns false, and stays awake, if
   * results of changes are already available.
   */
  private tryMarkAsleep(): boolean {
    this.commitResultRing.setFrontEndSleeping(true)
    if (!this.commitResultRing.hasUnreadOutcome()) return true
    this.commitResultRing.setFrontEndSleeping(false)
    return false
  }

  /**
   * Calls `settle` with each change's sequence number and result. `settle` must
   * call `releaseSlot` once it has finished with a change.
   */
  handleCommitResults(settle: (sequence: number, outcome: ChangeCommitResult) => void): void {
    const { commitResultRing, changeRing } = this
    while (commitResultRing.readNextOutcome()) {
      const { firstSequenceNumber, changeCount, outcome } = commitResultRing
      for (let i = 0; i < changeCount; i++) settle((firstSequenceNumber + i) | 0, outcome)
    }
    while (
      this.oldestSequence !== changeRing.tail &&
      this.pendingChangeBySlot[this.oldestSequence & changeRing.indexMask] === null
    )
      this.oldestSequence = (this.oldestSequence + 1) | 0
  }

  pendingChangeAt(sequence: number): P | null {
    return this.pendingChangeBySlot[sequence & this.changeRing.indexMask]!
  }

  /** Frees the ring slot of a finished change. The slot is reused once all earlier slots are free too. */
  releaseSlot(sequence: number): void {
    this.pendingChangeBySlot[sequence & this.changeRing.indexMask] = null
  }

  /** Calls `abandon` once for each change that has waited longer than `waitMs`. */
  abandonTimedOutChanges(nowMs: number, waitMs: number, abandon: (change: P) => void): void {
    const { changeRing } = this
    for (let n = this.oldestSequence; n !== changeRing.tail; n = (n + 1) | 0) {
      const change = this.pendingChangeAt(n)
      if (change === null || change.timedOut) continue
      if (nowMs - change.submittedAtMs <= waitMs) return
      change.timedOut = true
      abandon(change)
    }
  }
}
