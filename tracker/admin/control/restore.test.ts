// Tests the checks that a leader makes during a restore. restore-checks.slow.test.ts covers real processes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RECORDS_PER_STEP } from '@skep/wire/steps.ts'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../../swarm/accounting/fixtures/site.ts'
import { backupOf } from '../../swarm/backup/fixtures/backup.ts'
import { encodeName } from '../../swarm/credentials/credentials.ts'
import { restoreStepEntry } from '../../swarm/entries/entry.ts'
import { CREDENTIAL } from '../../swarm/records/credential.ts'
import { toBytes } from '../../swarm/records/record.ts'
import { SESSIONS_CHUNK_MARKER } from '../../swarm/snapshot/restore-chunks.ts'
import { createRestoreFunction } from './restore.ts'

/**
 * Restores a backup with one peer each of `ada` and `solo` into a new site. In the backup, ada has `name`.
 */
async function restore(name: string, freeBytes: bigint, previewSteps = 0) {
  const torrents = (previewSteps + 1) * RECORDS_PER_STEP
  const [source, target] = [new TestSite(), new TestSite(bootstrappedStore({ ...SMALL_LIMITS, torrents }))]
  target.store.control.torrentHighWater = previewSteps * RECORDS_PER_STEP
  source.announce({ event: 'started' }, { user: 'ada' }, { user: 'solo', peerId: 2, port: 2 })
  const { chunks } = backupOf(source.store)
  const wordsOf = (kind: string) => chunks.find((chunk) => chunk.kind === kind)!.words
  wordsOf('credentials').set(encodeName(name), CREDENTIAL.offsets.name)
  const requests = [
    { chunk: toBytes(wordsOf('swarms')), credentials: toBytes(wordsOf('credentials')) },
    { chunk: toBytes(Int32Array.of(SESSIONS_CHUNK_MARKER, ...wordsOf('sessions'))) },
    { chunk: new Uint8Array(), chunkCount: 2 },
  ].map((request) => ({ replaceClusterId: '', withPreview: previewSteps > 0, ...request }))
  const propose = async (entry: Uint8Array) => {
    target.applier.apply(entry)
    while (target.store.control.isRestoring) target.applier.apply(restoreStepEntry())
    return 'committed' as const
  }
  // Each turn of the event loop takes 25 s of cluster time.
  let turn = setImmediate(function passTime() {
    target.advanceSeconds(25)
    turn = setImmediate(passTime)
  })
  const run = createRestoreFunction(target.store, propose, async () => '')
  const result = await run(ReadableStream.from(requests), freeBytes).finally(() => clearImmediate(turn))
  return {
    result,
    peers: [target.store.peerCount, target.totalsOf('ada').peers, target.totalsOf('solo').peers],
  }
}

test("a restored peer counts for its passkey only if the passkey's number has the same name here", async () => {
  assert.deepEqual(await restore('ada', 10_000n), {
    result: { kind: 'done', lostCounts: 0 },
    peers: [2, 1, 1],
  })
  assert.deepEqual(await restore('eve', 10_000n), {
    result: { kind: 'done', lostCounts: 0 },
    peers: [2, 0, 1],
  })
})

test('a restore takes effect after a preview that takes minutes, as that of a huge table does', async () => {
  const { result, peers } = await restore('ada', 10_000n, 8)
  assert.deepEqual([result.kind, peers], ['done', [2, 1, 1]])
})

test('a restore is refused if the disk has less than three times its size free', async () => {
  const { result, peers } = await restore('ada', 500n)
  assert.match('reason' in result ? result.reason : '', /500 B free.*nothing was replaced/)
  assert.deepEqual(peers, [0, 0, 0])
})
