// A run that checks that shards are invisible. It plays one random history of announces, passkeys, hybrid
// registrations, restores and passing time against a single cluster, and against a deployment whose shards
// are added, removed, grown and restarted meanwhile. Every response must be equal, and so must the scrapes,
// peer lists, totals, feed and statistics whenever the deployment has settled.
//
// Both sides must also agree with what the clients did, because they could be wrong in the same way.

import assert from 'node:assert/strict'
import { backupOf, restoreChunksOfBackup } from '../../swarm/backup/fixtures/backup.ts'
import { revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName } from '../../swarm/credentials/credentials.ts'
import * as entries from '../../swarm/entries/entry.ts'
import { toWords } from '../../swarm/records/record.ts'
import { configProgressOf, isConfigBehind } from '../../swarm/slots/config.ts'
import { TIME_BUCKET_MS } from '../../swarm/table/layout.ts'
import {
  AdministeredRun,
  CONFIG_STEPS,
  HYBRID_STEPS,
  MIGRATION_STEPS,
  type RunResult,
} from './administered-run.ts'
import { currentLearners } from './checkers.ts'
import { type Announce, HistoryClient } from './clients.ts'
import { type SimReplica, SimShard } from './deployment.ts'
import { announceAt, completionsAt, FeedReader, hexOf, passkeysAt, statsAt, swarmAt } from './observations.ts'
import { addPasskeyEntry } from './workload.ts'

const TORRENT_COUNT = 4
const HYBRID_COUNT = 2
const CLIENT_COUNT = 12
/** Peers expire after 4 time buckets. */
const SETTINGS = { passkeys: 'optional', intervalSeconds: 30, intervalMaxSeconds: 30 } as const
const CLOCK_STEP_MS = 2000
const MAX_OUTAGE_MS = 40_000
const SHARD_0_OPERATIONS = ['migration', 'hybrid move', 'configuration change'] as const

type Shard0Operation = (typeof SHARD_0_OPERATIONS)[number]
type Backup = { readonly single: Int32Array[]; readonly sharded: Int32Array[] }

class Comparison extends AdministeredRun {
  announceCount = 0
  configChangeCount = 0
  private readonly single: SimShard
  /** The info_hashes of each torrent: v1, and v2 if it is a hybrid. */
  private readonly torrents: Int32Array[][]
  private readonly clients: HistoryClient[]
  /** The number that each passkey has or had. */
  private readonly passkeyNumbers = new Map<string, number>()
  private readonly feeds = { single: new FeedReader(), sharded: new FeedReader() }
  /** The announces and registrations in progress. */
  private readonly running = new Map<object, Promise<void>>()
  /** The shards that have ever been active. */
  private readonly formerlyActive = new Set<SimShard>()
  /** How often each v2 info_hash was registered or removed. */
  private readonly hybridChangeCounts = new Map<Int32Array, number>()
  private backup: Backup | null = null
  private isAdministering = false
  private fail: (error: unknown) => void = () => {}

  constructor(seed: number, trace: (line: string) => void) {
    super(seed, trace)
    const { deployment } = this
    const { random } = deployment
    const first = deployment.shards[0]!
    deployment.advancesClusterTime = false
    deployment.onShardCreated = alignClock
    alignClock(first)
    this.single = new SimShard(deployment, 0)
    this.single.learner.start()
    deployment.otherClusters.push(this.single)
    // A change of the configuration takes its place in the history when shard 0 commits it.
    deployment.onCommit = (shard, entry) => {
      for (const { learner } of entry[0] === entries.SHARD_ENTRY_KIND && shard === first
        ? deployment.shards
        : [])
        if (
          first.learner.routes
            .shards()
            .some((each) => each.clusterId === learner.shard.clusterId && each.phase === 'active')
        )
          this.formerlyActive.add(learner.shard)
      if (shard !== first || !entries.isConfigEntry(entry)) return
      this.single.commit(entry)
      this.configChangeCount++
    }
    first.commit(entries.settingsEntry(SETTINGS))
    this.torrents = Array.from({ length: TORRENT_COUNT }, (_, i) =>
      Array.from({ length: i < HYBRID_COUNT ? 2 : 1 }, () => toWords(random.bytes(20))),
    )
    // No two clients of a torrent have the same user, so the feed tells them apart.
    this.clients = Array.from({ length: CLIENT_COUNT }, (_, number) => {
      const all = this.torrents[number % TORRENT_COUNT]!
      const user = random.chance(0.2) ? null : `user${Math.floor(number / TORRENT_COUNT)}`
      return new HistoryClient(random, number, user, random.pick([all, all, [random.pick(all)]]))
    })
    this.armFaults([...MIGRATION_STEPS, ...HYBRID_STEPS])
  }

