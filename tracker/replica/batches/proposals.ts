// Tracks the proposals that are not batched (settings, access lists, membership) until their outcome is
// known. A proposal is reported as rejected only once another entry is applied at its index. If that cannot
// be determined, the outcome is 'unknown'.

import type { Entry } from '@skep/raft'
import { ENTRY_NORMAL } from '@skep/raft'

export type Outcome = 'committed' | 'refused' | 'unknown'
type OutcomeCallback = (outcome: Outcome) => void
type PendingProposal = { readonly index: number; readonly term: number; readonly done: OutcomeCallback }

export class Proposals {
  /**
   * Proposals whose log index is not known yet, in order. The core's next Ready reveals it. `done` is null if
   * the outcome is tracked elsewhere.
   */
  private awaitingIndex: {
    readonly term: number
    readonly change: boolean
    readonly done: OutcomeCallback | null
  }[] = []
  private readonly awaitingCommit: PendingProposal[] = []

  /** Records a proposal that the core accepted in `term`. `change` is true for a configuration change. */
  recordAccepted(term: number, change: boolean, done: OutcomeCallback | null): void {
    this.awaitingIndex.push({ term, change, done })
  }

  /**
   * Matches new proposals to the entries of a Ready to learn their indexes. Only a term's leader creates its
   * entries, so they appear in proposal order.
   */
  assignIndexes(entries: readonly Entry[]): void {
    if (this.awaitingIndex.length === 0) return
    const at = new Map<string, number>()
    for (const { term, change, done } of this.awaitingIndex) {
      const key = `${term} ${change}`
      const from = at.get(key) ?? 0
      const found = entries.findIndex(
        (e, i) => i >= from && e.term === term && matchesProposalKind(e, change),
      )
      at.set(key, found < 0 ? entries.length : found + 1)
      if (done === null) continue
      // The entry was overwritten before this Ready, but it may already have been sent to followers.
      if (found < 0) done('unknown')
      else this.awaitingCommit.push({ index: entries[found]!.index, term, done })
    }
    this.awaitingIndex = []
    this.awaitingCommit.sort((a, b) => a.index - b.index)
  }

  /** Reports the outcome of each proposal whose index is at most that of the entry just applied. */
  resolveApplied(index: number, term: number): void {
    for (let w = this.awaitingCommit[0]; w !== undefined && w.index <= index; w = this.awaitingCommit[0]) {
      this.awaitingCommit.shift()
      // Another term's entry is at its index, so the proposal can never commit.
      w.done(w.index === index && w.term === term ? 'committed' : 'refused')
    }
  }

  /** Resolves the proposals up to `index` as 'unknown', because a snapshot skipped their entries. */
  skip(index: number): void {
    while (this.awaitingCommit[0] !== undefined && this.awaitingCommit[0].index <= index)
      this.awaitingCommit.shift()!.done('unknown')
  }

  /** Resolves all pending proposals as 'unknown'. */
  abandon(): void {
    for (const w of this.awaitingCommit.splice(0)) w.done('unknown')
    this.awaitingIndex = this.awaitingIndex.map((u) => {
      u.done?.('unknown')
      return { ...u, done: null }
    })
  }
}

/**
 * Returns true if the entry can be a proposed configuration change (if `change`) or a normal proposal. A new
 * leader's empty entry is not a proposal. An empty configuration change is one: it leaves a joint
 * configuration.
 */
const matchesProposalKind = (entry: Entry, change: boolean): boolean =>
  change ? entry.type !== ENTRY_NORMAL : entry.type === ENTRY_NORMAL && entry.data.byteLength > 0
