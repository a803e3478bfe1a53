// Compares WebSocket peers in the swarm table with the reference model. Random joins, completions and leaves
// arrive at several members that restart occasionally. Covers small and large swarms, and snapshots.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { MAX_OFFER_RECIPIENTS, WebAnnouncer, writeWebChangeRecord } from '../queries/web-announce.ts'
import { SwarmReferenceModel } from '../reference-model.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { COMPLETED_EVENT_FLAG, KIND_PUT_PEER, KIND_REMOVE_PEER, SEEDER_FLAG } from '../table/change.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { memberOfOwnerBit } from './socket-owners.ts'

const LIMITS = tableLimitsForMemory(32 << 20, false)
const RECORD_WORDS = 24
const MEMBER_IDS = [11, 2 ** 40 + 12, 13]

function infoHashOf(n: number): Uint8Array {
  return new Uint8Array(Int32Array.from([n + 1, 2, 3, 4, 5]).buffer)
}

function peerIdOf(n: number): Uint8Array {
  return Buffer.from(`-WW0210-${String(n).padStart(12, '0')}`)
}

class WebPeerHarness {
  readonly store = new Store(allocateTableBuffers(LIMITS, true))
  readonly applier = new EntryApplier(this.store, { onChangesApplied: () => {}, onBatch: () => {} })
  readonly model = new SwarmReferenceModel()
  readonly incarnationByMember = MEMBER_IDS.map(() => 1)
  private readonly lastBatchNumbers = MEMBER_IDS.map(() => 0)
  private readonly writer = new BatchWriter(1 << 20)
  private timeMs = 0

  constructor() {
    const bootstrap = { clusterId: '0123456789abcdef0123456789abcdef', idKey: [1, 2] as const }
    this.applier.apply(
      bootstrapEntry({
        ...bootstrap,
        hashKey: [1, 2, 3, 4],
        limits: LIMITS,
        settings: DEFAULT_SETTINGS,
        clusterVersion: MAX_CLUSTER_VERSION,
      }),
    )
  }

  restartMember(member: number): void {
    this.incarnationByMember[member]!++
    this.lastBatchNumbers[member] = 0
  }

  /** Applies a member's batch of random changes to both the table and the model. */
  applyRandomBatch(r: Random, member: number, browsers: number, swarms: number, leaves: number): void {
    const owner = `${member}/${this.incarnationByMember[member]}`
    if (this.lastBatchNumbers[member] === 0)
      this.model.removeBrowsersOfReplica(`${member}/${this.incarnationByMember[member]! - 1}`)
    const words = new Int32Array(RECORD_WORDS * 64)
    for (let i = 0; i < 64; i++) {
      const [hash, id] = [r.below(swarms), r.below(browsers)]
      const [leave, seeder, event] = [r.chance(leaves), r.chance(0.5), r.chance(0.2)]
      const flags = (seeder ? SEEDER_FLAG : 0) | (event ? COMPLETED_EVENT_FLAG : 0)
      writeWebChangeRecord(
        words.subarray(i * RECORD_WORDS),
        leave ? KIND_REMOVE_PEER : KIND_PUT_PEER,
        leave ? 0 : flags,
        peerIdOf(id),
        infoHashOf(hash),
      )
      if (leave) this.model.disconnectBrowserFromReplica(String(hash), String(id), owner)
      else this.model.putBrowser(String(hash), String(id), seeder, event, owner, this.store.limits.details)
    }
    this.writer.beginBatch(
      MEMBER_IDS[member]!,
      this.incarnationByMember[member]!,
      ++this.lastBatchNumbers[member]!,
    )
    assert.equal(this.writer.addChanges(0, { words, at: (n) => n * RECORD_WORDS }, 0, 64), 64)
    this.timeMs += 100
    this.applier.apply(batchEntry(this.timeMs, [this.writer.bytes()]))
  }

  /**
   * Advances time far enough for a full expiry sweep, but not so far that a silent member loses its WebSocket
   * peers.
   */
  runExpirySweep(): void {
    for (let i = 0; i < 2; i++) this.applier.apply(batchEntry((this.timeMs += 1000), []))
  }

  assertMatchesModel(swarms: number, context: string): void {
    const a = new WebAnnouncer(this.store, 3, {
      id: MEMBER_IDS[0]!,
      incarnation: this.incarnationByMember[0]!,
    })
    const record = new Int32Array(RECORD_WORDS)
    for (let hash = 0; hash < swarms; hash++) {
      writeWebChangeRecord(record, KIND_PUT_PEER, 0, peerIdOf(999_999), infoHashOf(hash))
      assert.equal(a.buildResponse(record, 0, MAX_OFFER_RECIPIENTS), true)
      const swarm = this.model.swarms.get(String(hash))
      const { seeders, leechers } = this.model.swarmCounts(String(hash))
      assert.deepEqual([a.seeders, a.leechers], [seeders, leechers], `${context}: swarm ${hash}`)
      assert.equal(a.recipients.length, Math.min(MAX_OFFER_RECIPIENTS, swarm?.browsers.size ?? 0), context)
      for (const { peerId, ownerMask } of a.recipients) {
        const id = Number(peerId.slice(8))
        const owners = [...Array(16).keys()].map((bit) => ownerMask & (1 << bit)).filter((bit) => bit !== 0)
        const expected = [...swarm!.browsers.get(String(id))!.ownerReplicas].map(
          (h) => MEMBER_IDS[Number(h[0])]!,
        )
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
    if (r.chance(0.03)) w.restartMember(member)
    w.applyRandomBatch(r, member, browsers, swarms, round > rounds * 0.7 ? 0.9 : 0.3)
    if (round % 40 !== 39) continue
    w.runExpirySweep()
    w.assertMatchesModel(swarms, `seed ${seed} round ${round}`)
  }
  return w
}

test('WebSocket peers, their counts and the replicas that they are connected to match the reference model', () => {
  for (let seed = 1; seed <= 6; seed++) runRandomChurn(seed, 50, 12, 400)
  runRandomChurn(7, 900, 2, 600)
})

test('a snapshot preserves WebSocket peers, and the restored table stays identical after a member is removed', () => {
  const w = runRandomChurn(8, 60, 5, 200)
  const copy = new Store(allocateTableBuffers(LIMITS, true))
  const restorer = new SnapshotRestorer(copy)
  for (const chunk of takeSnapshot(w.store).chunks()) restorer.addChunk(chunk)
  restorer.finish()
  assert.equal(tableChecksum(copy), tableChecksum(w.store))
  const further = new EntryApplier(copy, { onChangesApplied: () => {}, onBatch: () => {} })
  for (const store of [w.applier, further]) {
    store.forgetMember(MEMBER_IDS[1]!)
    for (let i = 1; i < 5; i++) store.apply(batchEntry(10_000_000 + i * 2000, []))
  }
  assert.equal(tableChecksum(copy), tableChecksum(w.store))
})

test('frees all memory when the last replica with WebSocket peers is removed', () => {
  const w = runRandomChurn(9, 700, 3, 300)
  assert(w.store.webPeerCount > 0)
  for (const member of MEMBER_IDS) w.applier.forgetMember(member)
  w.runExpirySweep()
  assert.deepEqual([w.store.webPeerCount, w.store.peers6.storedPeerOrTagCount], [0, 0])
})
