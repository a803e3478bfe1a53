// Tests publications against a simple map, and through snapshots and backups.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { backupOf, restoredTable } from '../backup/fixtures/backup.ts'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { KIND_PUT_PEER, KIND_REMOVE_PEER } from './change.ts'
import { MAX_CLUSTER_VERSION } from './cluster-version.ts'
import { tableLimitsForMemory } from './layout.ts'
import type { TableLimits } from './limits.ts'
import {
  encodePublicationRecord,
  MAX_PUBLICATION_NAME_BYTES,
  type Publication,
  publicationRecordWordCount,
  readPublication,
} from './publications.ts'
import { DEFAULT_SETTINGS } from './settings.ts'
import { allocateTableBuffers, Store } from './store.ts'

const LIMITS = { ...tableLimitsForMemory(8 << 20, false), publications: 40 }

function createBootstrappedTable(limits: TableLimits = LIMITS) {
  const store = new Store(allocateTableBuffers(limits, true))
  const applier = new EntryApplier(store, { onChangesApplied: () => {}, onBatch: () => {} })
  const settings = DEFAULT_SETTINGS
  applier.apply(
    bootstrapEntry({
      clusterId: '1'.repeat(32),
      hashKey: [1, 2, 3, 4],
      idKey: [1, 2],
      limits,
      settings,
      clusterVersion: MAX_CLUSTER_VERSION,
    }),
  )
  return { store, applier }
}

function infoHashOf(n: number): Uint8Array {
  return new Uint8Array(20).fill(n + 1)
}

function findPublication(store: Store, n: number): Publication | null {
  const k = store.findTorrentOffset(new Int32Array(infoHashOf(n).buffer), 0)
  return k < 0 ? null : readPublication(store, k)
}

function withZeroPublishTime(read: Publication | null) {
  return read && { ...read, publishedSeconds: 0 }
}

type Metadata = Omit<Publication, 'publishedSeconds'>
const arbitraryMetadata: fc.Arbitrary<Metadata> = fc.record({
  name: fc
    .string({ unit: 'grapheme', minLength: 1, maxLength: 80 })
    .filter((name) => Buffer.byteLength(name) <= MAX_PUBLICATION_NAME_BYTES && name.isWellFormed()),
  sizeBytes: fc.bigInt(0n, 2n ** 64n - 1n),
  pieceLengthBytes: fc.integer({ min: 0, max: 2 ** 31 - 1 }),
  filesCount: fc.integer({ min: 0, max: 2 ** 31 - 1 }),
  private: fc.boolean(),
  hadWriteToken: fc.boolean(),
})

class PublicationHarness {
  store: Store
  applier: EntryApplier
  lastBatchNumber = 0
  constructor() {
    ;({ store: this.store, applier: this.applier } = createBootstrappedTable())
  }

  applyBatch(fill: (writer: BatchWriter) => void): void {
    const writer = new BatchWriter(1 << 16)
    writer.beginBatch(7, 1, ++this.lastBatchNumber)
    fill(writer)
    this.applier.apply(batchEntry(0, [writer.bytes()]))
  }

  applyPeerChange(kind: number, n: number): void {
    const words = new Int32Array(24)
    words[0] = kind | (1 << 16)
    words[1] = 0x0a000001
    words.set(new Int32Array(infoHashOf(n).buffer), 5)
    this.applyBatch((writer) => writer.addChanges(0, { words, at: () => 0 }, 1, 1))
  }

  publish(n: number, what: Metadata): void {
    this.applyBatch((writer) => writer.addPublications(0, [encodePublicationRecord(infoHashOf(n), what)], 1))
  }
}

const arbitraryStep = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('publish' as const),
      n: fc.nat(12),
      metadata: arbitraryMetadata,
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constantFrom('join' as const, 'leave' as const), n: fc.nat(12) }),
  },
)

test('a torrent keeps its first metadata unless a token holder replaces it, and a full table loses none', async () => {
  await fc.assert(
    fc.property(fc.array(arbitraryStep, { maxLength: 60 }), (steps) => {
      const world = new PublicationHarness()
      const model = new Map<number, Metadata>()
      for (const each of steps) {
        if (each.kind !== 'publish') {
          world.applyPeerChange(each.kind === 'join' ? KIND_PUT_PEER : KIND_REMOVE_PEER, each.n)
          continue
        }
        const refused = world.store.readCounter('publications_refused_full')
        world.publish(each.n, each.metadata)
        const room = world.store.readCounter('publications_refused_full') === refused
        if (room && (!model.has(each.n) || each.metadata.hadWriteToken)) model.set(each.n, each.metadata)
      }
      for (let n = 0; n <= 12; n++)
        assert.deepEqual(
          withZeroPublishTime(findPublication(world.store, n)),
          model.has(n) ? { ...model.get(n)!, publishedSeconds: 0 } : null,
        )
      assert.equal(countUsedAndFreeBlocks(world.store), world.store.publicationBlocks.state.highWater)
    }),
  )
})

/** Returns the number of used and free blocks, and asserts that none is on two lists. */
function countUsedAndFreeBlocks(store: Store): number {
  const seen = new Set<number>()
  const walk = (first: number): void => {
    for (let at = first; at > 0; at = store.publicationBlocks.read(at - 1).next) {
      assert.ok(!seen.has(at), `block ${at - 1} is allocated twice`)
      seen.add(at)
    }
  }
  for (let n = 0; n <= 12; n++) {
    const k = store.findTorrentOffset(new Int32Array(infoHashOf(n).buffer), 0)
    if (k >= 0) walk(store.torrentAt(k).publicationLink)
  }
  assert.equal(seen.size, store.publicationBlocks.state.count)
  walk(store.publicationBlocks.state.firstFree)
  return seen.size
}

test('snapshots and backups contain the publications as of the start of the snapshot', async () => {
  const world = new PublicationHarness()
  const [first, second, other] = (await fc.sample(arbitraryMetadata, { numRuns: 3, seed: 1 })) as [
    Metadata,
    Metadata,
    Metadata,
  ]
  world.publish(1, first)
  world.publish(2, { ...second, name: 'é'.repeat(127) })
  const before = tableChecksum(world.store)
  const taken = takeSnapshot(world.store)
  const chunks: Uint8Array[] = []
  for (const chunk of taken.chunks()) {
    if (chunks.length === 1) world.publish(1, { ...other, hadWriteToken: true })
    chunks.push(chunk.slice())
  }
  const copy = new Store(allocateTableBuffers(LIMITS, true))
  const restorer = new SnapshotRestorer(copy)
  for (const chunk of chunks) restorer.addChunk(chunk)
  restorer.finish()
  assert.equal(tableChecksum(copy), before)
  assert.deepEqual(withZeroPublishTime(findPublication(copy, 1)), { ...first, publishedSeconds: 0 })
  const restored = await restoredTable(backupOf(copy))
  assert.deepEqual(findPublication(restored, 2), findPublication(copy, 2))
  assert.deepEqual(findPublication(restored, 1), findPublication(copy, 1))
})

test('rejects publishing a torrent with an empty name or a name of 256 bytes', async () => {
  const [any] = (await fc.sample(arbitraryMetadata, { numRuns: 1, seed: 2 })) as [Metadata]
  for (const name of ['', 'a'.repeat(256), 'é'.repeat(128)])
    assert.throws(() => encodePublicationRecord(infoHashOf(1), { ...any, name }), RangeError)
  const longest = encodePublicationRecord(infoHashOf(1), { ...any, name: 'a'.repeat(255) })
  assert.equal(longest.length, publicationRecordWordCount(longest, 0))
})
