// Compares WebSocket peers in the swarm table with the reference model. Random joins, completions and leaves
// arrive at several members that restart occasionally. Covers small and large swarms, and snapshots.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { MAX_OFFER_PEERS, WebAnnouncer, writeWebChangeRecord } from '../queries/web-announce.ts'
import { Model } from '../reference-model.ts'
import { digest, Restorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { COMPLETED, LEAVE, PUT, SEEDER } from '../table/change.ts'
import { allocate, limitsFor } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { Store } from '../table/store.ts'
import { memberOfOwnerBit } from './socket-owners.ts'

const LIMITS = limitsFor(32 << 20, false)
const RECORD_WORDS = 24
const MEMBER_IDS = [11, 2 ** 40 + 12, 13]

const infoHashOf = (n: number): Uint8Array => new Uint8Array(Int32Array.from([n + 1, 2, 3, 4, 5]).buffer)
const peerIdOf = (n: number): Uint8Array => Buffer.from(`-WW0210-${String(n).padStart(12, '0')}`)

class WebPeerHarness {
  readonly store = new Store(allocate(LIMITS, true))
  readonly apply = new EntryApplier(this.store, { onPart: () => {}, onBatch: () => {} })
  readonly model = new Model()
  readonly incarnations = MEMBER_IDS.map(() => 1)
  private readonly lastBatchNumbers = MEMBER_IDS.map(() => 0)
  private readonly writer = new BatchWriter(1 << 20)
  private timeMs = 0

  constructor() {
    const bootstrap = { clusterId: '0123456789abcdef0123456789abcdef', hashSeed: 5, idKey: [1, 2] as const }
    this.apply.apply(
      bootstrapEntry({
        ...bootstrap,
        hashKey: [1, 2, 3, 4],
        limits: LIMITS,
        settings: DEFAULT_SETTINGS,
        level: 3,
      }),
    )
  }

  restart(member: number): void {
    this.incarnations[member]!++
    this.lastBatchNumbers[member] = 0
  }

  /** Applies a member's batch of random changes to both the table and the model. */
  applyRandomBatch(r: Random, member: number, browsers: number, swarms: number, leaves: number): void {
    const owner = `${member}/${this.incarnations[member]}`
    if (this.lastBatchNumbers[member] === 0)
      this.model.removeOwner(`${member}/${this.incarnations[member]! - 1}`)
    const words = new Int32Array(RECORD_WORDS * 64)
    for (let i = 0; i < 64; i++) {
      const [hash, id] = [r.below(swarms), r.below(browsers)]
      const [leave, seeder, event] = [r.chance(leaves), r.chance(0.5), r.chance(0.2)]
      const flags = (seeder ? SEEDER : 0) | (event ? COMPLETED : 0)
      writeWebChangeRecord(
        words.subarray(i * RECORD_WORDS),
        leave ? LEAVE : PUT,
        leave ? 0 : flags,
        peerIdOf(id),
        infoHashOf(hash),
      )
      if (leave) this.model.leaveBrowser(String(hash), String(id), owner)
      else this.model.putBrowser(String(hash), String(id), seeder, event, owner)
    }
    this.writer.begin(MEMBER_IDS[member]!, this.incarnations[member]!, ++this.lastBatchNumbers[member]!)
    assert.equal(this.writer.addChanges(0, { words, at: (n) => n * RECORD_WORDS }, 0, 64), 64)
    this.timeMs += 100
    this.apply.apply(batchEntry(this.timeMs, [this.writer.bytes()]))
  }

  /** Advances time far enough for a full sweep, but not so far that an owner times out. */
  sweep(): void {
    for (let i = 0; i < 2; i++) this.apply.apply(batchEntry((this.timeMs += 1000), []))
  }

  assertMatchesModel(swarms: number, context: string): void {
    const a = new WebAnnouncer(this.store, 3, { id: MEMBER_IDS[0]!, incarnation: this.incarnations[0]! })
    const record = new Int32Array(RECORD_WORDS)
    for (let hash = 0; hash < swarms; hash++) {
      writeWebChangeRecord(record, PUT, 0, peerIdOf(999_999), infoHashOf(hash))
      assert.equal(a.buildWebResponse(record, 0, MAX_OFFER_PEERS), true)
      const swarm = this.model.swarms.get(String(hash))
      const { seeders, leechers } = this.model.counts(String(hash))
      assert.deepEqual([a.seeders, a.leechers], [seeders, leechers], `${context}: swarm ${hash}`)
      assert.equal(a.peerCount, Math.min(MAX_OFFER_PEERS, swarm?.browsers.size ?? 0), context)
      for (let i = 0; i < a.peerCount; i++) {
        const id = Number(Buffer.from(a.peerIds.subarray(i * 20 + 8, i * 20 + 20)).toString())
        const owners = [...Array(16).keys()]
          .map((bit) => a.owners[i]! & (1 << bit))
          .filter((bit) => bit !== 0)
        const expected = [...swarm!.browsers.get(String(id))!.owners].map((h) => MEMBER_IDS[Number(h[0])]!)
        assert.deepEqual(
          owners.map((bit) => memberOfOwnerBit(this.store, bit)).sort(),
          expected.sort(),
          context,
        )
      }
    }
  }
}

function runRandomChurn(seed: number, browsers: number, swarms: number, rounds: number): WebPeerHarness {
  const r = new Random(seed)
  const w = new WebPeerHarness()
  for (let round = 0; round < rounds; round++) {
    const member = r.below(MEMBER_IDS.length)
    if (r.chance(0.03)) w.restart(member)
    w.applyRandomBatch(r, member, browsers, swarms, round > rounds * 0.7 ? 0.9 : 0.3)
    if (round % 40 !== 39) continue
    w.sweep()
    w.assertMatchesModel(swarms, `seed ${seed} round ${round}`)
  }
  return w
}

test('counts and finds WebSocket peers and their owning members as the model does', () => {
  for (let seed = 1; seed <= 6; seed++) runRandomChurn(seed, 50, 12, 400)
  runRandomChurn(7, 900, 2, 600)
})

test('a snapshot contains WebSocket peers and their owners, and both tables then evolve identically', () => {
  const w = runRandomChurn(8, 60, 5, 200)
  const copy = new Store(allocate(LIMITS, true))
  const restorer = new Restorer(copy)
  for (const chunk of takeSnapshot(w.store).chunks()) restorer.add(chunk)
  restorer.finish()
  assert.equal(digest(copy), digest(w.store))
  const further = new EntryApplier(copy, { onPart: () => {}, onBatch: () => {} })
  for (const store of [w.apply, further]) {
    store.forgetMember(MEMBER_IDS[1]!)
    for (let i = 1; i < 5; i++) store.apply(batchEntry(10_000_000 + i * 2000, []))
  }
  assert.equal(digest(copy), digest(w.store))
})

test('frees all memory when the last replica with WebSocket peers is removed', () => {
  const w = runRandomChurn(9, 700, 3, 300)
  assert(w.store.webPeerCount > 0)
  for (const member of MEMBER_IDS) w.apply.forgetMember(member)
  w.sweep()
  assert.deepEqual([w.store.webPeerCount, w.store.peers6.inUse], [0, 0])
})
