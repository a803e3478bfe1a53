// Tests seed time and peer limits as properties (docs/decisions/accounting-by-session.md). Simulated
// clients share addresses and ports, move, sleep, lose data, stop, and crash, while their table fails over,
// moves to another shard or is restored. A consumer adds up the feeds. Set SKEP_ACCOUNTING_SEEDS for a longer
// run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { runAtOnce } from '@skep/wire/steps.ts'
import { Authenticator } from '../../announce/auth/authenticator.ts'
import { type Backup, backupOf, restoreChunksOfBackup, restoredTable } from '../backup/fixtures/backup.ts'
import { hybridPairsEntry, settingsEntry } from '../entries/entry.ts'
import { Announcer } from '../queries/announce.ts'
import { FROZEN_FLAG } from '../slots/ring/routes.ts'
import { exportSlots, importChunk } from '../slots/slot-data.ts'
import { replaceSwarms } from '../snapshot/replace.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { bootstrappedStore, SMALL_LIMITS, type TestAnnounce, TestSite } from './fixtures/site.ts'
import { TransferFeed } from './transfer-feed.ts'

const SEEDS = Number(process.env.SKEP_ACCOUNTING_SEEDS ?? 6)
const [CLIENT_COUNT, TORRENT_COUNT] = [24, 6]
/** The restarts between them are within the limit on replacements. */
const RUNS_PER_CLIENT = 4
const [INTERVAL_SECONDS, MAX_INTERVAL_SECONDS] = [60, 120]
/** The longest silence that always counts as seed time. */
const LIFETIME_SECONDS = 2 * MAX_INTERVAL_SECONDS
/** After this silence, the peer has expired and its session is closed. */
const EXPIRY_SECONDS = LIFETIME_SECONDS + 130
const REPLACEMENTS_PER_HOUR = 3
/** A refresh is stored as a time bucket. */
const BUCKET_SECONDS = TIME_BUCKET_MS / 1000
/** Added to the number of a hybrid torrent for its v2 info_hash. */
const V2_OFFSET = 100

/** The only client of a user. Four clients share each torrent, and every third torrent is hybrid. */
class Client {
  readonly user: string
  readonly maxPeers: number
  /**
   * The time between consecutive announces as a seeder within a run, which is all that a tracker can know.
   */
  trueSeconds = 0
  /** The time that may be missing, because a stretch of seeding has ended with a refresh. */
  toleranceSeconds = 0
  readonly briefSleeps: { endsAt: number; seconds: number }[] = []
  readonly announces: { at: number; announce: TestAnnounce }[] = []

