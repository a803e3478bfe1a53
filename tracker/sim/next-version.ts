// A cluster version that only tests have, as the subject of their upgrades. Its one rule holds the setting
// `numwantMax` at a value of its own, so that a table shows whether the rule is active.

import { settingsEntry } from '../swarm/entries/entry.ts'
import type { SwarmMachine } from '../swarm/machine/machine.ts'
import { ClusterVersionUnsupported, MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import type { Store } from '../swarm/table/store.ts'

export const NEXT_CLUSTER_VERSION = MAX_CLUSTER_VERSION + 1
export const NEXT_NUMWANT_MAX = 222

/** Lets all state machines of this thread accept the next cluster version. */
export function acceptNextClusterVersion(): void {
  const { check } = ClusterVersionUnsupported
  ClusterVersionUnsupported.check = (version) => {
    if (version !== NEXT_CLUSTER_VERSION) check(version)
  }
}

/** Adds the rule to a state machine, or to the prototype of all. It is active from `fromVersion`. */
export function addNextRule(machine: SwarmMachine, fromVersion = NEXT_CLUSTER_VERSION): void {
  const { apply } = machine
  machine.apply = function (this: SwarmMachine, index, term, data) {
    apply.call(this, index, term, data)
    const store: Store = Reflect.get(this, 'store')
    if (store.clusterVersion >= fromVersion && store.settings.numwantMax !== NEXT_NUMWANT_MAX)
      apply.call(this, index, term, settingsEntry({ numwantMax: NEXT_NUMWANT_MAX }))
  }
}
