// Tracks standalone proposals (settings, access lists, membership) until their outcome is known. A proposal
// is reported as rejected only once another entry is applied at its index. If that cannot be determined, the
// outcome is 'unknown'.

import type { Entry } from '@skep/raft'
import { ENTRY_NORMAL } from '@skep/raft'

export type Outcome = 'committed' | 'refused' | 'unknown'
type OutcomeCallback = (outcome: Outcome) => void
type PendingProposal = { readonly index: number; readonly term: number; readonly done: OutcomeCallback }

export class Proposals {
  /** Proposals since the last Ready, in order. `done` is null if the outcome is tracked elsewhere. */
  private unindexed: { readonly term: number; readonly change: boolean; readonly done: OutcomeCallback | null }[] = []
  private readonly waiting: PendingProposal[] = []

  /** Records a proposal that the core accepted in `term`. `change` is true for a configuration change. */
  recordAccepted(term: number, change: boolean, done: OutcomeCallback | null): void {
    this.unindexed.push({ term, change, done })
  }

  /**
   * Matches new proposals to the entries of a Ready to learn their indexes. Only a term's leader creates its
   * entries, so they appear in proposal order.
   */
  assignIndexes(entries: readonly Entry[]): void {
    if (this.unindexed.length === 0) return
    const at = new Map<string, number>()
    for (const { term, change, done } of this.unindexed) {
      const key = `${term} ${change}`
      const from = at.get(key) ?? 0
      const found = entries.findIndex((e, i) => i >= from && e.term === term && isOurs(e, change))
      at.set(key, found < 0 ? entries.length : found + 1)
      if (done === null) continue
      // The entry was overwritten before this Ready, but it may already have been sent to followers.
      if (found < 0) done('unknown')
      else this.waiting.push({ index: entries[found]!.index, term, done })
    }
    this.unindexed = []
    this.waiting.sort((a, b) => a.index - b.index)
  }

  /** Resolves the proposals up to an applied entry. */
  resolveApplied(index: number, term: number): void {
    for (let w = this.waiting[0]; w !== undefined && w.index <= index; w = this.waiting[0]) {
      this.waiting.shift()
      // Another term's entry is at its index, so the proposal can never commit.
      w.done(w.index === index && w.term === term ? 'committed' : 'refused')
    }
  }

  /** Resolves the proposals up to `index` as 'unknown', because a snapshot skipped their entries. */
  skip(index: number): void {
    while (this.waiting[0] !== undefined && this.waiting[0].index <= index)
      this.waiting.shift()!.done('unknown')
  }

  /** Resolves all pending proposals as 'unknown'. */
  abandon(): void {
    for (const w of this.waiting.splice(0)) w.done('unknown')
    this.unindexed = this.unindexed.map((u) => {
      u.done?.('unknown')
      return { ...u, done: null }
    })
  }
}

/**
 * Returns true if the entry can be a proposal of that kind. A new leader's empty entry is not a proposal. An
 * empty configuration change is one: it leaves a joint configuration.
 */
const isOurs = (entry: Entry, change: boolean): boolean =>
  change ? entry.type !== ENTRY_NORMAL : entry.type === ENTRY_NORMAL && entry.data.byteLength > 0
