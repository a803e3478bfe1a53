// Tests publications against a simple map, and through snapshots and backups.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { rehashSnapshot } from '../machine/backup-conversion.ts'
import { digest, Restorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { LEAVE, PUT } from './change.ts'
import {
  allocate,
  C_PUBLICATION_FREE,
  C_PUBLICATION_TOP,
  C_PUBLICATIONS,
  type Limits,
  limitsFor,
  TORRENT_RECORD_WORDS,
} from './layout.ts'
import {
  MAX_PUBLICATION_NAME_BYTES,
  type Publication,
  publicationRecord,
  publicationWords,
  readPublication,
} from './publications.ts'
import { DEFAULT_SETTINGS } from './settings.ts'
import { Store } from './store.ts'

const LIMITS = { ...limitsFor(8 << 20, false), publications: 40 }

function bootstrap(limits: Limits = LIMITS) {
  const store = new Store(allocate(limits, true))
  const apply = new EntryApplier(store, { onPart: () => {}, onBatch: () => {} })
  const settings = DEFAULT_SETTINGS
  apply.apply(
    bootstrapEntry({ clusterId: '1'.repeat(32), hashSeed: 1, idKey: [1, 2], limits, settings, level: 3 }),
  )
  return { store, apply }
}

const infoHashOf = (n: number): Uint8Array => new Uint8Array(20).fill(n + 1)
const findPublication = (store: Store, n: number): Publication | null => {
  const k = store.torrent(new Int32Array(infoHashOf(n).buffer), 0)
  return k < 0 ? null : readPublication(store, k)
}
const withoutTime = (read: Publication | null) => read && { ...read, publishedSeconds: 0 }

type Metadata = Omit<Publication, 'publishedSeconds'>
const arbitraryMetadata: fc.Arbitrary<Metadata> = fc.record({
  name: fc
    .string({ unit: 'grapheme', minLength: 1, maxLength: 80 })
    .filter((name) => Buffer.byteLength(name) <= MAX_PUBLICATION_NAME_BYTES && name.isWellFormed()),
  sizeBytes: fc.bigInt(0n, 2n ** 64n - 1n),
  pieceLengthBytes: fc.integer({ min: 0, max: 2 ** 31 - 1 }),
  filesCount: fc.integer({ min: 0, max: 2 ** 31 - 1 }),
  private: fc.boolean(),
  byToken: fc.boolean(),
})

class PublicationHarness {
  store: Store
  apply: EntryApplier
  batches = 0
  constructor() {
    ;({ store: this.store, apply: this.apply } = bootstrap())
  }

  applyBatch(fill: (writer: BatchWriter) => void): void {
    const writer = new BatchWriter(1 << 16)
    writer.begin(7, 1, ++this.batches)
    fill(writer)
    this.apply.apply(batchEntry(0, [writer.bytes()]))
  }

  applyPeerChange(kind: number, n: number): void {
    const words = new Int32Array(24)
    words[0] = kind | (1 << 16)
    words[1] = 0x0a000001
    words.set(new Int32Array(infoHashOf(n).buffer), 5)
    this.applyBatch((writer) => writer.addChanges(0, { words, at: () => 0 }, 1, 1))
  }

  publish(n: number, what: Metadata): void {
    this.applyBatch((writer) => writer.addPublications(0, [publicationRecord(infoHashOf(n), what)], 1))
  }
}

const arbitraryStep = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({ kind: fc.constant('publish' as const), n: fc.nat(12), said: arbitraryMetadata }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constantFrom('join' as const, 'leave' as const), n: fc.nat(12) }),
  },
)

