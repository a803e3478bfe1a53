// Wraps a simulated member's state machine to report each applied entry and restored snapshot to the
// checkers, and to inject the selected canary.

import type { Replica } from '../../replica/ready-loop/replica.ts'
import type { StateMachine } from '../../replica/ready-loop/state-machine.ts'
import { stateMachineWithInjectedBug, withApplyOrderBugIfSelected } from '../canaries.ts'
import type { NodeEnvironment } from '../host.ts'

/**
 * Wraps a state machine to report to the checkers. `member` returns null during startup, while the member
 * restores its own snapshot.
 */
export const stateMachineWithObserver = (
  environment: NodeEnvironment,
  swarm: StateMachine,
  member: () => { readonly replica: Replica } | null,
): StateMachine => {
  const { invariantObserver } = environment
  const machine = stateMachineWithInjectedBug(environment.injectedBug, environment.store, swarm)
  return withApplyOrderBugIfSelected(environment.injectedBug, {
    apply: (index, term, data) => {
      machine.apply(index, term, data)
      invariantObserver.onEntryApplied(index, term, data)
    },
    onEntriesApplied: (index) => machine.onEntriesApplied(index),
    get oldestNeededIndex() {
      return machine.oldestNeededIndex ?? Number.POSITIVE_INFINITY
    },
    snapshot: () => {
      environment.recordTraceEvent('snapshot', member()?.replica.appliedIndex ?? 0)
      return machine.snapshot()
    },
    restore: async (chunks) => {
      await machine.restore(chunks)
      const installing = member()?.replica.snapshotBeingInstalled ?? null
      if (installing === null) return
      environment.recordTraceEvent('installed', installing.index)
      invariantObserver.onSnapshotRestored(installing.index)
    },
  })
}
