// Tests batch deduplication: only a member's next batch number is applied, including when the number wraps
// around.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { EntryApplier } from './apply.ts'

const MEMBER_ID = 2 ** 40 + 5

test("applies a member's batches only in sequence, also when the 32-bit batch number wraps around", () => {
  const limits = tableLimitsForMemory(16 * 1024 * 1024, false)
  const store = new Store(allocateTableBuffers(limits, true))
  const taken: number[] = []
  const log = new EntryApplier(store, {
    onChangesApplied() {},
    onBatch: (_member, _incarnation, number, yes) => yes && taken.push(number),
  })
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
  const writer = new BatchWriter(1024)
  const apply = (number: number): void => {
    writer.beginBatch(MEMBER_ID, 1, number)
    log.apply(batchEntry(0, [writer.bytes()]))
  }
  apply(1)
  for (const last of [2 ** 31 - 2, -2]) {
    store.control.lastBatches[0]!.number = last
    for (const step of [1, 1, 0, 2, 3, 2]) apply((last + step) | 0)
  }
  const round = [2 ** 31 - 1, -(2 ** 31), -(2 ** 31) + 1, -1, 0, 1]
  assert.deepEqual(taken, [1, ...round])
  assert.deepEqual(log.lastBatch(MEMBER_ID), { incarnation: 1, number: 1 })
})
