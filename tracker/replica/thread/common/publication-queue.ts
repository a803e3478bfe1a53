// Queues torrent publications, which arrive as individual commands, and adds them to the front ends' batches
// under a reserved producer number. Rejects publications when the queue is full.

import type { BatchWriter } from '../../../swarm/entries/entry.ts'
import { APPLIED, type Outcome, REFUSED, UNKNOWN } from '../../../threads/outcome.ts'

/** Producer number of publications in a batch. It is higher than that of any ring. */
export const PUBLISHER = 0xffff
/** Maximum number of publications that are queued or in flight. */
const MAX_PENDING_PUBLICATIONS = 1024

export type PublishOutcome = 'applied' | 'refused' | 'unknown'
type Waiting = {
  readonly record: Int32Array
  readonly sinceMs: number
  readonly done: (result: PublishOutcome) => void
}

const OUTCOME_NAMES = { [APPLIED]: 'applied', [REFUSED]: 'refused', [UNKNOWN]: 'unknown' } as const

export class PublicationQueue {
  private waiting: Waiting[] = []
  /** Sequence number of the oldest queued publication. Wraps around as an int32. */
  private first = 0
  private readonly sent = new Map<number, Waiting>()

  /**
   * Queues a publication and resolves with its outcome. Resolves with 'refused' immediately if the queue is
   * full.
   */
  add(record: Int32Array, nowMs: number): Promise<PublishOutcome> {
    if (this.waiting.length + this.sent.size >= MAX_PENDING_PUBLICATIONS) return Promise.resolve('refused')
    return new Promise((done) => this.waiting.push({ record, sinceMs: nowMs, done }))
  }

  get count(): number {
    return this.waiting.length
  }

  /** Arrival time of the oldest queued publication, or Infinity if there is none. */
  get sinceMs(): number {
    return this.waiting[0]?.sinceMs ?? Number.POSITIVE_INFINITY
  }

  /** Moves as many queued publications as fit into the batch. */
  addTo(writer: BatchWriter): { readonly producer: number; readonly first: number; readonly count: number } {
    const { first, waiting } = this
    const records = waiting.map(({ record }) => record)
    const count = waiting.length === 0 ? 0 : writer.addPublications(PUBLISHER, records, first)
    for (let n = 0; n < count; n++) this.sent.set((first + n) | 0, waiting[n]!)
    this.drop(count)
    return { producer: PUBLISHER, first, count }
  }

  /** Resolves in-flight publications with their outcome. */
  resolve(first: number, count: number, outcome: Outcome): void {
    for (let n = 0; n < count; n++) {
      this.sent.get((first + n) | 0)?.done(OUTCOME_NAMES[outcome])
      this.sent.delete((first + n) | 0)
    }
  }

  /** Resolves and removes the queued publications that arrived before `beforeMs`. Returns their number. */
  resolveQueued(result: PublishOutcome, beforeMs = Number.POSITIVE_INFINITY): number {
    const count = this.waiting.filter(({ sinceMs }) => sinceMs < beforeMs).length
    for (const { done } of this.waiting.slice(0, count)) done(result)
    this.drop(count)
    return count
  }

  private drop(count: number): void {
    this.waiting = this.waiting.slice(count)
    this.first = (this.first + count) | 0
  }
}