  constructor(random: Random, number: number, usesProxy: boolean) {
    this.user = `user${number}`
    this.maxPeers = random.pick([0, 1, 1, 2])
    const torrent = 1 + (number % TORRENT_COUNT)
    const isDualStack = random.chance(0.4)
    const state = { user: this.user, peerId: 100 * number + 1, key: 1, port: 1, up: 0, left: 0 }
    // Network 0 is a proxy that many users share. The others are this user's own.
    const pickNetwork = (): number =>
      usesProxy && random.chance(0.6) ? 0 : 10 * number + random.between(1, 10)
    let network = pickNetwork()
    let now = random.below(100)
    let seededAt: number | null = null
    const send = (fields: TestAnnounce): void => {
      if (seededAt !== null && state.left === 0) this.trueSeconds += now - seededAt
      else if (seededAt !== null) this.toleranceSeconds += BUCKET_SECONDS
      seededAt = state.left === 0 ? now : null
      const ipv4 = `8.0.${network}.1`
      const both = random.shuffle([ipv4, `2a00:${network}::1`])
      const addresses = isDualStack ? both.slice(fields.event ? 0 : random.below(2)) : [ipv4]
      for (const each of isHybrid(torrent) ? random.shuffle([torrent, torrent + V2_OFFSET]) : [torrent])
        for (const address of addresses)
          this.announces.push({ at: now, announce: { ...state, ...fields, torrent: each, address } })
    }
    for (let run = 0, wasAsleep = false; run < RUNS_PER_CLIENT; run++) {
      send(wasAsleep ? {} : { event: 'started' })
      for (let count = random.below(12); count > 0; count--) {
        const seconds = random.chance(0.1) ? random.below(LIFETIME_SECONDS - INTERVAL_SECONDS) : 0
        now += INTERVAL_SECONDS - random.below(6) + seconds
        this.briefSleeps.push({ endsAt: now, seconds })
        if (random.chance(0.1)) state.up++
        if (random.chance(state.left === 0 ? 0.08 : 0.3)) state.left = 5 - state.left
        const moves = random.chance(0.1)
        if (moves) network = pickNetwork()
        // After a move, libtorrent says `started` with its old peer ID, key and totals.
        send(moves && random.chance(0.5) ? { event: 'started' } : {})
      }
      now += random.between(1, INTERVAL_SECONDS)
      const end = random.pick(['stops', 'crashes', 'crashes', 'sleeps'])
      if (end === 'stops') send({ event: 'stopped' })
      else this.toleranceSeconds += BUCKET_SECONDS
      seededAt = null
      wasAsleep = end === 'sleeps'
      now += wasAsleep ? EXPIRY_SECONDS + random.below(200) : random.below(random.pick([5, 100, 500]))
      if (wasAsleep) continue
      // A restart may keep the peer ID, and even the totals. If it also kept the key, it would be a move.
      const keepsPeerId = random.chance(0.3)
      if (!keepsPeerId) state.peerId++
      if (end === 'crashes') state.key++
      if (!keepsPeerId || random.chance(0.5)) state.up = 0
      if (random.chance(0.2)) state.port++
      if (random.chance(0.5)) network = pickNetwork()
    }
  }
}

function isHybrid(torrent: number): boolean {
  return torrent % 3 === 0
}

type User = { readonly user: string; readonly maxPeers: number }

function newSite(details: boolean, users: readonly User[], clusterVersion?: number): TestSite {
  const site = new TestSite(bootstrappedStore({ ...SMALL_LIMITS, details }, 0, clusterVersion))
  for (const { user, maxPeers } of users) site.addPasskey(user, maxPeers)
  site.applier.apply(
    settingsEntry({ intervalSeconds: INTERVAL_SECONDS, intervalMaxSeconds: MAX_INTERVAL_SECONDS }),
  )
  for (let v1 = 1; v1 <= TORRENT_COUNT; v1++)
    if (isHybrid(v1))
      site.applier.apply(hybridPairsEntry(false, Buffer.alloc(40, v1).fill(v1 + V2_OFFSET, 20)))
  return site
}

/** The tables of a run, and the consumer of their feeds. */
class World {
  site: TestSite
  /** Shards that have frozen their slots and not yet deleted them. */
  readonly formerShards: TestSite[] = []
  /** The credited seconds by user. */
  readonly credited = new Map<string, number>()
  refreshCount = 0
  private readonly users: readonly User[]
  private now = 0

  constructor(details: boolean, users: readonly User[] = [], clusterVersion?: number) {
    this.site = newSite(details, users, clusterVersion)
    this.users = users
  }

  /** Handles an announce as a front end does. Returns false if the client gets a failure. */
  serve(announce: TestAnnounce): boolean {
    const { site } = this
    const decision = this.apply(site, () => site.receive(announce))
    if (decision === 'refresh') this.refreshCount++
    if (decision !== 'needs commit') return true
    const [words, announcer] = [site.changeRecordOf(announce), new Announcer(site.store, 1)]
    announcer.buildResponse(words, 0, 0, 0, new Uint16Array(), 0)
    return new Authenticator(site.store).resultAfterCommit(words, 0, announcer.hasOwnPeer) === 'accepted'
  }

