// Tests seed time as a property (docs/decisions/0033-accounting-by-session.md). Simulated clients seed, lose
// data, stop, fall silent and restart, while their table fails over, moves to another shard or is restored. A
// consumer adds up the feeds. Set SKEP_ACCOUNTING_SEEDS for a longer run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { type Backup, backupOf, restoredTable } from '../backup/fixtures/backup.ts'
import { hybridPairsEntry, settingsEntry } from '../entries/entry.ts'
import { FROZEN_FLAG } from '../slots/ring/routes.ts'
import { exportSlots, importChunk } from '../slots/slot-data.ts'
import { replaceSwarms } from '../snapshot/replace.ts'
import { ACCOUNTS_CHUNK_MARKER } from '../snapshot/restore-chunks.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { TransferFeed } from './feed.ts'
import { bootstrappedStore, SMALL_LIMITS, type TestAnnounce, TestSite } from './fixtures/site.ts'

const SEEDS = Number(process.env.SKEP_ACCOUNTING_SEEDS ?? 6)
const CLIENT_COUNT = 24
const RUNS_PER_CLIENT = 4
const [INTERVAL_SECONDS, MAX_INTERVAL_SECONDS] = [60, 120]
/** After this silence, the peer has expired and its account is closed. */
const EXPIRY_SECONDS = 2 * MAX_INTERVAL_SECONDS + 130
/** A refresh is stored as a time bucket. */
const BUCKET_SECONDS = TIME_BUCKET_MS / 1000
/** Added to the number of a hybrid torrent for its v2 info_hash. */
const V2_OFFSET = 100

/** A client with a torrent of its own. Every third one is hybrid. */
class Client {
  /**
   * The time between consecutive announces as a seeder within a run, which is all that a tracker can know.
   */
  trueSeconds = 0
  /** The time that may be missing, because a stretch of seeding has ended with a refresh. */
  toleranceSeconds = 0
  readonly announces: { at: number; announce: TestAnnounce }[] = []

  constructor(random: Random, torrent: number) {
    const user = random.pick(['ada', 'solo'])
    const isDualStack = random.chance(0.4)
    const state = { user, peerId: 1, port: 7000, up: 0, left: 0 }
    let now = random.below(100)
    let seededAt: number | null = null
    const send = (fields: TestAnnounce): void => {
      if (seededAt !== null && state.left === 0) this.trueSeconds += now - seededAt
      else if (seededAt !== null) this.toleranceSeconds += BUCKET_SECONDS
      seededAt = state.left === 0 ? now : null
      const both = random.shuffle(['8.0.0.1', '2a00::1'])
      const addresses = isDualStack ? both.slice(fields.event ? 0 : random.below(2)) : ['8.0.0.1']
      for (const each of isHybrid(torrent) ? random.shuffle([torrent, torrent + V2_OFFSET]) : [torrent])
        for (const address of addresses)
          this.announces.push({ at: now, announce: { ...state, ...fields, torrent: each, address } })
    }
    for (let run = 0, wasAsleep = false; run < RUNS_PER_CLIENT; run++) {
      send(wasAsleep ? {} : { event: 'started' })
      for (let count = random.below(12); count > 0; count--) {
        now += INTERVAL_SECONDS - random.below(6)
        if (random.chance(0.1)) state.up++
        if (random.chance(state.left === 0 ? 0.08 : 0.3)) state.left = 5 - state.left
        send({})
      }
      now += random.between(1, INTERVAL_SECONDS)
      const end = random.pick(['stops', 'crashes', 'crashes', 'sleeps'])
      if (end === 'stops') send({ event: 'stopped' })
      else this.toleranceSeconds += BUCKET_SECONDS
      seededAt = null
      wasAsleep = end === 'sleeps'
      now += wasAsleep ? EXPIRY_SECONDS + random.below(200) : random.below(random.pick([5, 100, 500]))
      if (wasAsleep) continue
      // A restart may keep the peer ID, and even the totals.
      const keepsPeerId = random.chance(0.3)
      if (!keepsPeerId) state.peerId++
      if (!keepsPeerId || random.chance(0.5)) state.up = 0
      if (user === 'ada' && random.chance(0.3)) state.port++
    }
  }
}

function isHybrid(torrent: number): boolean {
  return torrent % 3 === 0
}

function newSite(details: boolean): TestSite {
  const site = new TestSite(bootstrappedStore({ ...SMALL_LIMITS, details }))
  site.applier.apply(
    settingsEntry({ intervalSeconds: INTERVAL_SECONDS, intervalMaxSeconds: MAX_INTERVAL_SECONDS }),
  )
  for (let v1 = 1; v1 <= CLIENT_COUNT; v1++)
    if (isHybrid(v1))
      site.applier.apply(hybridPairsEntry(false, Buffer.alloc(40, v1).fill(v1 + V2_OFFSET, 20)))
  return site
}

/** The tables of a run, and the consumer of their feeds. */
class World {
  site: TestSite
  /** Shards that have frozen their slots and not yet deleted them. */
  readonly formerShards: TestSite[] = []
  /** The credited seconds by torrent. */
  readonly credited = new Map<number, number>()
  private now = 0

  constructor(site: TestSite) {
    this.site = site
  }

  /** Runs `change` on a table, and reads the lines that it appends. */
  apply(site: TestSite, change: () => void): void {
    const feed = new TransferFeed(site.store)
    const { length } = feed
    change()
    for (const { infoHash, seedSeconds } of feed.read(length, Number.POSITIVE_INFINITY))
      this.credited.set(infoHash[0]!, (this.credited.get(infoHash[0]!) ?? 0) + seedSeconds)
  }

