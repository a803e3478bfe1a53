// Creates a table bootstrapped at the newest cluster version, with its state machine. For tests and fuzzers.

import { bootstrapEntry } from './entries/entry.ts'
import { EntryApplier } from './machine/apply.ts'
import { MAX_CLUSTER_VERSION } from './table/cluster-version.ts'
import { allocateTableBuffers, type TableLimits } from './table/layout.ts'
import { DEFAULT_SETTINGS } from './table/settings.ts'
import { Store } from './table/store.ts'

export function bootstrappedTable(limits: TableLimits): {
  readonly store: Store
  readonly apply: EntryApplier
} {
  const store = new Store(allocateTableBuffers(limits, true))
  const apply = new EntryApplier(store, { onChangesApplied: () => {}, onBatch: () => {} })
  const keys = { hashKey: [1, 2, 3, 4], idKey: [1, 2] } as const
  const bootstrap = {
    clusterId: 'b'.repeat(32),
    ...keys,
    limits,
    settings: DEFAULT_SETTINGS,
    clusterVersion: MAX_CLUSTER_VERSION,
  }
  apply.apply(bootstrapEntry(bootstrap))
  return { store, apply }
}
