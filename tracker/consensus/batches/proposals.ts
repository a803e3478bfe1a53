// Tracks the proposals that are not batched (settings, access lists, membership) until their outcome is
// known. A proposal is reported as rejected only once another entry is applied at its index. If that cannot
// be determined, the outcome is 'unknown'.

import type { Entry } from '@skep/raft'
import { ENTRY_NORMAL } from '@skep/raft'

export type ProposalOutcome = 'committed' | 'refused' | 'unknown'
type OutcomeCallback = (outcome: ProposalOutcome) => void
type PendingProposal = { readonly index: number; readonly term: number; readonly onOutcome: OutcomeCallback }

export class PendingProposals {
  /**
   * Proposals whose log index is not known yet, in order. The Raft core's next Ready reveals the index.
   * `onOutcome` is null if the outcome is tracked elsewhere.
   */
  private proposalsAwaitingIndex: {
    readonly term: number
    readonly isConfChange: boolean
    readonly onOutcome: OutcomeCallback | null
  }[] = []
  private readonly awaitingCommit: PendingProposal[] = []

  /** Records a proposal that the Raft core accepted in `term`, so that its outcome can be reported. */
  recordAccepted(term: number, isConfChange: boolean, onOutcome: OutcomeCallback | null): void {
    this.proposalsAwaitingIndex.push({ term, isConfChange, onOutcome })
  }

  /**
   * Matches new proposals to the entries of a Ready to learn their indexes. Only a term's leader creates its
   * entries, so they appear in proposal order.
   */
  assignLogIndexes(entries: readonly Entry[]): void {
    if (this.proposalsAwaitingIndex.length === 0) return
    const at = new Map<string, number>()
    for (const { term, isConfChange, onOutcome } of this.proposalsAwaitingIndex) {
      const key = `${term} ${isConfChange}`
      const from = at.get(key) ?? 0
      const found = entries.findIndex(
        (e, i) => i >= from && e.term === term && matchesProposalKind(e, isConfChange),
      )
      at.set(key, found < 0 ? entries.length : found + 1)
      if (onOutcome === null) continue
      // If the proposed entry is not in this Ready, it was overwritten, but followers may already have it.
      if (found < 0) onOutcome('unknown')
      else this.awaitingCommit.push({ index: entries[found]!.index, term, onOutcome })
    }
    this.proposalsAwaitingIndex = []
    this.awaitingCommit.sort((a, b) => a.index - b.index)
  }

  /** Reports the outcome of each proposal whose index is at most that of the entry just applied. */
  resolveUpTo(index: number, term: number): void {
    for (let w = this.awaitingCommit[0]; w !== undefined && w.index <= index; w = this.awaitingCommit[0]) {
      this.awaitingCommit.shift()
      // If an entry of another term is at the proposal's index, the proposal can never commit.
      w.onOutcome(w.index === index && w.term === term ? 'committed' : 'refused')
    }
  }

  /** Resolves the proposals up to `index` as 'unknown', because a snapshot skipped their entries. */
  resolveAsUnknownUpTo(index: number): void {
    while (this.awaitingCommit[0] !== undefined && this.awaitingCommit[0].index <= index)
      this.awaitingCommit.shift()!.onOutcome('unknown')
  }

  /** Resolves all pending proposals as 'unknown'. */
  resolveAllAsUnknown(): void {
    for (const w of this.awaitingCommit.splice(0)) w.onOutcome('unknown')
    this.proposalsAwaitingIndex = this.proposalsAwaitingIndex.map((u) => {
      u.onOutcome?.('unknown')
      return { ...u, onOutcome: null }
    })
  }
}

/**
 * Returns true if the entry can stem from a proposal of the given kind: a configuration change or a normal
 * entry. A new leader's empty entry is not a proposal, but an empty configuration change is one.
 */
function matchesProposalKind(entry: Entry, change: boolean): boolean {
  return change ? entry.type !== ENTRY_NORMAL : entry.type === ENTRY_NORMAL && entry.data.byteLength > 0
}
