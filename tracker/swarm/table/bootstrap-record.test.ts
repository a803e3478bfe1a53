// Tests the schema against which a replica checks the bootstrap record of the cluster that it joins.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as v from 'valibot'
import { bootstrapRecordSchema } from './bootstrap-record.ts'
import { tableLimitsForMemory } from './layout.ts'
import { DEFAULT_SETTINGS } from './settings.ts'

const RECORD = {
  clusterId: 'ab'.repeat(16),
  hashKey: [1, -2, 3, 4],
  idKey: [1, -2],
  limits: tableLimitsForMemory(16 << 20, true),
  settings: DEFAULT_SETTINGS,
  clusterVersion: 7,
}

test('accepts the record of any table size, also with a field of a later release', () => {
  for (const memoryBytes of [16 << 20, 100_000_001, 2 ** 36])
    for (const details of [false, true]) {
      const limits = tableLimitsForMemory(memoryBytes, details)
      assert.ok(v.is(bootstrapRecordSchema, { ...RECORD, limits, shard: 1, later: true }))
    }
})

test('rejects a record with a missing or malformed field', () => {
  const isAccepted = (change: object): boolean => v.is(bootstrapRecordSchema, { ...RECORD, ...change })
  for (const odd of [undefined, null, -1, 1.5, 'x', [], {}]) {
    for (const name of Object.keys(RECORD)) assert.ok(!isAccepted({ [name]: odd }), `${name}: ${odd}`)
    for (const part of ['limits', 'settings'] as const)
      for (const name of Object.keys(RECORD[part]))
        assert.ok(!isAccepted({ [part]: { ...RECORD[part], [name]: odd } }), `${part}.${name}: ${odd}`)
  }
})
