// Runs reader threads concurrently with the writer and checks that no response shows a partly written swarm.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { KIND_PUT_PEER, KIND_REMOVE_PEER, SEEDER_FLAG } from '../table/change.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { type StoreBuffers, tableLimitsForMemory } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'

/**
 * Source of the reader thread. Peer n has address 1.(low byte of n).(high byte of n).0 and port n, so a torn
 * read shows up as an address that does not match its port.
 */
const READER_THREAD_SOURCE = `
import { parentPort, workerData } from 'node:worker_threads'
import { Announcer } from '${new URL('./announce.ts', import.meta.url)}'
import { Store } from '${new URL('../table/store.ts', import.meta.url)}'
const store = new Store(workerData.buffers)
const announcer = new Announcer(store, 11)
const stop = new Int32Array(workerData.stop)
const words = new Int32Array(24), out = new Uint16Array(4096)
let answers = 0, torn = 0, doubles = 0, wrongCounts = 0, busy = 0
while (Atomics.load(stop, 0) === 0) {
  for (let hash = 0; hash < 3; hash++) {
    for (let i = 0; i < 5; i++) words[5 + i] = hash + 1
    words[0] = 1 | (7 << 16); words[1] = 0x05050505
    if (!announcer.buildResponse(words, 0, 300, 1, out, 0)) { busy++; continue }
    answers++
    const seen = new Set()
    for (let i = 0; i < announcer.ipv4PeersWritten; i++) {
      const address = out[i * 3] | (out[i * 3 + 1] << 16), port = out[i * 3 + 2]
      if (((address >>> 8) & 0xffff) !== port || (address & 0xff) !== 1) torn++
      if (seen.has(port)) doubles++
      seen.add(port)
    }
    if (announcer.seeders < 0 || announcer.leechers < 0 || announcer.seeders + announcer.leechers > 400) wrongCounts++
  }
}
parentPort.postMessage({ answers, torn, doubles, wrongCounts, busy })
`

async function raceReaderAgainstWriter(ordered: boolean): Promise<void> {
  const limits = tableLimitsForMemory(32 << 20, false)
  const buffers: StoreBuffers = allocateTableBuffers(limits, ordered)
  const store = new Store(buffers)
  const apply = new EntryApplier(store, { onChangesApplied: () => {}, onBatch: () => {} })
  const idKey = [1, 2] as const
  apply.apply(
    bootstrapEntry({
      clusterId: '0'.repeat(32),
      hashKey: [1, 2, 3, 4],
      idKey,
      limits,
      settings: DEFAULT_SETTINGS,
      clusterVersion: MAX_CLUSTER_VERSION,
    }),
  )
  const stop = new SharedArrayBuffer(4)
  const readers = [0, 1].map(
    () => new Worker(READER_THREAD_SOURCE, { eval: true, workerData: { buffers, stop } }),
  )
  const results = readers.map(
    (w) => new Promise<Record<string, number>>((done, fail) => w.once('message', done).once('error', fail)),
  )
  await Promise.all(readers.map((w) => new Promise((done) => w.once('online', done))))
  const writer = new BatchWriter(1 << 20)
  const words = new Int32Array(24 * 64)
  let x = 1
  for (let entry = 1; entry <= 6000; entry++) {
    for (let i = 0; i < 64; i++) {
      x = (Math.imul(x, 1103515245) + 12345) & 0x7fffffff
      const n = 1 + ((x >>> 8) % 400)
      const at = i * 24
      words[at] =
        (((x >>> 4) & 3) === 0 ? KIND_REMOVE_PEER : KIND_PUT_PEER) |
        ((x & 4096) !== 0 ? SEEDER_FLAG : 0) |
        (n << 16)
      words[at + 1] = 1 | (n << 8)
      for (let j = 0; j < 5; j++) words[at + 5 + j] = 1 + ((x >>> 20) % 3)
    }
    writer.beginBatch(9, 1, entry)
    writer.addChanges(0, { words, at: (n) => n * 24 }, 0, 64)
    apply.apply(batchEntry(entry, [writer.bytes()]))
  }
  Atomics.store(new Int32Array(stop), 0, 1)
  for (const r of await Promise.all(results)) {
    assert.ok(r.answers! > 0, 'the reader thread ran during the writes')
    assert.deepEqual(
      { torn: r.torn, doubles: r.doubles, wrongCounts: r.wrongCounts },
      { torn: 0, doubles: 0, wrongCounts: 0 },
    )
  }
}

test('concurrent reads are never torn with the seqlock', () => raceReaderAgainstWriter(true))
test('concurrent reads are never torn when readers take the lock', () => raceReaderAgainstWriter(false))
