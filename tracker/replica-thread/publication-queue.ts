// Queues torrent publications, which arrive as individual commands, and adds them to the front ends' batches
// under a reserved producer number. Rejects publications when the queue is full.

import type { BatchWriter } from '../swarm/entries/entry.ts'
import {
  APPLIED,
  type ChangeCommitResult,
  COMMIT_OUTCOME_UNKNOWN,
  MOVED,
  REFUSED,
} from '../threads/outcome.ts'

/**
 * The number that marks torrent publications in a batch, in place of a front end's index. It is higher than
 * any such index.
 */
export const PUBLICATIONS_FRONT_END_INDEX = 0xffff
/** Maximum number of torrent publications that are queued or in flight. */
const MAX_PENDING_PUBLICATIONS = 1024

export type PublishOutcome = 'applied' | 'refused' | 'unknown' | 'moved'
type PendingPublication = {
  readonly encodedRecord: Int32Array
  readonly queuedSinceMs: number
  readonly resolve: (result: PublishOutcome) => void
}

const COMMIT_RESULT_NAMES = {
  [APPLIED]: 'applied',
  [REFUSED]: 'refused',
  [COMMIT_OUTCOME_UNKNOWN]: 'unknown',
  [MOVED]: 'moved',
} as const

export class PublicationQueue {
  private queued: PendingPublication[] = []
  /** Sequence number of the oldest queued publication. Wraps around as an int32. */
  private oldestSequence = 0
  private readonly inFlight = new Map<number, PendingPublication>()

  /**
   * Queues a publication and resolves with its outcome. Resolves with 'refused' immediately if the queue is
   * full.
   */
  enqueue(encodedRecord: Int32Array, nowMs: number): Promise<PublishOutcome> {
    if (this.queued.length + this.inFlight.size >= MAX_PENDING_PUBLICATIONS) return Promise.resolve('refused')
    return new Promise((resolve) => this.queued.push({ encodedRecord, queuedSinceMs: nowMs, resolve }))
  }

  get queuedCount(): number {
    return this.queued.length
  }

  /** Arrival time of the oldest queued publication, or Infinity if there is none. */
  get queuedSinceMs(): number {
    return this.queued[0]?.queuedSinceMs ?? Number.POSITIVE_INFINITY
  }

  /** Moves as many queued torrent publications as fit into the batch that will be proposed to Raft. */
  moveQueuedIntoBatch(writer: BatchWriter): {
    readonly frontEndIndex: number
    readonly firstSequenceNumber: number
    readonly changeCount: number
  } {
    const { oldestSequence, queued } = this
    const records = queued.map(({ encodedRecord }) => encodedRecord)
    const changeCount =
      queued.length === 0 ? 0 : writer.addPublications(PUBLICATIONS_FRONT_END_INDEX, records, oldestSequence)
    for (let n = 0; n < changeCount; n++) this.inFlight.set((oldestSequence + n) | 0, queued[n]!)
    this.removeOldestQueued(changeCount)
    return {
      frontEndIndex: PUBLICATIONS_FRONT_END_INDEX,
      firstSequenceNumber: oldestSequence,
      changeCount,
    }
  }

  /**
   * Resolves the promises of `count` in-flight publications, from sequence number `first`, with `outcome`.
   */
  resolveInFlight(first: number, count: number, outcome: ChangeCommitResult): void {
    for (let n = 0; n < count; n++) {
      this.inFlight.get((first + n) | 0)?.resolve(COMMIT_RESULT_NAMES[outcome])
      this.inFlight.delete((first + n) | 0)
    }
  }

  /** Resolves and removes the queued publications that arrived before `beforeMs`. Returns their number. */
  resolveQueued(result: PublishOutcome, beforeMs = Number.POSITIVE_INFINITY): number {
    const count = this.queued.filter(({ queuedSinceMs }) => queuedSinceMs < beforeMs).length
    for (const { resolve } of this.queued.slice(0, count)) resolve(result)
    this.removeOldestQueued(count)
    return count
  }

  private removeOldestQueued(count: number): void {
    this.queued = this.queued.slice(count)
    this.oldestSequence = (this.oldestSequence + count) | 0
  }
}