test('the first publication wins, a token holder can replace it, and a full table keeps existing ones', () => {
  fc.assert(
    fc.property(fc.array(arbitraryStep, { maxLength: 60 }), (steps) => {
      const world = new PublicationHarness()
      const model = new Map<number, Metadata>()
      for (const each of steps) {
        if (each.kind !== 'publish') {
          world.applyPeerChange(each.kind === 'join' ? PUT : LEAVE, each.n)
          continue
        }
        const refused = world.store.counter('publications_refused_full')
        world.publish(each.n, each.said)
        const room = world.store.counter('publications_refused_full') === refused
        if (room && (!model.has(each.n) || each.said.byToken)) model.set(each.n, each.said)
      }
      for (let n = 0; n <= 12; n++)
        assert.deepEqual(
          withoutTime(findPublication(world.store, n)),
          model.has(n) ? { ...model.get(n)!, publishedSeconds: 0 } : null,
        )
      assert.equal(world.store.control[C_PUBLICATIONS], model.size)
      assert.equal(countBlocks(world.store), world.store.control[C_PUBLICATION_TOP])
    }),
  )
})

/** Returns the number of used and free blocks, and asserts that none is on two lists. */
function countBlocks(store: Store): number {
  const seen = new Set<number>()
  const walk = (first: number): void => {
    for (let at = first; at > 0; at = store.publications[(at - 1) * TORRENT_RECORD_WORDS]!) {
      assert.ok(!seen.has(at), `block ${at - 1} is allocated twice`)
      seen.add(at)
    }
  }
  for (let n = 0; n <= 12; n++) {
    const k = store.torrent(new Int32Array(infoHashOf(n).buffer), 0)
    if (k >= 0) walk(store.torrents[k + 15]!)
  }
  walk(store.control[C_PUBLICATION_FREE]!)
  return seen.size
}

test('snapshots and backups contain the publications as of the start of the snapshot', async () => {
  const world = new PublicationHarness()
  const [first, second, other] = fc.sample(arbitraryMetadata, { numRuns: 3, seed: 1 }) as [
    Metadata,
    Metadata,
    Metadata,
  ]
  world.publish(1, first)
  world.publish(2, { ...second, name: 'é'.repeat(127) })
  const before = digest(world.store)
  const taken = takeSnapshot(world.store)
  const chunks: Uint8Array[] = []
  for (const chunk of taken.chunks()) {
    if (chunks.length === 1) world.publish(1, { ...other, byToken: true })
    chunks.push(chunk.slice())
  }
  const copy = new Store(allocate(LIMITS, true))
  const restorer = new Restorer(copy)
  for (const chunk of chunks) restorer.add(chunk)
  restorer.finish()
  assert.equal(digest(copy), before)
  assert.deepEqual(withoutTime(findPublication(copy, 1)), { ...first, publishedSeconds: 0 })
  async function* all() {
    yield* chunks
  }
  const restored = new Store(allocate(LIMITS, true))
  const again = new Restorer(restored)
  for await (const chunk of rehashSnapshot(all(), { level: 3, seed: 5, key: [1, 2, 3, 4] })) again.add(chunk)
  again.finish()
  assert.deepEqual(findPublication(restored, 2), findPublication(copy, 2))
  assert.deepEqual(findPublication(restored, 1), findPublication(copy, 1))
})

test('a table with the limits of an older cluster has space for publications and restores its snapshots', () => {
  const older = limitsFor(8 << 20, false, false)
  assert.equal(older.publications, undefined)
  const { store } = bootstrap(older)
  assert.ok(store.publications.length > 0)
  const copy = new Store(allocate(older, true))
  const restorer = new Restorer(copy)
  for (const chunk of takeSnapshot(store).chunks()) restorer.add(chunk)
  restorer.finish()
  assert.equal(digest(copy), digest(store))
})

test('rejects an empty name and a name of 256 bytes', () => {
  const [any] = fc.sample(arbitraryMetadata, { numRuns: 1, seed: 2 }) as [Metadata]
  for (const name of ['', 'a'.repeat(256), 'é'.repeat(128)])
    assert.throws(() => publicationRecord(infoHashOf(1), { ...any, name }), RangeError)
  const longest = publicationRecord(infoHashOf(1), { ...any, name: 'a'.repeat(255) })
  assert.equal(longest.length, publicationWords(longest[0]!))
})
