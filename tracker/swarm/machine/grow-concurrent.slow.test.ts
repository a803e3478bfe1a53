// Tests that another thread reads correct records while the state machine applies announces and grows the
// table. The reader (fixtures/growth-reader.ts) never pauses. The state machine waits for it in the middle of
// each part's growth, so that the two overlap however the threads are scheduled.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../accounting/fixtures/site.ts'
import { changeHybridPairs } from '../accounting/hybrid-pairs.ts'
import { addCredentialEntry } from '../credentials/credential-entry.ts'
import { growthEntry, settingsEntry } from '../entries/entry.ts'
import type { Store } from '../table/store.ts'
import * as reader from './fixtures/growth-reader.ts'

const { PROGRESS } = reader
/** Each of these sizes doubles the hash tables and the rings. */
const SIZES_MIB = [2, 3, 5]
const FIRST_PAUSE_AT_WRITE = 200
const WRITES_BETWEEN_PAUSES = 2000
const HANG_TIMEOUT_MS = 60_000

test('a second thread reads only correct records while the table grows', async (t) => {
  const site = newSite()
  const { store } = site
  const progress = new Int32Array(new SharedArrayBuffer(4 * Object.keys(PROGRESS).length))
  const uploads: number[] = []
  fill(site, uploads, progress)
  const workerData = { buffers: store.buffers, progress }
  const worker = new Worker(new URL('./fixtures/growth-reader.ts', import.meta.url), { workerData })
  t.after(() => worker.terminate())

  for (const memoryMiB of SIZES_MIB) {
    const parts = [store.sessions, store.runs, store.hybridPairs, store.transfers, store.presenceLines]
    const capacities = parts.map(({ capacity }) => capacity)
    const pausedRegions = growWithPauses(site, memoryMiB, () => awaitReader(store, progress))
    for (const [i, { region, capacity }] of parts.entries()) {
      assert.equal(capacity, 2 * capacities[i]!)
      assert.ok(pausedRegions.has(region.name), `no read has overlapped the growth of ${region.name}`)
    }
    if (memoryMiB !== SIZES_MIB.at(-1)) fill(site, uploads, progress)
    awaitReader(store, progress)
  }
  Atomics.store(progress, PROGRESS.isDone, 1)
  // This rejects with the reader's failed assertion.
  await once(worker, 'exit')
})

function newSite(): TestSite {
  const site = new TestSite(bootstrappedStore({ ...SMALL_LIMITS, details: true }, SIZES_MIB.at(-1)))
  site.applier.apply(settingsEntry({ presence: true }))
  const common = { createdAtSeconds: 0, proposalId: 0, initialSigningKeyBytes: new Uint8Array(64).fill(1) }
  for (const name of reader.USERS)
    site.applier.apply(addCredentialEntry({ kind: 'passkey', name, ...common }))
  return site
}

/**
 * Fills the hybrid torrents and half of the sessions, and wraps both rings around. `uploads` holds each
 * client's total in megabytes.
 */
function fill(site: TestSite, uploads: number[], progress: Int32Array): void {
  const { store } = site
  const { sessions, hybridPairs, transfers, presenceLines } = store
  for (let pair = hybridPairs.state.count; pair < hybridPairs.capacity; pair++)
    changeHybridPairs(store, false, reader.hybridPairOf(pair))
  Atomics.store(progress, PROGRESS.pairs, hybridPairs.capacity)
  const announce = (client: number) =>
    ({
      ...reader.clientOf(client),
      up: uploads[client]!,
      left: reader.leftOfPresenceLine(presenceLines.length),
    }) as const
  while (uploads.length < sessions.capacity / 2)
    site.announce({ ...announce(uploads.push(0) - 1), event: 'started' })
  assert.equal(sessions.state.count, uploads.length)
  Atomics.store(progress, PROGRESS.clients, uploads.length)
  for (let client = 0; client < 1.3 * transfers.capacity; client++) {
    uploads[client]! += reader.uploadOfTransfer(transfers.length)
    site.announce(announce(client))
  }
  assert.ok(transfers.oldestSequence > 0 && presenceLines.oldestSequence > 0)
}

/** Grows the table, and calls `pause` between some of its writes. Returns the regions of those writes. */
function growWithPauses({ store, applier }: TestSite, memoryMiB: number, pause: () => void): Set<string> {
  const pausedRegions = new Set<string>()
  const { regions } = store.memory
  // No snapshot is running, so the method has nothing else to do.
  for (const region of regions) {
    let writes = 0
    region.copyBeforeWrite = () => {
      if (++writes % WRITES_BETWEEN_PAUSES !== FIRST_PAUSE_AT_WRITE) return
      pause()
      pausedRegions.add(region.name)
    }
  }
  applier.apply(growthEntry({ memoryMiB, atMs: 0 }))
  for (const region of regions) Reflect.deleteProperty(region, 'copyBeforeWrite')
  return pausedRegions
}

/** Blocks until the reader has run a whole round, has failed, or is in a lookup that waits for the growth. */
function awaitReader({ control }: Store, progress: Int32Array): void {
  const read = (index: number): number => Atomics.load(progress, index)
  const lastRound = read(PROGRESS.rounds) + 2
  const deadlineMs = performance.now() + HANG_TIMEOUT_MS
  while (read(PROGRESS.rounds) < lastRound && read(PROGRESS.hasFailed) === 0) {
    assert.ok(performance.now() < deadlineMs, 'the reader hangs')
    Atomics.wait(progress, PROGRESS.rounds, read(PROGRESS.rounds), 10)
    if (control.growthSeqlock % 2 === 1 && read(PROGRESS.isInHybridLookup) === 1) return
  }
}
