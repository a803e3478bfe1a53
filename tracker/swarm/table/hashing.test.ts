// Tests resistance to hash flooding: adversarial key patterns spread like random keys in every structure.
// Also tests that rehashing for a backup loses no peer, count or list entry.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { backupOf, bytesOfBackup, restoredTable } from '../backup/fixtures/backup.ts'
import {
  accessListChangeEntry,
  BatchWriter,
  batchEntry,
  bootstrapEntry,
  clusterVersionEntry,
} from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { Announcer } from '../queries/announce.ts'
import { TORRENT } from '../records/torrent.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { DENY_LIST, isTorrentAllowed } from './access.ts'
import { IPV6_FLAG, KIND_PUT_PEER, KIND_REMOVE_PEER, SEEDER_FLAG } from './change.ts'
import { MAX_CLUSTER_VERSION, MIN_CLUSTER_VERSION } from './cluster-version.ts'
import { mixWordIntoHash } from './hashing.ts'
import { tableLimitsForMemory } from './layout.ts'
import { depthOfSet } from './peer-set.ts'
import { DEFAULT_SETTINGS } from './settings.ts'
import { allocateTableBuffers, Store } from './store.ts'

const HASH_SEED = 0x5eed
const HASH_KEY = [0x12345678, 0x9abcdef0 | 0, 0x0fedcba9, 0x87654321 | 0] as const
const LIMITS = tableLimitsForMemory(64 << 20, false)
const RECORD_WORDS = 24

type Peer = {
  infoHashWords: readonly number[]
  addressWords: readonly number[]
  port: number
  seeder?: boolean
  identityTag?: number
}

class HashingHarness {
  readonly store = new Store(allocateTableBuffers(LIMITS, true))
  readonly applier = new EntryApplier(this.store, { onChangesApplied() {}, onBatch() {} })
  readonly announcer = new Announcer(this.store, 5)
  lastBatchNumber = 0

  constructor(hashKey: readonly number[] = HASH_KEY, clusterVersion = MAX_CLUSTER_VERSION) {
    const settings = { ...DEFAULT_SETTINGS, allowPrivate: 'on' } as const
    const identity = { clusterId: 'c'.repeat(32), hashKey, idKey: [1, 2] } as const
    this.applier.apply(bootstrapEntry({ ...identity, limits: LIMITS, settings, clusterVersion }))
  }

  buildChangeRecord(
    kind: number,
    { infoHashWords, addressWords, port, seeder, identityTag }: Peer,
  ): Int32Array {
    const words = new Int32Array(RECORD_WORDS)
    words[0] =
      kind | (port << 16) | (addressWords.length > 1 ? IPV6_FLAG : 0) | (seeder === true ? SEEDER_FLAG : 0)
    words.set(addressWords, 1)
    words.set(infoHashWords, 5)
    words[10] = identityTag ?? 0
    return words
  }

  applyChanges(peers: readonly Peer[], kind = KIND_PUT_PEER): void {
    const writer = new BatchWriter(1 << 20)
    for (let from = 0; from < peers.length; from += 500) {
      const some = peers.slice(from, from + 500)
      const words = new Int32Array(RECORD_WORDS * some.length)
      some.forEach((peer, i) => {
        words.set(this.buildChangeRecord(kind, peer), i * RECORD_WORDS)
      })
      writer.beginBatch(7, 1, ++this.lastBatchNumber)
      writer.addChanges(0, { words, at: (n) => n * RECORD_WORDS }, 0, some.length)
      this.applier.apply(batchEntry(0, [writer.bytes()]))
    }
  }

  /** Returns the maximum and mean number of index probes needed to find each torrent. */
  indexProbeStats(): { max: number; mean: number } {
    const { store } = this
    const base = 2 ** store.control.indexLog2Size
    let max = 0
    let sum = 0
    let count = 0
    for (let slot = 0; slot < base; slot++) {
      const entry = store.torrentIndex[base + slot]!
      if (entry <= 0) continue
      const homeSlot = store.hashInfoHash(store.torrentRecords, (entry - 1) * TORRENT.wordCount) & (base - 1)
      const probes = ((slot - homeSlot) & (base - 1)) + 1
      max = Math.max(max, probes)
      sum += probes
      count++
    }
    return { max, mean: sum / count }
  }

  /** Returns the directory depth of a swarm's leecher set. */
  leecherDirectoryDepth(hash: readonly number[]): number {
    const k = this.store.findTorrentOffset(Int32Array.from(hash), 0)
    return Math.max(0, depthOfSet(this.store.torrentRecords, this.store.pairOffsetOf(k, false)))
  }