  /** Runs `change` on a table, and reads the lines that it appends. */
  apply<T>(site: TestSite, change: () => T): T {
    const feed = new TransferFeed(site.store)
    const { length } = feed
    const result = change()
    for (const { name, seedSeconds } of feed.read(length, Number.POSITIVE_INFINITY))
      this.credited.set(name, (this.credited.get(name) ?? 0) + seedSeconds)
    return result
  }

  advanceTo(time: number): void {
    for (const site of [this.site, ...this.formerShards])
      this.apply(site, () => site.advanceSeconds(time - this.now))
    this.now = time
  }

  /** Moves all slots to a new shard, whose clock then shows `clockSeconds`. */
  moveToShard(clockSeconds: number, frozenSeconds = 0): void {
    const source = this.site
    const target = newSite(source.store.limits.details, this.users)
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
  /** True if it brings back clients that have left, which then take places under the peer limit. */
  readonly isRestore?: true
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
    isRestore: true,
    strike({ site }, backup) {
      const restored = restoreChunksOfBackup(backup)
      runAtOnce(replaceSwarms(site.applier.tableWriter, () => restored))
    },
  },
  'a restore into a new cluster': {
    costSeconds: RESTORE_COST_SECONDS,
    isRestore: true,
    async strike(world, backup) {
      world.site = new TestSite(await restoredTable(backup))
      world.site.applier.tableWriter.accounting.ledger.recordRollback()
    },
  },
}

/** Runs clients through a fault. Returns how their seed time and refusals differ from what they did. */
async function findErrors(seed: number, fault: Fault, clusterVersion?: number): Promise<string[]> {
  const random = new Random(seed)
  // Without peer details, a client that shares its endpoint can lose the time since its last announce.
  const hasDetails = seed % 3 !== 0
  const clients = Array.from({ length: CLIENT_COUNT }, (_, i) => new Client(random, i, hasDetails))
  const announces = clients.flatMap((client) => client.announces).sort((a, b) => a.at - b.at)
  const world = new World(hasDetails, clients, clusterVersion)
  const backupIndex = random.below(announces.length / 2)
  const faultIndex = backupIndex + random.below(announces.length / 4)
  let backup!: Backup
  /** The time of each user's last refusal. */
  const refusedAt = new Map<unknown, number>()
  for (const [i, { at, announce }] of announces.entries()) {
    world.advanceTo(at)
    if (i === backupIndex) backup = backupOf(world.site.store, true)
    if (i === faultIndex) await fault.strike(world, backup, random)
    if (!world.serve(announce)) refusedAt.set(announce.user, at)
  }
  world.advanceTo(announces.at(-1)!.at + EXPIRY_SECONDS)
  assert.ok(world.refreshCount > announces.length / 8, `seed ${seed}: only ${world.refreshCount} refreshes`)

  const faultAt = announces[faultIndex]!.at
  return clients.flatMap(({ user, trueSeconds, toleranceSeconds, briefSleeps }) => {
    const sinceFault = (refusedAt.get(user) ?? Number.NaN) - faultAt
    const hasWaited = fault.isRestore && sinceFault >= 0 && sinceFault < EXPIRY_SECONDS
    if (refusedAt.has(user) && !hasWaited) return `${user} was refused at ${refusedAt.get(user)} s`
    const credited = world.credited.get(user) ?? 0
    let maxLoss = toleranceSeconds + fault.costSeconds + (hasWaited ? EXPIRY_SECONDS : 0)
    // A sleep lengthens the intervals that a restore costs.
    for (const { endsAt, seconds } of briefSleeps)
      if (fault.isRestore && Math.abs(endsAt - faultAt) < RESTORE_COST_SECONDS) maxLoss += seconds
    return credited <= trueSeconds && credited >= trueSeconds - maxLoss
      ? []
      : `${user} got ${credited} of ${trueSeconds} s`
  })
}