  protected play(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.fail = reject
      this.playRounds().then(resolve, reject)
    })
  }

  private async playRounds(): Promise<void> {
    const { random } = this.deployment
    for (let rounds = random.pick([2, 3]); rounds > 0; rounds--) {
      if (random.chance(0.4)) this.cutOffShard0During([random.pick(SHARD_0_OPERATIONS)])
      await this.playHistory(random.between(5, 25))
      this.isAdministering = true
      this.changeShards().then(() => (this.isAdministering = false), this.fail)
      await this.playHistory(random.between(10, 30))
      await this.until(() => !this.isAdministering)
      await this.compareAll()
      if (random.chance(0.4)) this.backUpOrRestore()
    }
    await this.playHistory(10)
    await this.compareAll()
    this.checkAgainstClients()
  }

  private async playHistory(steps: number): Promise<void> {
    const { deployment } = this
    const { random } = deployment
    for (; steps > 0; steps--) {
      await deployment.sleep(random.below(this.isAdministering ? 200 : 20))
      const client = random.pick(this.clients)
      const torrent = this.torrents[random.below(HYBRID_COUNT)]!
      if (random.chance(0.06)) await this.passTime(random.pick([1, 1, 2, 5, 9]))
      else if (random.chance(0.04)) this.start(torrent, () => this.changeHybrid(torrent, random.chance(0.3)))
      else if (random.chance(0.005)) await this.revokePasskey(client)
      else {
        if (client.user !== null && !this.passkeyNumbers.has(client.user)) await this.addPasskey(client.user)
        this.start(client, async () => {
          for (const announce of client.nextAnnounces()) await this.announce(client, announce)
        })
      }
    }
    await Promise.all(this.running.values())
  }

  /** Starts an operation, unless its subject has one in progress. */
  private start(subject: object, run: () => Promise<void>): void {
    this.running.getOrInsertComputed(subject, () =>
      run().then(() => void this.running.delete(subject), this.fail),
    )
  }

  /** Repeats an announce until the deployment responds, and then sends it to the single cluster. */
  private async announce(client: HistoryClient, announce: Announce): Promise<void> {
    const { deployment } = this
    const { infoHash } = announce
    const words = client.changeRecordOf(announce, this.passkeyNumbers.get(client.user ?? '') ?? 0)
    for (; ; await deployment.sleep(100)) {
      const origin = deployment.pickServingReplica()
      const owner = origin?.replicaOfShard(origin.routes.ownerOf(origin.routes.slotOf(infoHash, 0)))
      const response = owner?.isConnected ? announceAt(owner, words) : null
      if (response === null) continue
      const request = `client ${client.number} of ${client.user} ${JSON.stringify({ ...announce, infoHash: hexOf(infoHash), up: client.uploadedBytes, left: client.leftBytes })}`
      deployment.trace(`${request} at shard ${owner!.shard.id}: ${response}`)
      this.announceCount++
      return assertSame(`the response to ${request}`, response, announceAt(this.single.learner, words))
    }
  }

  /** Adds a passkey. Its user gets it once all shards have it. */
  private async addPasskey(name: string): Promise<void> {
    this.deployment.shards[0]!.commit(addPasskeyEntry(name))
    this.passkeyNumbers.set(name, findCredentialByName(this.single.learner.store, 'passkey', name)!.number)
    await this.until(() => this.isConfigEverywhere())
  }

  /** Revokes a passkey, and waits as the command does until all shards have the change. */
  private async revokePasskey({ user }: HistoryClient): Promise<void> {
    if (user === null || !this.passkeyNumbers.has(user)) return
    await Promise.all(this.running.values())
    this.deployment.trace(`revoke ${user}`)
    this.deployment.shards[0]!.commit(revokeCredentialEntry({ kind: 'passkey', name: user }))
    await this.until(() => this.isConfigEverywhere())
  }

  private async changeHybrid([v1, v2]: Int32Array[], isRemoval: boolean): Promise<void> {
    const pairs = Int32Array.of(...v1!, ...v2!)
    this.deployment.trace(`${isRemoval ? 'remove' : 'register'} hybrid ${hexOf(v1!)} ${hexOf(v2!)}`)
    this.hybridChangeCounts.set(v2!, (this.hybridChangeCounts.get(v2!) ?? 0) + 1)
    const first = this.deployment.shards[0]!
    if (first.learner.routes.shards().length <= 1)
      return first.commit(entries.hybridPairsEntry(isRemoval, new Uint8Array(pairs.buffer)))
    while (!(await this.tryRequest({ action: 'hybrids', isRemoval, pairs: [...pairs] })))
      await this.deployment.sleep(300)
  }

  /**
   * Advances all clocks by whole time buckets. Records travel with their ages, so the clocks stand still
   * while any are between two shards.
   */
  private async passTime(buckets: number): Promise<void> {
    const { deployment } = this
    const isIdle = ({ routes, shard }: SimReplica): boolean =>
      routes.state().outgoing === null && !routes.hybridMove && this.phaseOf(shard.id) !== 'retiring'
    const isServed = (infoHash: Int32Array): boolean =>
      currentLearners(deployment).some(({ routes }) => routes.servesInfoHash(infoHash, 0))
    // No `await` may follow the last check, because a migration could begin during it.
    while (!currentLearners(deployment).every(isIdle) || !this.torrents.flat().every(isServed))
      await deployment.sleep(50)
    deployment.trace(`${buckets} time buckets pass`)
    for (const shard of [this.single, ...deployment.shards])
      for (let ms = 0; ms < buckets * TIME_BUCKET_MS; ms += CLOCK_STEP_MS) shard.advanceTime(CLOCK_STEP_MS)
  }

  /** Takes a backup of both sides. If there is one already, restores it into the running clusters. */
  private backUpOrRestore(): void {
    const { deployment, single, backup } = this
    const learners = currentLearners(deployment)
    deployment.trace(backup === null ? 'back up' : 'restore')
    this.backup ??= { single: restoreChunksFor(single.learner), sharded: learners.flatMap(restoreChunksFor) }
    if (backup === null) return
    const id = [deployment.random.between(1, 2 ** 30), 0] as const
    for (const { shard } of [single.learner, ...learners]) {
      const chunks = shard === single ? backup.single : backup.sharded
      for (const [number, chunk] of chunks.entries())
        shard.commit(entries.restoreChunkEntry(id, number, chunk))
      shard.commit(entries.replaceSwarmsEntry(id, chunks.length, false))
    }
  }

  private async changeShards(): Promise<void> {
    const { deployment } = this
    const { random } = deployment
    const id = random.pick([1, 2, 3])
    const shard = deployment.shards.findLast((each) => each.id === id)
    if (random.chance(0.2)) random.pick(deployment.shards).killLeader()
    if (this.phaseOf(id) === 'removed' && random.chance(0.25)) {
      // An administrator may try to add a shard with other settings. If so, no client may notice.
      const hasPeerDetails = random.chance(0.5)
      deployment.trace(`start shard ${id} ${hasPeerDetails ? 'with' : 'without'} peer details`)
      const { learner } = deployment.startShard(id, hasPeerDetails)
      await this.until(() => learner.routes.unavailableReason === '')
      if (!hasPeerDetails) await this.request({ action: 'add', shards: [id] })
    } else if (this.phaseOf(id) === 'active' || (this.phaseOf(id) === 'standby' && !shard!.limits.details))
      await this.request({ action: 'remove', shards: [id], force: false })
    else {
      if (random.chance(0.4)) this.cutOffShard0During(random.chance(0.7) ? ['migration'] : SHARD_0_OPERATIONS)
      await this.addShard(id)
    }
    if (random.chance(0.1)) {
      await deployment.sleep(random.below(1000))
      await this.request({ action: 'cancel', reason: 'canceled' })
    }
    await this.settle()
  }

  /** Cuts shard 0 off at the next step of one of these operations. */
  private cutOffShard0During(operations: readonly Shard0Operation[]): void {
    const { deployment } = this
    const { learner } = deployment.shards[0]!
    this.onNextStep = (step) => {
      const isRunning = {
        migration: step === 'after import' && learner.routes.state().outgoing !== null,
        'hybrid move': currentLearners(deployment).some(({ routes }) => routes.hybridMove),
        'configuration change': CONFIG_STEPS.includes(step) && !this.isConfigEverywhere(),
      }
      const operation = operations.find((each) => isRunning[each])
      if (operation === undefined || deployment.isolatedShard !== null) return
      if (operation !== 'migration' && deployment.random.chance(0.75)) return
      this.onNextStep = () => {}
      deployment.trace(`shard 0 is cut off during a ${operation}, ${step}`)
      deployment.isolatedShard = learner.shard
      this.awaitMigrationsWithoutShard0().then(() => (deployment.isolatedShard = null), this.fail)
    }
  }

  /**
   * Waits until the other shards have finished the migrations among them. Those may wait for shard 0 only
   * where they would lose data: it alone knows whether a hybrid torrent has changed its slot, and a target
   * without the configuration of the source would drop the sessions of passkeys that it does not know.
   */
  private async awaitMigrationsWithoutShard0(): Promise<void> {
    const { deployment } = this
    const endMs = deployment.clock.now() + MAX_OUTAGE_MS
    await deployment.sleep(deployment.random.between(100, 12_000))
    await this.until(() => {
      assert.ok(deployment.clock.now() < endMs, 'a migration between two other shards waits for shard 0')
      const others = currentLearners(deployment).slice(1)
      const moves = others.flatMap((source) =>
        others
          .filter(({ shard }) =>
            source.routes.pendingMoves().some(({ from, to }) => from === source.shard.id && to === shard.id),
          )
          .map((target) => [source, target] as const),
      )
      const mustWait = ([source, target]: (typeof moves)[number]): boolean =>
        (source.routes.hybridMove ?? target.routes.hybridMove) !== undefined ||
        isConfigBehind(configProgressOf(target.store), configProgressOf(source.store))
      return moves.every(mustWait)
    })
  }

  /** Compares everything that users can see, while the shards that never had slots are down. */
  private async compareAll(): Promise<void> {
    const { deployment, single, feeds } = this
    this.onNextStep = () => {}
    await this.until(() => deployment.isolatedShard === null)
    if (deployment.shards.length > 1) await this.settle()
    const owners = currentLearners(deployment)
    for (const { shard } of owners) for (const replica of shard.replicas) replica.catchUp()
    for (const infoHash of this.torrents.flat()) {
      const owner = owners.find(({ routes }) => routes.servesInfoHash(infoHash, 0))!
      assertSame(`the swarm ${hexOf(infoHash)}`, swarmAt(owner, infoHash), swarmAt(single.learner, infoHash))
    }
    assertSame('the number of runs', runCountOf(owners), runCountOf([single.learner]))
    const unused = owners.filter(
      ({ shard }) => this.phaseOf(shard.id) === 'standby' && !this.formerlyActive.has(shard),
    )
    const reader = deployment.random.pick(owners.filter((each) => !unused.includes(each)))
    const stopped = unused.flatMap(({ shard }) => shard.replicas)
    for (const replica of stopped) replica.isCutFromOwnShard = true
    const failure = (error: Error) =>
      assert.fail(`a read fails with ${unused.length} unused shards down: ${error.message}`)
    assertSame('the passkeys', await passkeysAt(reader).catch(failure), await passkeysAt(single.learner))
    await feeds.sharded.read(reader).catch(failure)
    await feeds.single.read(single.learner)
    assertSame('the feed', feeds.sharded.lines, feeds.single.lines)
    assertSame('/stats', await statsAt(reader), await statsAt(single.learner))
    for (const replica of stopped) replica.isCutFromOwnShard = false
  }

  /** Checks the single cluster, with which the deployment has agreed. */
  private checkAgainstClients(): void {
    const { learner } = this.single
    for (const torrent of this.torrents) {
      const clients = this.clients.filter(({ infoHashes }) => torrent.includes(infoHashes[0]!))
      const names = torrent.map(hexOf)
      for (const { number, user, uploadedBytes, downloadedBytes } of clients) {
        const lines = this.feeds.single.transfers.filter(
          (each) => each.name === user && names.includes(each.torrent),
        )
        const credited = lines.reduce((sum, each) => sum + each.uploadedBytes + each.downloadedBytes, 0)
        const transferred = uploadedBytes + downloadedBytes
        const isAccounted = findCredentialByName(learner.store, 'passkey', user ?? '') !== null
        // A hybrid torrent counts as two while it is not registered.
        assert.ok(
          torrent.length > 1 || !isAccounted
            ? credited <= transferred * torrent.length
            : credited === transferred,
          `client ${number} transferred ${transferred} bytes, but was credited with ${credited}`,
        )
      }
      // A tracker cannot recognize a client without a passkey once it has left.
      if (clients.some(({ user, downloadedBytes }) => user === null && downloadedBytes > 0)) continue
      for (const infoHash of torrent) {
        const completed = clients.filter(
          (each) => each.infoHashes.includes(infoHash) && each.leftBytes === 0 && each.downloadedBytes > 0,
        )
        const counted = completionsAt(learner, infoHash)
        assert.ok(
          // Each change of a pair gives the clients of its v2 info_hash other runs.
          counted <= completed.length * (1 + (this.hybridChangeCounts.get(infoHash) ?? 0)),
          `${completed.length} clients completed ${hexOf(infoHash)}, but its scrape says ${counted}`,
        )
      }
    }
  }

  private isConfigEverywhere(): boolean {
    const newest = configProgressOf(this.deployment.shards[0]!.learner.store)
    return currentLearners(this.deployment).every(
      ({ store }) => !isConfigBehind(configProgressOf(store), newest),
    )
  }

  private async until(isDone: () => boolean): Promise<void> {
    while (!isDone()) await this.deployment.sleep(50)
  }
}

