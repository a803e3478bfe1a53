// Queues torrent publications, which arrive as individual commands, and adds them to the front ends' batches
// under a reserved producer number. Rejects publications when the queue is full.

import type { BatchWriter } from '../../../swarm/entries/entry.ts'
import { APPLIED, type Outcome, REFUSED, UNKNOWN } from '../../../threads/outcome.ts'

/**
 * The number that marks torrent publications in a batch, in place of a front end's index. It is higher than
 * any such index.
 */
export const PUBLICATION_PRODUCER_NUMBER = 0xffff
/** Maximum number of torrent publications that are queued or in flight. */
const MAX_PENDING_PUBLICATIONS = 1024

export type PublishOutcome = 'applied' | 'refused' | 'unknown'
type PendingPublication = {
  readonly record: Int32Array
  readonly sinceMs: number
  readonly done: (result: PublishOutcome) => void
}

const OUTCOME_NAMES = { [APPLIED]: 'applied', [REFUSED]: 'refused', [UNKNOWN]: 'unknown' } as const

export class PublicationQueue {
  private queuedPublications: PendingPublication[] = []
  /** Sequence number of the oldest queued publication. Wraps around as an int32. */
  private oldestSequence = 0
  private readonly sentPublications = new Map<number, PendingPublication>()

  /**
   * Queues a publication and resolves with its outcome. Resolves with 'refused' immediately if the queue is
   * full.
   */
  add(record: Int32Array, nowMs: number): Promise<PublishOutcome> {
    if (this.queuedPublications.length + this.sentPublications.size >= MAX_PENDING_PUBLICATIONS)
      return Promise.resolve('refused')
    return new Promise((done) => this.queuedPublications.push({ record, sinceMs: nowMs, done }))
  }

  get count(): number {
    return this.queuedPublications.length
  }

  /** Arrival time of the oldest queued publication, or Infinity if there is none. */
  get sinceMs(): number {
    return this.queuedPublications[0]?.sinceMs ?? Number.POSITIVE_INFINITY
  }

  /** Moves as many queued publications as fit into the batch. */
  addTo(writer: BatchWriter): { readonly producer: number; readonly first: number; readonly count: number } {
    const { oldestSequence, queuedPublications } = this
    const records = queuedPublications.map(({ record }) => record)
    const count =
      queuedPublications.length === 0
        ? 0
        : writer.addPublications(PUBLICATION_PRODUCER_NUMBER, records, oldestSequence)
    for (let n = 0; n < count; n++)
      this.sentPublications.set((oldestSequence + n) | 0, queuedPublications[n]!)
    this.drop(count)
    return { producer: PUBLICATION_PRODUCER_NUMBER, first: oldestSequence, count }
  }

  /**
   * Resolves the promises of `count` in-flight publications, from sequence number `first`, with `outcome`.
   */
  resolve(first: number, count: number, outcome: Outcome): void {
    for (let n = 0; n < count; n++) {
      this.sentPublications.get((first + n) | 0)?.done(OUTCOME_NAMES[outcome])
      this.sentPublications.delete((first + n) | 0)
    }
  }

  /** Resolves and removes the queued publications that arrived before `beforeMs`. Returns their number. */
  resolveQueued(result: PublishOutcome, beforeMs = Number.POSITIVE_INFINITY): number {
    const count = this.queuedPublications.filter(({ sinceMs }) => sinceMs < beforeMs).length
    for (const { done } of this.queuedPublications.slice(0, count)) done(result)
    this.drop(count)
    return count
  }

  private drop(count: number): void {
    this.queuedPublications = this.queuedPublications.slice(count)
    this.oldestSequence = (this.oldestSequence + count) | 0
  }
}
