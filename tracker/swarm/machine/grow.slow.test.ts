// Tests that a table keeps its content when it grows, and that replicas stay identical across a growth.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../accounting/fixtures/site.ts'
import { changeHybridPairs, v1InfoHashOf } from '../accounting/hybrid-pairs.ts'
import { backupOf } from '../backup/fixtures/backup.ts'
import { growthEntry } from '../entries/entry.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { changeAccessList, DENY_LIST, isTorrentAllowed } from '../table/access.ts'
import { grownLimits } from '../table/layout.ts'
import { Store } from '../table/store.ts'

const CLIENTS = 200
const DENIED = new Int32Array(5).fill(99)

function newSite(reservedMiB = 16): TestSite {
  return new TestSite(bootstrappedStore(SMALL_LIMITS, reservedMiB))
}

function grow({ applier }: TestSite, memoryMiB: number): void {
  applier.apply(growthEntry({ memoryMiB, atMs: 0 }))
}

/** Lets all clients report `up` megabytes. Pairs of them share a peer ID, and thus the key of a run. */
function announceAll(site: TestSite, up: number, event?: 'started' | 'stopped'): void {
  site.advanceSeconds(10)
  for (let i = 1; i <= CLIENTS; i++)
    site.announce({ peerId: i >> 1, key: i, port: i, torrent: (i >> 1) % 7, up, ...(event && { event }) })
}

/** Returns a site with runs, hybrid torrents, a deny list, and a feed that has overwritten records. */
function busySite(reservedMiB?: number): TestSite {
  const site = newSite(reservedMiB)
  changeHybridPairs(
    site.store,
    false,
    Int32Array.from({ length: 5000 }, (_, i) => i),
  )
  changeAccessList(site.store, DENY_LIST, 'add', 0, DENIED)
  announceAll(site, 0, 'started')
  for (const up of [1, 2, 3]) announceAll(site, up)
  return site
}

function load(store: Store, chunks: Iterable<Uint8Array>): Store {
  const restorer = new SnapshotRestorer(store)
  for (const chunk of chunks) restorer.addChunk(chunk)
  restorer.finish()
  return store
}

test('keeps every record and feed cursor, and credits later announces as a table that never grew', () => {
  const [site, control] = [busySite(), busySite()]
  const { feed } = site.applier.tableWriter.accounting
  const { oldestSequence } = feed
  assert.ok(oldestSequence > 0)
  for (const memoryMiB of [2, 3, 4, 16]) {
    const transfers = feed.read(oldestSequence, 10_000)
    grow(site, memoryMiB)
    assert.equal(feed.oldestSequence, oldestSequence)
    assert.deepEqual(feed.read(oldestSequence, 10_000), transfers)
    assert.deepEqual(backupOf(site.store).chunks, backupOf(control.store).chunks)
    assert.equal(backupOf(site.store).header.memoryBytes, memoryMiB << 20)
    assert.deepEqual(v1InfoHashOf(site.store, Int32Array.of(5, 6, 7, 8, 9), 0), Int32Array.of(0, 1, 2, 3, 4))
    assert.equal(isTorrentAllowed(site.store, DENIED, 0), false)
    for (const each of [site, control]) announceAll(each, 3 + memoryMiB)
  }
  announceAll(site, 20, 'stopped')
  assert.deepEqual(site.totalsOf(), { down: 0, up: 20 * CLIENTS, peers: 0 })
})

test('does not credit a client twice whose run was dropped before the growth', () => {
  const site = busySite()
  site.store.control.timeMs += 8 * 86_400_000
  site.advanceSeconds(2)
  assert.equal(site.store.runs.state.count, 0)
  grow(site, 16)
  announceAll(site, 3)
  // For a client that was never seen, a late `started` would release the totals of its first announce.
  announceAll(site, 0, 'started')
  assert.equal(site.totalsOf().up, 3 * CLIENTS)
})

test('stores more peers only after the growth, which other threads see', () => {
  const site = newSite()
  const reader = new Store(site.store.buffers)
  const joinAll = (): void => {
    for (let port = 1; port <= 5000; port++) site.announce({ user: null, port, key: 0 })
  }
  joinAll()
  assert.ok(reader.peerCount <= reader.limits.pages4 * 64)
  grow(site, 2)
  grow(site, 1)
  joinAll()
  assert.equal(reader.peerCount, 5000)
  assert.deepEqual(reader.limits, grownLimits(SMALL_LIMITS, 2))
})

test('gives the same table by the log and by a snapshot, whatever a replica has reserved', () => {
  const site = busySite()
  const before = tableChecksum(site.store)
  const running = takeSnapshot(site.store)
  grow(site, 4)
  const replayed = new TestSite(load(bootstrappedStore(SMALL_LIMITS, 4), running.chunks()))
  assert.equal(tableChecksum(replayed.store), before)
  grow(replayed, 4)
  const lagging = busySite(8)
  load(lagging.store, takeSnapshot(site.store).chunks())
  for (const each of [site, replayed, lagging]) announceAll(each, 4)
  for (const { store } of [replayed, lagging]) assert.equal(tableChecksum(store), tableChecksum(site.store))
})

test('rejects the entry and a later snapshot on a replica that has reserved too little', () => {
  const [site, small] = [newSite(), newSite(2)]
  const error = /--memory 2MiB is too small.*use at least 4MiB/
  assert.throws(() => grow(small, 4), error)
  grow(site, 4)
  assert.throws(() => load(small.store, takeSnapshot(site.store).chunks()), error)
})

test('derives the limits that the cluster version defines', () => {
  assert.deepEqual(grownLimits({ ...SMALL_LIMITS, details: true }, 2048), {
    torrents: 7_247_757,
    extensions: 1_006_632,
    pages4: 238_486,
    pages6: 69_422,
    pagesTags: 197_379,
    directoryWords: 10_737_418,
    access: 1_048_576,
    publications: 1_677_721,
    feedLines: 1_048_576,
    details: true,
  })
})
