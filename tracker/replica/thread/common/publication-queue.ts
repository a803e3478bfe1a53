// Queues torrent publications, which arrive as individual commands, and adds them to the front ends' batches
// under a reserved producer number. Rejects publications when the queue is full.

import type { BatchWriter } from '../../../swarm/entries/entry.ts'
import {
  APPLIED,
  type ChangeCommitResult,
  COMMIT_OUTCOME_UNKNOWN,
  MOVED,
  REFUSED,
} from '../../../threads/outcome.ts'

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
  readonly resolveWithOutcome: (result: PublishOutcome) => void
}

const COMMIT_RESULT_NAMES = {
  [APPLIED]: 'applied',
  [REFUSED]: 'refused',
  [COMMIT_OUTCOME_UNKNOWN]: 'unknown',
  [MOVED]: 'moved',
} as const

export class PublicationQueue {
  private queuedPublications: PendingPublication[] = []
  /** Sequence number of the oldest queued publication. Wraps around as an int32. */
  private oldestQueuedSequenceNumber = 0
  private readonly inFlightBySequenceNumber = new Map<number, PendingPublication>()

  /**
   * Queues a publication and resolves with its outcome. Resolves with 'refused' immediately if the queue is
   * full.
   */
  enqueuePublication(encodedRecord: Int32Array, nowMs: number): Promise<PublishOutcome> {
    if (this.queuedPublications.length + this.inFlightBySequenceNumber.size >= MAX_PENDING_PUBLICATIONS)
      return Promise.resolve('refused')
    return new Promise((resolveWithOutcome) =>
      this.queuedPublications.push({ encodedRecord, queuedSinceMs: nowMs, resolveWithOutcome }),
    )
  }

  get queuedCount(): number {
    return this.queuedPublications.length
  }

  /** Arrival time of the oldest queued publication, or Infinity if there is none. */
  get queuedSinceMs(): number {
    return this.queuedPublications[0]?.queuedSinceMs ?? Number.POSITIVE_INFINITY
  }

  /** Moves as many queued torrent publications as fit into the batch that will be proposed to Raft. */
  moveQueuedIntoBatch(writer: BatchWriter): {
    readonly frontEndIndex: number
    readonly firstSequenceNumber: number
    readonly changeCount: number
  } {
    const { oldestQueuedSequenceNumber, queuedPublications } = this
    const records = queuedPublications.map(({ encodedRecord }) => encodedRecord)
    const changeCount =
      queuedPublications.length === 0
        ? 0
        : writer.addPublications(PUBLICATIONS_FRONT_END_INDEX, records, oldestQueuedSequenceNumber)
    for (let n = 0; n < changeCount; n++)
      this.inFlightBySequenceNumber.set((oldestQueuedSequenceNumber + n) | 0, queuedPublications[n]!)
    this.removeOldestQueued(changeCount)
    return {
      frontEndIndex: PUBLICATIONS_FRONT_END_INDEX,
      firstSequenceNumber: oldestQueuedSequenceNumber,
      changeCount,
    }
  }

  /**
   * Resolves the promises of `count` in-flight publications, from sequence number `first`, with `outcome`.
   */
  resolveInFlight(first: number, count: number, outcome: ChangeCommitResult): void {
    for (let n = 0; n < count; n++) {
      this.inFlightBySequenceNumber.get((first + n) | 0)?.resolveWithOutcome(COMMIT_RESULT_NAMES[outcome])
      this.inFlightBySequenceNumber.delete((first + n) | 0)
    }
  }

  /** Resolves and removes the queued publications that arrived before `beforeMs`. Returns their number. */
  resolveQueued(result: PublishOutcome, beforeMs = Number.POSITIVE_INFINITY): number {
    const count = this.queuedPublications.filter(({ queuedSinceMs }) => queuedSinceMs < beforeMs).length
    for (const { resolveWithOutcome } of this.queuedPublications.slice(0, count)) resolveWithOutcome(result)
    this.removeOldestQueued(count)
    return count
  }

  private removeOldestQueued(count: number): void {
    this.queuedPublications = this.queuedPublications.slice(count)
    this.oldestQueuedSequenceNumber = (this.oldestQueuedSequenceNumber + count) | 0
  }
}