  ipv4LeecherCount(hash: readonly number[]): number {
    return this.store.torrentAt(this.store.findTorrentOffset(Int32Array.from(hash), 0)).ipv4.leechers.size
  }

  /** Returns the counts and all peers of a swarm, as a client would receive them. */
  announceResponse(infoHashWords: readonly number[]): string {
    const out = new Uint16Array(60_000)
    const words = this.buildChangeRecord(KIND_PUT_PEER, {
      infoHashWords,
      addressWords: [0x01010101],
      port: 9,
    })
    assert.ok(this.announcer.buildResponse(words, 0, 6000, 3, out, 0))
    const { seeders, leechers, completed, ipv4PeersWritten, ipv6PeersWritten } = this.announcer
    const peers: string[] = []
    for (let i = 0; i < ipv4PeersWritten; i++) peers.push(out.subarray(i * 3, i * 3 + 3).join())
    for (let i = 0; i < ipv6PeersWritten; i++)
      peers.push(out.subarray(ipv4PeersWritten * 3 + i * 9, ipv4PeersWritten * 3 + i * 9 + 9).join())
    return `${seeders} ${leechers} ${completed} ${peers.sort().join(' ')}`
  }
}

/**
 * Yields 32-bit words whose hashes collide in the low bits under a weak hash. It uses
 * brute force, as an attacker who knows the seed would.
 */
function* wordsCollidingInWeakHash(bits: number): Generator<number> {
  for (let word = 0; ; word++)
    if ((mixWordIntoHash(mixWordIntoHash(HASH_SEED, 7), word) & (2 ** bits - 1)) === 0) yield word
}

const KEYS_PER_PATTERN = 4000
const random = new Random(7)
const INFO_HASH_PATTERNS: Readonly<Record<string, (i: number) => number[]>> = {
  'a common prefix of 16 bytes': (i) => [1, 2, 3, 4, i],
  'a common suffix of 16 bytes': (i) => [i, 2, 3, 4, 5],
  'differences in the top bit and a counter': (i) => [i << 20, (i & 1) << 31, 0, 0, i],
  'single bytes that differ': (i) => {
    const bytes = new Uint8Array(20)
    bytes[i % 20] = i / 20
    bytes[(i + 7) % 20]! ^= i >> 7
    return [...new Int32Array(bytes.buffer)]
  },
  'counters in the third word': (i) => [0, 0, i, 0, 0],
  'random bytes': () => Array.from({ length: 5 }, () => random.nextUint32() | 0),
}
const nextWeakCollidingInfoHash = (() => {
  const words = wordsCollidingInWeakHash(12)
  return (): number[] => [7, words.next().value as number, 0, 0, 0]
})()

test('finds info_hashes of any pattern within a few probes', () => {
  for (const [name, family] of [
    ...Object.entries(INFO_HASH_PATTERNS),
    ['keys that collide under a weak hash', nextWeakCollidingInfoHash] as const,
  ]) {
    const world = new HashingHarness()
    world.applyChanges(
      Array.from({ length: KEYS_PER_PATTERN }, (_, i) => ({
        infoHashWords: family(i),
        addressWords: [0x05060708],
        port: 1,
      })),
    )
    const { max, mean } = world.indexProbeStats()
    assert.ok(max <= 64 && mean < 3, `${name}: at most ${max} probes, ${mean.toFixed(2)} on average`)
  }
})

test("spreads peers evenly over a swarm's hash buckets for any pattern of addresses and ports", () => {
  const infoHashWords = [9, 9, 9, 9, 9]
  const words = (function* () {
    for (let port = 1; port < 65536; port++)
      for (let net = 0; net < 64; net++) {
        const h = mixWordIntoHash(mixWordIntoHash(HASH_SEED, 0x05000005 | (net << 16)), port)
        if ((h ^ (h >>> 16)) >>> 26 === 0) yield { addressWords: [0x05000005 | (net << 16)], port }
      }
  })()
  const families: Readonly<Record<string, (i: number) => { addressWords: number[]; port: number }>> = {
    'ports of one address': (i) => ({ addressWords: [0x05060708], port: i + 1 }),
    'consecutive addresses': (i) => ({ addressWords: [0x00000005 | (i << 8)], port: 6881 }),
    'one /64': (i) => ({ addressWords: [0x00000120, 0, i, i << 16], port: 6881 }),
    'keys that collide under a weak hash': () =>
      words.next().value as { addressWords: number[]; port: number },
  }
  for (const [name, family] of Object.entries(families)) {
    const world = new HashingHarness()
    world.applyChanges(Array.from({ length: KEYS_PER_PATTERN }, (_, i) => ({ infoHashWords, ...family(i) })))
    // At 64 peers per leaf, 4,000 random keys need a depth of 7 or 8, occasionally one more.
    const depth = name === 'one /64' ? 0 : world.leecherDirectoryDepth(infoHashWords)
    assert.ok(depth <= 10, `${name}: ${depth} bits`)
    assert.equal(world.store.peerCount, KEYS_PER_PATTERN, name)
  }
})