/** Puts a cluster's clock just before the end of a time bucket, so that peers expire together everywhere. */
function alignClock(shard: SimShard): void {
  const endMs = (1 + shard.deployment.random.below(2)) * TIME_BUCKET_MS - CLOCK_STEP_MS
  while (shard.learner.store.timeMs < endMs) shard.advanceTime(CLOCK_STEP_MS)
}

function runCountOf(replicas: readonly SimReplica[]): string {
  return `${replicas.reduce((sum, { applier }) => sum + applier.tableWriter.store.runs.state.count, 0)}`
}

/** Makes a backup, and returns the chunks that a live restore sends. */
function restoreChunksFor({ store }: SimReplica): Int32Array[] {
  return restoreChunksOfBackup(backupOf(store))
}

function assertSame<T extends string | null | string[]>(subject: string, sharded: T, single: T): void {
  const [a, b] = [[sharded].flat(), [single].flat()]
  const at = Array.from({ length: Math.max(a.length, b.length) }).findIndex((_, i) => a[i] !== b[i])
  assert.ok(at < 0, `${subject} is ${a[at]} with shards, but ${b[at]} without`)
}

export async function runComparison(
  seed: number,
  trace: (line: string) => void = () => {},
): Promise<RunResult> {
  const run = new Comparison(seed, trace)
  return { ...(await run.execute()), announces: run.announceCount, configChanges: run.configChangeCount }
}