  advanceTo(time: number): void {
    for (const site of [this.site, ...this.formerShards])
      this.apply(site, () => site.advanceSeconds(time - this.now))
    this.now = time
  }

  /** Moves all slots to a new shard, whose clock then shows `clockSeconds`. */
  moveToShard(clockSeconds: number, frozenSeconds = 0): void {
    const source = this.site
    const target = newSite(source.store.limits.details)
    target.advanceSeconds(clockSeconds)
    source.store.control.isSharded = 1
    source.store.control.slots.fill(FROZEN_FLAG)
    this.advanceTo(this.now + frozenSeconds)
    for (const chunk of exportSlots(source.applier.tableWriter, () => true))
      if (chunk !== null) importChunk(target.applier.tableWriter, chunk.kind, chunk.words)
    this.formerShards.push(source)
    this.site = target
  }
}

type Fault = {
  /** The seed time that each client may lose by it. */
  readonly costSeconds: number
  /** `backup` is from a few minutes earlier. */
  readonly strike: (world: World, backup: Backup, random: Random) => unknown
}

/** The time between two committed announces, and the interval after which the counting resumes. */
const RESTORE_COST_SECONDS = 1.5 * MAX_INTERVAL_SECONDS + BUCKET_SECONDS + 2 * INTERVAL_SECONDS

const FAULTS: Record<string, Fault> = {
  'no fault': { costSeconds: 0, strike() {} },
  'a failover to a member that has loaded a snapshot': {
    costSeconds: 0,
    strike(world) {
      const store = new Store(allocateTableBuffers(world.site.store.limits, true))
      const restorer = new SnapshotRestorer(store)
      for (const chunk of takeSnapshot(world.site.store).chunks()) restorer.addChunk(chunk)
      restorer.finish()
      world.site = new TestSite(store)
    },
  },
  'a move to a shard with another clock': {
    costSeconds: BUCKET_SECONDS,
    strike: (world, _backup, random) => world.moveToShard(random.between(400, 500)),
  },
  'a restore into the running cluster': {
    costSeconds: RESTORE_COST_SECONDS,
    strike({ site }, { chunks }) {
      const restored = chunks.flatMap(({ kind, words }) =>
        kind === 'swarms'
          ? [words]
          : kind === 'accounts'
            ? [Int32Array.of(ACCOUNTS_CHUNK_MARKER, ...words)]
            : [],
      )
      replaceSwarms(site.applier.tableWriter, () => restored)
    },
  },
  'a restore into a new cluster': {
    costSeconds: RESTORE_COST_SECONDS,
    async strike(world, backup) {
      world.site = new TestSite(await restoredTable(backup))
      world.site.applier.tableWriter.accounting.ledger.recordRollback()
    },
  },
}

for (const [name, { costSeconds, strike }] of Object.entries(FAULTS))
  test(`with ${name}, a seeder is credited up to its last announce and no further`, async () => {
    for (let seed = 1; seed <= SEEDS; seed++) {
      const random = new Random(seed)
      const clients = Array.from({ length: CLIENT_COUNT }, (_, i) => new Client(random, i + 1))
      const announces = clients.flatMap((client) => client.announces).sort((a, b) => a.at - b.at)
      const world = new World(newSite(seed % 2 === 0))
      const backupIndex = random.below(announces.length / 2)
      const faultIndex = backupIndex + random.below(announces.length / 4)
      let backup!: Backup
      let refreshCount = 0
      for (const [i, { at, announce }] of announces.entries()) {
        world.advanceTo(at)
        if (i === backupIndex) backup = backupOf(world.site.store, true)
        if (i === faultIndex) await strike(world, backup, random)
        world.apply(world.site, () => (refreshCount += Number(world.site.receive(announce) === 'refresh')))
      }
      world.advanceTo(announces.at(-1)!.at + EXPIRY_SECONDS)

      assert.ok(refreshCount > announces.length / 4, `seed ${seed}: only ${refreshCount} refreshes`)
      const wrong = clients.flatMap(({ trueSeconds, toleranceSeconds }, i) => {
        const credited = world.credited.get(i + 1) ?? 0
        const isRight = credited <= trueSeconds && credited >= trueSeconds - toleranceSeconds - costSeconds
        return isRight ? [] : `client ${i + 1} got ${credited} of ${trueSeconds} s`
      })
      assert.deepEqual(wrong, [], `seed ${seed}`)
    }
  })

for (const when of ['before', 'after'])
  test(`a last refresh just ${when} a move is credited, wherever the shards' time buckets begin`, () => {
    for (let refreshedAt = 64; refreshedAt < 64 + BUCKET_SECONDS; refreshedAt += 5)
      for (let clockSeconds = 400; clockSeconds < 400 + BUCKET_SECONDS; clockSeconds += 5) {
        const world = new World(newSite(true))
        const frozenSeconds = when === 'before' ? 10 : 0
        const move = (): void => world.moveToShard(clockSeconds, frozenSeconds)
        const refresh = (): void => assert.equal(world.site.receive({ left: 0 }), 'refresh')
        world.site.receive({ event: 'started', left: 0 })
        world.advanceTo(refreshedAt)
        for (const step of when === 'before' ? [refresh, move] : [move, refresh]) step()
        world.advanceTo(refreshedAt + EXPIRY_SECONDS)
        const lost = refreshedAt - (world.credited.get(1) ?? 0)
        assert.ok(lost >= 0 && lost < 2 * BUCKET_SECONDS, `${lost} of ${refreshedAt} s were lost`)
      }
  })