for (const [name, fault] of Object.entries(FAULTS))
  test(`with ${name}, each user is served, and credited up to the last announce and no further`, async () => {
    for (let seed = 1; seed <= SEEDS; seed++)
      assert.deepEqual(await findErrors(seed, fault), [], `seed ${seed}`)
  })

test('the model finds the refusals and the lost seed time of cluster version 10', async () => {
  const errors = (await findErrors(2, FAULTS['no fault']!, 10)).join()
  assert.match(errors, /was refused/)
  assert.match(errors, /got \d+ of/)
})

for (const [name, { strike, isRestore }] of Object.entries(FAULTS))
  if (!isRestore)
    test(`with ${name}, ten clients of one passkey replace each other only three times per hour`, () => {
      // Each announce is in a later time bucket than the one before, and no client expires.
      const [clientCount, stepSeconds, stepCount] = [10, 20, 400]
      for (let seed = 1; seed <= SEEDS; seed++) {
        const random = new Random(seed)
        const [user, maxPeers] = ['shared', 1 + (seed % 3)]
        const world = new World(seed % 2 === 0, [{ user, maxPeers }])
        const faultStep = random.below(stepCount)
        /** When each client with a place last announced, the longest-silent first. */
        const holders = new Map<number, number>()
        const replacementTimes: number[] = []
        let heldSeconds = 0
        for (let step = 0; step < stepCount; step++) {
          const [now, peerId] = [step * stepSeconds, 1 + (step % clientCount)]
          world.advanceTo(now)
          if (step === faultStep) strike(world, null!, random)
          const starts = step < clientCount || random.chance(0.7)
          const hasPlace = holders.has(peerId) || holders.size < maxPeers
          const recent = replacementTimes.filter((time) => now - time < 3600)
          const replaces = !hasPlace && starts && recent.length < REPLACEMENTS_PER_HOUR
          const announce = { user, peerId, address: `8.0.${peerId}.1`, left: 0 }
          const isServed = world.serve(starts ? { ...announce, event: 'started' } : announce)
          assert.equal(isServed, hasPlace || replaces, `seed ${seed}: client ${peerId} at ${now} s`)
          if (!isServed) continue
          if (replaces) replacementTimes.push(now)
          heldSeconds += now - (holders.get(peerId) ?? now)
          holders.delete(replaces ? holders.keys().next().value! : peerId)
          holders.set(peerId, now)
        }
        world.advanceTo(stepCount * stepSeconds + EXPIRY_SECONDS)
        const lost = heldSeconds - world.credited.get(user)!
        const maxLoss = (replacementTimes.length + 2 * maxPeers) * BUCKET_SECONDS
        assert.ok(lost >= 0 && lost <= maxLoss, `seed ${seed}: ${lost} of ${heldSeconds} s were lost`)
      }
    })

for (const when of ['before', 'after'])
  test(`a last refresh just ${when} a move is credited, wherever the shards' time buckets begin`, () => {
    for (let refreshedAt = 64; refreshedAt < 64 + BUCKET_SECONDS; refreshedAt += 5)
      for (let clockSeconds = 400; clockSeconds < 400 + BUCKET_SECONDS; clockSeconds += 5) {
        const world = new World(true)
        const frozenSeconds = when === 'before' ? 10 : 0
        const move = (): void => world.moveToShard(clockSeconds, frozenSeconds)
        const refresh = (): void => assert.equal(world.site.receive({ left: 0 }), 'refresh')
        world.site.receive({ event: 'started', left: 0 })
        world.advanceTo(refreshedAt)
        for (const step of when === 'before' ? [refresh, move] : [move, refresh]) step()
        world.advanceTo(refreshedAt + EXPIRY_SECONDS)
        const lost = refreshedAt - (world.credited.get('ada') ?? 0)
        assert.ok(lost >= 0 && lost < 2 * BUCKET_SECONDS, `${lost} of ${refreshedAt} s were lost`)
      }
  })
