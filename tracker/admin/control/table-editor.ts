// The interface through which administrative changes reach the Raft log, and their outcomes.

import type { ConcurrencyLimit } from '@skep/runtime/concurrency.ts'
import type { ProposalOutcome } from '../../consensus/batches/proposals.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Outcome of an administrative change. */
export type AdminChangeResult =
  | { readonly kind: 'done' }
  /** The request was rejected, and retrying it unchanged will not help. */
  | { readonly kind: 'invalid' | 'conflict' | 'full' | 'missing'; readonly reason: string }
  /** The change was not applied, for example because this replica is a follower. A retry may succeed. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** The change may or may not have been applied. */
  | { readonly kind: 'unknown'; readonly reason: string }

export type AdminChangeFailure = Exclude<AdminChangeResult, { kind: 'done' }>

/** Returns the outcome of a change whose later log entry has failed. */
export function partlyApplied({ reason }: AdminChangeFailure, advice: string): AdminChangeFailure {
  return { kind: 'unknown', reason: `only a part of the change was applied, so ${advice}: ${reason}` }
}

export type ProposeEntry = (entry: Uint8Array) => Promise<ProposalOutcome>

/** The swarm table, and the functions that run changes one at a time and commit them to the Raft log. */
export type TableEditor = {
  readonly store: Store
  readonly runExclusively: ConcurrencyLimit
  readonly commitEntry: (entry: Uint8Array) => Promise<AdminChangeResult>
}
