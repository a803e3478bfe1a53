// Tests the steps in which a long access list is changed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../../swarm/fixtures/bootstrap.ts'
import { toBytes, toWords } from '../../swarm/records/record.ts'
import * as access from '../../swarm/table/access.ts'
import { tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { createClusterStateEditor } from './changes.ts'

const { ALLOW_LIST, DENY_LIST, INFO_HASHES_PER_STEP } = access
const LENGTH = access.MAX_INFO_HASHES_PER_ENTRY + 1

function infoHashes(first: number, count: number): Uint8Array {
  return toBytes(Int32Array.from({ length: 5 * count }, (_, i) => 5 * first + i))
}

test('a long list is replaced, compared and copied to a shard in short steps', async () => {
  const { store, apply } = bootstrappedTable(tableLimitsForMemory(128 << 20, false))
  let largestChange = 0
  const editor = createClusterStateEditor(store, async (entry) => {
    const before = access.accessEntryCount(store)
    apply.apply(entry)
    largestChange = Math.max(largestChange, Math.abs(access.accessEntryCount(store) - before))
    return 'committed'
  })
  const [first, second] = [infoHashes(0, LENGTH), infoHashes(LENGTH - 1, LENGTH)]
  await editor.changeAccessList(DENY_LIST, 'add', null, infoHashes(0, 2))
  for (const list of [first, second])
    assert.deepEqual(await editor.changeAccessList(ALLOW_LIST, 'replace', null, list), { kind: 'done' })
  assert.equal(largestChange, INFO_HASHES_PER_STEP)
  assert.deepEqual(access.copyAccessList(store, ALLOW_LIST).sort(), toWords(second))
  assert.deepEqual(access.copyAccessList(store, DENY_LIST), toWords(infoHashes(0, 2)))
  assert.equal(await editor.isAccessListEqual(ALLOW_LIST, second), true)
  assert.equal(await editor.isAccessListEqual(ALLOW_LIST, infoHashes(LENGTH, LENGTH)), false)

  const fullSteps = Math.floor(LENGTH / INFO_HASHES_PER_STEP)
  assert.equal([...access.compareAccessList(store, ALLOW_LIST, new Int32Array())].length, fullSteps)
  assert.equal([...access.changedAccessRecords(store, -1, LENGTH)].length, fullSteps + 1)
})
