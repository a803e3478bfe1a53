// Tests the changes that take several log entries.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create } from '@bufbuild/protobuf'
import { Code } from '@connectrpc/connect'
import { ImportCompletionsRequestSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { bootstrappedTable } from '../../swarm/fixtures/bootstrap.ts'
import { toBytes, toWords } from '../../swarm/records/record.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import * as access from '../../swarm/table/access.ts'
import { tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { createClusterStateEditor } from './changes.ts'
import { importCompletions, MAX_COUNTS_PER_IMPORT } from './import-completions.ts'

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
  assert.equal([...access.changedAccessRecords(store, -1, LENGTH)].length, fullSteps / 2 + 1)
})

/** Returns an editor that refuses one entry, counted from 0. */
function editorThatRefuses(refused: number) {
  const { store, apply } = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
  let count = 0
  return createClusterStateEditor(store, async (entry) => {
    if (count++ === refused) return 'refused'
    apply.apply(entry)
    return 'committed'
  })
}

test('each call of a passkey import can be repeated after any refusal', async () => {
  // The first call takes two entries, and each other call one.
  for (const refused of [0, 1, 2, 3]) {
    const { credentials } = editorThatRefuses(refused)
    let progress = { importId: 0 }
    let refusals = 0
    for (const name of ['ada', 'bob', 'eve']) {
      const rows = [{ name, passkey: `passkey-of-${name}`, line: 0 }]
      const batch = { importId: progress.importId, rows, isLast: name === 'eve' }
      for (progress = await credentials.importPasskeys(batch); progress.kind === 'refused'; refusals++)
        progress = await credentials.importPasskeys(batch)
      assert.equal(progress.kind, 'done', progress.reason)
    }
    assert.deepEqual({ refusals, stagedRows: progress.stagedRows }, { refusals: 1, stagedRows: 3 })
  }
})

test('an import of counts says if only a part was applied', async (t) => {
  const counts = Array.from({ length: MAX_COUNTS_PER_IMPORT }, (_, i) => ({
    infoHash: infoHashes(i, 1),
    completed: 1,
  }))
  const request = create(ImportCompletionsRequestSchema, { counts })
  await assert.rejects(importCompletions(editorThatRefuses(0), request), { code: Code.Unavailable })
  await assert.rejects(importCompletions(editorThatRefuses(1), request), {
    code: Code.DeadlineExceeded,
    message: /only a part of the change was applied/,
  })
  const editor = editorThatRefuses(-1)
  t.mock.method(ShardRoutes.prototype, 'servesInfoHash', () => editor.store.torrentCount === 0)
  await assert.rejects(importCompletions(editor, request), /only a part .* a torrent is moving/)
})
