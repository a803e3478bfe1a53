// Tests that a shard survives a malformed copy of the configuration. The shard simulator tests valid ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { COPIED_CREDENTIAL } from '../records/credential.ts'
import { wordsOf } from '../records/record.ts'
import { MAX_CREDENTIALS, tableLimitsForMemory } from '../table/layout.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { applyConfigCommand } from './config.ts'

test("ignores a copy of shard 0's credential whose slot is outside the table", () => {
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(16 << 20, false), true))
  const command = { action: 'credentials', after: 0, tag: 0, activeLists: 0 } as const
  for (const slot of [-32, MAX_CREDENTIALS])
    applyConfigCommand(store, command, wordsOf(Object.assign(COPIED_CREDENTIAL.create(), { slot })))
  assert.equal(store.credentials.state.highWater, 0)
})
