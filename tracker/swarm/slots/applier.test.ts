// Tests that a shard's state has room for any imports. The shard simulator tests valid migrations.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../accounting/fixtures/site.ts'
import { toWords } from '../records/record.ts'
import { ShardApplier } from './applier.ts'
import { decodeShardEntry, NO_PAYLOAD, shardEntry } from './commands.ts'
import { assertForeignEntry } from './foreign-entry.ts'
import { SLOT_COUNT } from './ring/ring.ts'
import { ShardRoutes } from './ring/routes.ts'
import { importsOf, type Topology } from './ring/topology.ts'

const MIGRATION = { from: 0, fromSerial: 0, to: 1, toSerial: 1, attempt: 1, term: 1, slots: [1000] }

for (const [what, excess] of Object.entries({
  'an unknown field': { note: 'x'.repeat(60_000) },
  'repeated slots': { slots: Array(SLOT_COUNT).fill(1000) },
}))
  test(`accepts an import with ${what}, but does not store the excess`, () => {
    const table = new TestSite(bootstrappedStore(SMALL_LIMITS)).applier.tableWriter
    const routes = new ShardRoutes(table.store)
    const applier = new ShardApplier(table, routes)
    applier.bootstrapAsShard(1)
    const shards = [{ id: 1, serial: 1, clusterId: table.store.clusterId, phase: 'active' }]
    applier.apply({ action: 'merge', topology: { version: 1, shards } as unknown as Topology }, NO_PAYLOAD)

    const migration = { ...MIGRATION, ...excess }
    const entry = shardEntry({ action: 'import', migration, index: 0, kind: 'swarms', configVersion: 0 })
    assertForeignEntry(entry)
    applier.apply(...decodeShardEntry(toWords(entry)))
    assert.deepEqual(importsOf(routes.state()), [{ ...MIGRATION, chunks: 1, isOverCapacity: false }])
  })