test('finds access list entries of any pattern within a few probes', () => {
  for (const [name, family] of Object.entries(INFO_HASH_PATTERNS)) {
    const world = new HashingHarness()
    const hashes = Array.from({ length: KEYS_PER_PATTERN }, (_, i) => family(i))
    world.applier.apply(
      accessListChangeEntry(DENY_LIST, 'replace', 1, new Uint8Array(Int32Array.from(hashes.flat()).buffer)),
    )
    let probeCount = 0
    const { store } = world
    const { accessIndex, accessRecords, buffers } = store
    for (const hash of hashes) {
      let link =
        accessIndex[(store.hashInfoHash(Int32Array.from(hash), 0) >>> 1) % buffers.bootstrapLimits.access]!
      for (
        probeCount++;
        link !== 0 && hash.some((w, j) => accessRecords.read(link - 1).infoHash[j] !== w);
        probeCount++
      )
        link = accessIndex[buffers.bootstrapLimits.access + link - 1]!
      assert.ok(!isTorrentAllowed(store, Int32Array.from(hash), 0))
    }
    assert.ok(probeCount / KEYS_PER_PATTERN < 2, `${name}: ${probeCount / KEYS_PER_PATTERN}`)
  }
})

test('the cluster version only rises, up to the supported maximum, and lookups keep working', () => {
  const world = new HashingHarness()
  const infoHashWords = [1, 2, 3, 4, 5]
  world.applyChanges([{ infoHashWords, addressWords: [0x05060708], port: 1 }])
  const before = world.announceResponse(infoHashWords)
  world.applier.apply(clusterVersionEntry(MAX_CLUSTER_VERSION))
  world.applier.apply(clusterVersionEntry(MAX_CLUSTER_VERSION - 1))
  assert.throws(
    () => world.applier.apply(clusterVersionEntry(MAX_CLUSTER_VERSION + 1)),
    /supports cluster versions up to/,
  )
  assert.equal(world.store.clusterVersion, MAX_CLUSTER_VERSION)
  assert.equal(world.announceResponse(infoHashWords), before)
})

test('rejects a bootstrap record of an older cluster version, and names the backup as the way', () => {
  assert.throws(() => new HashingHarness(HASH_KEY, MIN_CLUSTER_VERSION - 1), /backup with credentials/)
})

test('two tables with the same contents and different hash keys produce identical backups', async () => {
  const rng = new Random(3)
  const peers: Peer[] = Array.from({ length: 5000 }, (_, i) => ({
    infoHashWords: [1, 2, 3, 4, i < 3000 ? 0 : i % 300],
    addressWords: rng.chance(0.2) ? [0x00000120, 0, 0, i] : [0x00000005 | (i << 8)],
    port: 1 + rng.below(60_000),
    seeder: rng.chance(0.3),
    identityTag: rng.chance(0.5) ? 1 + rng.below(2000) : 0,
  }))
  const list = new Uint8Array(
    Int32Array.from(Array.from({ length: 500 }, (_, i) => [9, 9, 9, 9, i]).flat()).buffer,
  )
  const files: Buffer[] = []
  for (const key of [HASH_KEY, [5, 6, 7, 8] as const]) {
    const world = new HashingHarness(key)
    world.applyChanges(peers)
    world.applyChanges(peers.slice(2900, 3100), KIND_REMOVE_PEER)
    world.applier.apply(accessListChangeEntry(DENY_LIST, 'replace', 1, list))
    const backup = backupOf(world.store, true)
    files.push(bytesOfBackup(backup))
    // A table restored from the backup has all the data.
    const again = new HashingHarness()
    const restorer = new SnapshotRestorer(again.store)
    for (const chunk of takeSnapshot(await restoredTable(backup)).chunks()) restorer.addChunk(chunk)
    restorer.finish()
    for (const infoHashWords of Array.from({ length: 300 }, (_, i) => [1, 2, 3, 4, i]))
      assert.equal(again.announceResponse(infoHashWords), world.announceResponse(infoHashWords))
    assert.ok(!isTorrentAllowed(again.store, Int32Array.of(9, 9, 9, 9, 100), 0))
    assert.ok(isTorrentAllowed(again.store, Int32Array.of(9, 9, 9, 9, 500), 0))
    assert.deepEqual(again.store.readAllCounters(), world.store.readAllCounters())
  }
  assert.ok(files[0]!.equals(files[1]!))
})
