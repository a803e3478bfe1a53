// Wraps a simulated member's state machine to report each applied entry and restored snapshot to the
// checkers, and to inject the selected canary.

import type { Replica } from '../../replica/ready-loop/replica.ts'
import type { StateMachine } from '../../replica/ready-loop/state-machine.ts'
import { canaryMachine, canaryOrder } from '../canaries.ts'
import type { NodeEnvironment } from '../host.ts'

/**
 * Wraps a state machine to report to the checkers. `member` returns null during startup, while the member
 * restores its own snapshot.
 */
export const observedMachine = (
  environment: NodeEnvironment,
  swarm: StateMachine,
  member: () => { readonly replica: Replica } | null,
): StateMachine => {
  const { observer } = environment
  const machine = canaryMachine(environment.canary, environment.store, swarm)
  return canaryOrder(environment.canary, {
    apply: (index, term, data) => {
      machine.apply(index, term, data)
      observer.applied(index, term, data)
    },
    applied: (index) => machine.applied(index),
    get oldestNeededIndex() {
      return machine.oldestNeededIndex ?? Number.POSITIVE_INFINITY
    },
    snapshot: () => {
      environment.note('snapshot', member()?.replica.applied ?? 0)
      return machine.snapshot()
    },
    restore: async (chunks) => {
      await machine.restore(chunks)
      const installing = member()?.replica.installing ?? null
      if (installing === null) return
      environment.note('installed', installing.index)
      observer.restored(installing.index)
    },
  })
}
