// Tests table views created before bootstrap. Front ends open theirs before the replica has joined a cluster.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { MAX_CLUSTER_VERSION } from './cluster-version.ts'
import { tableLimitsForMemory } from './layout.ts'
import { DEFAULT_SETTINGS } from './settings.ts'
import { allocateTableBuffers, Store } from './store.ts'

test('a `Store` created before bootstrap computes the same hashes as one created after it', () => {
  const limits = tableLimitsForMemory(16 * 1024 * 1024, false)
  const buffers = allocateTableBuffers(limits, true)
  const early = new Store(buffers)
  const log = new EntryApplier(new Store(buffers), { onChangesApplied() {}, onBatch() {} })
  const clusterId = 'c'.repeat(32)
  log.apply(
    bootstrapEntry({
      clusterId,
      hashKey: [1, 2, 3, 4],
      idKey: [1, 2],
      limits,
      settings: DEFAULT_SETTINGS,
      clusterVersion: MAX_CLUSTER_VERSION,
    }),
  )
  const late = new Store(buffers)
  const infoHash = Int32Array.of(1, 2, 3, 4, 5)
  assert.equal(early.hashInfoHash(infoHash, 0), late.hashInfoHash(infoHash, 0))
  assert.equal(early.peers4.hashLookupKey(), late.peers4.hashLookupKey())
})
