// What an administrator's task, such as a restore or a change of passkeys, can do at the leader.

import type { Random } from '@skep/testing/sim/random.ts'
import type { ProposalOutcome } from '../consensus/batches/proposals.ts'
import type { Store } from '../swarm/table/store.ts'
import type { EventKind } from './env/trace.ts'

export type Leader = {
  /** Identifies this run of the leader's process. */
  readonly process: object
  readonly store: Store
  readonly random: Random
  propose(entry: Uint8Array): Promise<ProposalOutcome>
  recordTraceEvent(kind: EventKind, ...numbers: number[]): void
}
