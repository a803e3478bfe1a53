// Compares the classification of announces (change, refresh or no-op) with the reference model. Random
// clients keep or change their keys, peer_ids, ports and seeding state, with and without peer details, at
// cluster versions 1 and 2. Every resulting update is applied to both the table and the model.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { BatchWriter, batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { Model } from '../reference-model.ts'
import {
  COMPLETED,
  DETAILS,
  IPV6,
  LEAVE,
  PUT,
  SEEDER,
  STARTED,
  WORD_DETAILS,
  WORD_TAG,
} from '../table/change.ts'
import { allocate, BUCKET_MS, limitsFor } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { Store } from '../table/store.ts'
import { Announcer, CHANGE, NONE, REFRESH } from './announce.ts'

const RECORD_WORDS = 24
const INTERVAL_SECONDS = 120
const SWARM_NAME = 'a'
const EVENTS = [0, 0, 0, 0, STARTED, COMPLETED, LEAVE]

class AnnounceHarness {
  readonly model = new Model()
  private readonly store: Store
  private readonly apply: EntryApplier
  private readonly announcer: Announcer
  private readonly writer = new BatchWriter(1 << 16)
  private readonly words = new Int32Array(RECORD_WORDS)
  private readonly out = new Uint16Array(4000)
  private batchCount = 0
  private timeMs = 0

  constructor(level: number, details: boolean) {
    const limits = limitsFor(8 << 20, details)
    this.store = new Store(allocate(limits, true))
    this.apply = new EntryApplier(this.store, { onPart: () => {}, onBatch: () => {} })
    this.announcer = new Announcer(this.store, 1)
    const interval = { intervalSeconds: INTERVAL_SECONDS, intervalMaxSeconds: INTERVAL_SECONDS }
    const bootstrap = { clusterId: '0'.repeat(32), hashSeed: 9, idKey: [1, 2], limits, level } as const
    const key = level < 2 ? {} : { hashKey: [1, 2, 3, 4] as const }
    this.apply.apply(bootstrapEntry({ ...bootstrap, ...key, settings: { ...DEFAULT_SETTINGS, ...interval } }))
    this.model.clusterVersion = level
  }

  /** Advances cluster time by two seconds per entry and expires inactive peers in the model. */
  advanceTime(ms: number): void {
    for (const until = this.timeMs + ms; this.timeMs < until; ) {
      this.timeMs += 2000
      this.applyBatchEntry(() => {})
      this.model.bucket = Math.floor(this.timeMs / BUCKET_MS)
      this.model.expire(Math.ceil((2 * INTERVAL_SECONDS * 1000) / BUCKET_MS))
      if (
        this.model.swarms.get(SWARM_NAME)?.peers.size === 0 &&
        this.model.counts(SWARM_NAME).completed === 0
      )
        this.model.swarms.delete(SWARM_NAME)
    }
  }

  private applyBatchEntry(fill: (writer: BatchWriter) => void): void {
    this.writer.begin(7, 1, ++this.batchCount)
    fill(this.writer)
    this.apply.apply(batchEntry(this.timeMs, [this.writer.bytes()]))
  }

  /**
   * Announces and applies the result. Returns the table's decision and whether the model expects a change.
   */
  announce(c: Client, event: number, details: boolean): readonly [number, boolean] {
    const { words, announcer, model } = this
    words.fill(0)
    const kind = event === LEAVE ? LEAVE : PUT | event
    words[0] = kind | (c.seeder ? SEEDER : 0) | (c.v6 ? IPV6 : 0) | (details ? DETAILS : 0) | (c.port << 16)
    words.set(c.v6 ? [0x20, c.host, 0, 9] : [0x01000004 + (c.host << 8)], 1)
    words.fill(0x61616161, 5, 10)
    words[WORD_TAG] = c.tag
    if (details) words.fill(c.peerId, WORD_DETAILS, WORD_DETAILS + 5)
    const name = `${c.v6 ? 6 : 4}:${c.host}:${c.port}`
    const peerId = details ? String(c.peerId) : ''
    const expectsChange = model.isChange(
      SWARM_NAME,
      name,
      c.seeder,
      c.tag,
      event !== 0,
      peerId,
      INTERVAL_SECONDS,
    )
    const what = announcer.announce(words, 0, 50, 3, this.out, 0)
    if (what === REFRESH) {
      this.applyBatchEntry((writer) => writer.addRefreshes(0, Int32Array.of(announcer.refreshWord), 1))
      model.refreshWord(SWARM_NAME, name)
    } else if (what === CHANGE) {
      this.applyBatchEntry((writer) => writer.addChanges(0, { words, at: () => 0 }, 0, 1))
      if (event === LEAVE) model.leave(SWARM_NAME, name, c.v6, c.tag)
      else model.put(SWARM_NAME, name, c.v6, c.seeder, c.tag, event === COMPLETED, peerId)
      const swarm = model.swarms.get(SWARM_NAME)
      if (swarm?.peers.size === 0 && swarm.completed === 0) model.swarms.delete(SWARM_NAME)
    } else assert.equal(what, NONE)
    return [what, expectsChange]
  }

  readSwarmCounts() {
    this.announcer.scrape(new Int32Array(5).fill(0x61616161), 0)
    const { seeders, leechers } = this.announcer
    return { peers: this.store.peerCount, seeders, leechers }
  }

  modelCounts() {
    const { seeders, leechers } = this.model.counts(SWARM_NAME)
    return { peers: this.model.swarms.get(SWARM_NAME)?.peers.size ?? 0, seeders, leechers }
  }
}

type Client = {
  v6: boolean
  host: number
  port: number
  tag: number
  peerId: number
  seeder: boolean
  /** If true, the client sends a new key with every announce. */
  rotatesKey: boolean
}

/** Picks from few addresses and ports, so that clients collide, succeed one another and return. */
const randomEndpoint = (r: Random) => ({ v6: r.chance(0.3), host: 1 + r.below(4), port: 1 + r.below(3) })
const randomClient = (r: Random): Client => ({
  ...randomEndpoint(r),
  tag: r.chance(0.2) ? 0 : 1 + r.below(12),
  peerId: 1 + r.below(6),
  seeder: r.chance(0.3),
  rotatesKey: r.chance(0.3),
})

test('a known endpoint is only refreshed, even with a new key; events and other announces need a commit', () => {
  const seen = { changes: 0, refreshes: 0, none: 0 }
  for (let seed = 1; seed <= 12; seed++) {
    const r = new Random(seed)
    const details = seed % 3 === 0
    const world = new AnnounceHarness(1 + (seed % 2), details)
    const clients = Array.from({ length: 14 }, () => randomClient(r))
    for (let step = 0; step < 600; step++) {
      const c = r.pick(clients)
      if (c.rotatesKey) c.tag = 100 + r.below(1000)
      if (r.chance(0.05)) Object.assign(c, randomEndpoint(r))
      if (r.chance(0.05)) Object.assign(c, randomClient(r))
      if (r.chance(0.1)) c.seeder = !c.seeder
      if (r.chance(0.15)) world.advanceTime(2000 * r.below(30))
      const event = r.pick(EVENTS)
      const [what, expectsChange] = world.announce(c, event, details)
      const where = `seed ${seed} step ${step}`
      assert.equal(what === CHANGE, expectsChange, where)
      assert.deepEqual(world.readSwarmCounts(), world.modelCounts(), where)
      if (what === CHANGE) seen.changes++
      else if (what === REFRESH) seen.refreshes++
      else seen.none++
    }
  }
  for (const [what, times] of Object.entries(seen)) assert.ok(times > 200, `${times} ${what}`)
})
