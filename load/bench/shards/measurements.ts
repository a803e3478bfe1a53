// The measurements of `npm run bench -- shards`. Every shard has one replica, and all run on this machine.

import { join } from 'node:path'
import type { Replica } from '@skep/testing/harness/cluster/replicas.ts'
import { ShardedCluster } from '@skep/testing/harness/cluster/sharded.ts'
import type { Tree } from '@skep/testing/harness/release.ts'
import { httpGet } from '@skep/testing/harness/tracker.ts'
import { UdpClient } from '@skep/testing/harness/udp-client.ts'
import { forEachConcurrent, until } from '@skep/testing/harness/wait.ts'
import { EVENT_NONE, EVENT_STARTED } from '@skep/wire/tracker/udp-tracker.ts'
import { buildModel } from '../../generator/model.ts'
import { seededRandom } from '../../generator/random.ts'
import { LatencyHistogram } from '../../stats/latency.ts'
import { cpuMicroseconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import { type Announce, type Load, runLoad } from './announcer.ts'

const TORRENT_COUNT = 10_000
const SLOT_COUNT = 1024
const POPULATION = buildModel({ torrents: TORRENT_COUNT, peers: 0, skew: 1, seeders: 0.3, seed: 1 })
const ALL_TORRENTS = Array.from({ length: TORRENT_COUNT }, (_, i) => i)
/** The torrents whose slots are looked up, which takes one call each. */
const LOCATED_TORRENTS = ALL_TORRENTS.slice(0, 1500)
/** Refreshes go to swarms that are large enough for full responses of 50 peers. */
const REFRESHED_TORRENTS = 200
const REFRESHED_SWARM_SIZE = 100
const CLOSED_LOOP = { rate: Number.POSITIVE_INFINITY, maxInFlight: 2048 }
/** Enough joins per replica for its code to be compiled. */
const WARM_UP_JOINS = 30_000
const WARM_UP_MS = 2000
const SATURATION_MS = 2000
/** The time over which replicas average their request rates. */
const ZIPF_RUN_MS = 10_000
const ZIPF_RATE = 5000
const HASHES_PER_SCRAPE = 70

export type Settings = {
  readonly clusters: Clusters
  readonly rounds: number
  readonly roundMs: number
  /** Joins per second and shard. */
  readonly joinRate: number
  readonly refreshRate: number
}

/** One line of the report. `answered` is the lowest fraction of requests that got a response. */
export type Row = {
  readonly name: string
  readonly value: number
  readonly goal: readonly ['at least' | 'at most', number]
  readonly detail: string
  readonly answered: number
}

const infoHashOf = (torrent: number): Uint8Array =>
  POPULATION.infoHashes.subarray(torrent * 20, torrent * 20 + 20)
const portsOf = (replicas: readonly Replica[]): number[] => replicas.map(({ udpPort }) => udpPort)

/** Announces of peers that are new to one cluster. */
class Joins {
  readonly countsByTorrent = new Int32Array(TORRENT_COUNT)
  total = 0
  private readonly random = seededRandom(2)

  next(torrents: readonly number[] = ALL_TORRENTS): Announce {
    const torrent = torrents[Math.floor(this.random.nextFraction() * torrents.length)]!
    this.total++
    return { torrent, rank: REFRESHED_SWARM_SIZE + this.countsByTorrent[torrent]!++, event: EVENT_STARTED }
  }
}

const knownPeerOf = (torrents: readonly number[], n: number, event: number): Announce => ({
  torrent: torrents[n % REFRESHED_TORRENTS]!,
  rank: Math.floor(n / REFRESHED_TORRENTS) % REFRESHED_SWARM_SIZE,
  event,
})

const addKnownPeers = (replica: Replica, torrents: readonly number[]) =>
  runLoad(POPULATION, {
    ...CLOSED_LOOP,
    ports: [replica.udpPort],
    next: (n) =>
      n < REFRESHED_TORRENTS * REFRESHED_SWARM_SIZE ? knownPeerOf(torrents, n, EVENT_STARTED) : null,
  })

/** Starts clusters on first use, so that consecutive measurements can share one. */
export class Clusters {
  private readonly folder: string
  private readonly running = new Map<string, ShardedCluster>()

  constructor(folder: string) {
    this.folder = folder
  }

  /** Returns the balanced cluster with this name. */
  async get(name: string, shards: number, tree?: Tree): Promise<ShardedCluster> {
    const existing = this.running.get(name)
    if (existing !== undefined) return existing
    const extraFlags = ['--memory=1GiB', '--flood-threshold=0', '--allow-private-ips=on']
    // The replicas stay in this process group, so that they get its CPU priority.
    const cluster = new ShardedCluster(join(this.folder, name), {
      extraFlags,
      detached: false,
      ...(tree && { tree }),
    })
    const others = Array.from({ length: shards - 1 }, (_, id) => id + 1)
    this.running.set(name, cluster)
    await cluster.startShard(0, 1)
    if (others.length === 0) return cluster
    await Promise.all(others.map((id) => cluster.startShard(id, 1)))
    await cluster.addShards(others)
    await cluster.waitUntilBalanced()
    return cluster
  }

  async stop(names = [...this.running.keys()]): Promise<void> {
    await Promise.all(names.map((name) => this.running.get(name)?.stop()))
    for (const name of names) this.running.delete(name)
  }
}

/** A load at a fixed rate. The CPU time of `charged` is divided by the number of responses. */
type Side = {
  readonly targets: readonly Replica[]
  readonly charged: readonly Replica[]
  readonly rate: number
  readonly next: (n: number) => Announce
}

/** Runs two loads in alternating rounds, after one for warm-up. Returns medians in CPU microseconds. */
async function compareCost(
  { rounds, roundMs }: Pick<Settings, 'rounds' | 'roundMs'>,
  sides: readonly [Side, Side],
) {
  const costs: [number[], number[]] = [[], []]
  let answered = 1
  for (let round = -1; round < rounds; round++)
    for (const i of round % 2 === 0 ? [0, 1] : [1, 0]) {
      const { targets, charged, rate, next } = sides[i]!
      const pids = charged.map(({ program }) => program.pid)
      const before = cpuMicroseconds(pids)
      const durationMs = round < 0 ? WARM_UP_MS : roundMs
      const load: Load = {
        ports: portsOf(targets),
        rate,
        next: (n, ms) => (ms < durationMs ? next(n) : null),
      }
      const result = await runLoad(POPULATION, load)
      if (round < 0) continue
      costs[i]!.push((cpuMicroseconds(pids) - before) / result.answered)
      answered = Math.min(answered, result.answered / result.sent)
    }
  const ratio = median(costs[1].map((cost, round) => cost / costs[0][round]!))
  return { ratio, answered, costs: `${median(costs[1]).toFixed(2)} and ${median(costs[0]).toFixed(2)} µs` }
}

export async function measureOneShard(settings: Settings, tree: Tree): Promise<Row[]> {
  const { clusters, rounds, roundMs, refreshRate: rate } = settings
  const sideOf = async ({ replicas }: ShardedCluster): Promise<Side> => {
    await addKnownPeers(replicas[0]!, ALL_TORRENTS)
    return {
      targets: replicas,
      charged: replicas,
      rate,
      next: (n) => knownPeerOf(ALL_TORRENTS, n, EVENT_NONE),
    }
  }
  const sides = await Promise.all([
    clusters.get('one', 1).then(sideOf),
    clusters.get('beside', 1, tree).then(sideOf),
  ])
  const { ratio, answered, costs } = await compareCost({ rounds: 4 * rounds, roundMs: roundMs / 3 }, sides)
  await clusters.stop(['one', 'beside'])
  const name = 'one shard: UDP responses per CPU second, relative to the other checkout'
  return [
    {
      name,
      value: ratio,
      goal: ['at least', 0.98],
      detail: `there and here: ${costs} at ${rate}/s`,
      answered,
    },
  ]
}

/** The joins of the cluster with four shards, over all measurements. */
const fourJoins = new Joins()

export async function measureJoinsAndMemory(settings: Settings): Promise<Row[]> {
  const [single, four] = await Promise.all([
    settings.clusters.get('single', 1),
    settings.clusters.get('four', 4),
  ])
  const singleJoins = new Joins()
  const sideOf = ({ replicas }: ShardedCluster, joins: Joins): Side => ({
    targets: replicas,
    charged: replicas,
    rate: settings.joinRate * replicas.length,
    next: () => joins.next(),
  })
  const fill = ({ replicas }: ShardedCluster, joins: Joins, total: number) =>
    runLoad(POPULATION, {
      ...CLOSED_LOOP,
      ports: portsOf(replicas),
      next: () => (joins.total < total ? joins.next() : null),
    })
  await fill(single, singleJoins, WARM_UP_JOINS)
  await fill(four, fourJoins, 4 * WARM_UP_JOINS)
  const { ratio, answered, costs } = await compareCost(settings, [
    sideOf(single, singleJoins),
    sideOf(four, fourJoins),
  ])
  await fill(single, singleJoins, fourJoins.total)
  const [singleBytes, ...bytes] = await Promise.all([...single.replicas, ...four.replicas].map(tableBytesOf))
  await settings.clusters.stop(['single'])
  const mebibytes = (value: number): string => (value / 2 ** 20).toFixed(1)
  return [
    {
      name: '4 shards with 4 times the joins: CPU per replica, relative to one shard',
      value: ratio,
      goal: ['at most', 1.5],
      detail: `${costs} per join at ${settings.joinRate}/s per shard`,
      answered,
    },
    {
      name: '4 shards with the same peers: table memory of the fullest, relative to one shard',
      value: Math.max(...bytes) / singleBytes!,
      goal: ['at most', 0.3],
      detail: `${mebibytes(Math.max(...bytes))} and ${mebibytes(singleBytes!)} MiB for ${fourJoins.total} peers`,
      answered,
    },
  ]
}

const tableBytesOf = async ({ httpPort }: Replica): Promise<number> =>
  JSON.parse((await httpGet(`http://127.0.0.1:${httpPort}/stats`))!).bytesInUse

/** The slot and the shard of each of LOCATED_TORRENTS, in the cluster with four shards. */
const locations: { slot: number; shard: number }[] = []

async function locateTorrents(cluster: ShardedCluster): Promise<void> {
  await forEachConcurrent(LOCATED_TORRENTS.slice(locations.length), 8, async (torrent) => {
    locations[torrent] = await cluster.locate(infoHashOf(torrent))
  })
}

export async function measureForwarding(settings: Settings): Promise<Row[]> {
  const cluster = await settings.clusters.get('four', 4)
  const { replicas } = cluster
  await locateTorrents(cluster)
  const torrentsByShard = [0, 1].map((shard) =>
    LOCATED_TORRENTS.filter((torrent) => locations[torrent]!.shard === shard),
  )
  for (const torrents of torrentsByShard) await addKnownPeers(replicas[0]!, torrents)
  const measure = async (
    kind: string,
    rate: number,
    next: (torrents: number[], n: number) => Announce,
  ): Promise<Row> => {
    const [local, forwarded] = torrentsByShard.map(
      (torrents, shard): Side => ({
        targets: [replicas[0]!],
        charged: replicas.slice(0, shard + 1),
        rate,
        next: (n) => next(torrents, n),
      }),
    )
    const { ratio, answered, costs } = await compareCost(settings, [local!, forwarded!])
    const name = `a forwarded ${kind}: CPU on both replicas, relative to a local one`
    return { name, value: ratio, goal: ['at most', 1.8], detail: `${costs} at ${rate}/s`, answered }
  }
  return [
    await measure('refresh', settings.refreshRate, (torrents, n) => knownPeerOf(torrents, n, EVENT_NONE)),
    await measure('join', settings.joinRate, (torrents) => fourJoins.next(torrents)),
  ]
}

export async function measureFifthShard({ clusters }: Settings): Promise<Row[]> {
  const cluster = await clusters.get('four', 4)
  const ports = portsOf(cluster.replicas)
  await Promise.all([locateTorrents(cluster), cluster.startShard(4, 1)])
  const next = (): Announce => fourJoins.next(LOCATED_TORRENTS)
  const saturated = await runLoad(POPULATION, {
    ...CLOSED_LOOP,
    ports,
    next: (_, ms) => (ms < SATURATION_MS ? next() : null),
  })
  const rate = Math.round(saturated.answered / saturated.seconds / 2)
  const expectedPeers = await countPeers(ports[0]!)
  const [moving, staying] = [new LatencyHistogram(), new LatencyHistogram()]
  const movingSlots = new Set((await cluster.addShards([4])).flatMap(({ slots }) => slots))
  let isBalanced = false
  const migration = cluster.waitUntilBalanced().finally(() => (isBalanced = true))
  const { sent, answered, seconds } = await runLoad(POPULATION, {
    ports,
    rate,
    next: () => (isBalanced ? null : next()),
    onResponse(torrent, latencyMs) {
      const latencies = movingSlots.has(locations[torrent]!.slot) ? moving : staying
      latencies.add(latencyMs)
      expectedPeers[torrent]!++
    },
  })
  await migration
  const lost = (await countPeers(ports[0]!)).reduce(
    (sum, count, i) => sum + Math.max(0, expectedPeers[i]! - count),
    0,
  )
  await clusters.stop(['four'])
  const [movingMs, stayingMs] = [moving.quantile(0.99), staying.quantile(0.99)]
  const rows: [string, number, number, string][] = [
    [
      'share of the slots that move',
      movingSlots.size / SLOT_COUNT,
      0.22,
      `${movingSlots.size} in ${seconds.toFixed(0)} s at ${rate} joins/s`,
    ],
    ['acknowledged peers lost', lost, 0, `of ${expectedPeers.reduce((sum, count) => sum + count)}`],
    [
      'p99 of moving slots, relative to the others',
      movingMs / stayingMs,
      3,
      `${movingMs.toFixed(0)} and ${stayingMs.toFixed(0)} ms`,
    ],
  ]
  return rows.map(([name, value, max, detail]) => ({
    name: `adding a fifth shard: ${name}`,
    value,
    goal: ['at most', max],
    detail,
    answered: answered / sent,
  }))
}

/** Returns the size of each of LOCATED_TORRENTS. */
async function countPeers(port: number): Promise<number[]> {
  const client = await UdpClient.open('127.0.0.1', port)
  const sizes: number[] = []
  while (sizes.length < LOCATED_TORRENTS.length) {
    const hashes = LOCATED_TORRENTS.slice(sizes.length, sizes.length + HASHES_PER_SCRAPE).map(infoHashOf)
    const counts = await until('a scrape', 60_000, async () => {
      const response = await client.tryScrape(hashes, 5000)
      return response?.kind === 'scrape' && response.counts
    })
    sizes.push(...counts.map(({ seeders, leechers }) => seeders + leechers))
  }
  client.close()
  return sizes
}

export async function measureZipf({ clusters }: Settings): Promise<Row[]> {
  const cluster = await clusters.get('zipf', 4)
  let total = 0
  const cumulativeWeights = ALL_TORRENTS.map((torrent) => (total += 1 / (torrent + 1)))
  const random = seededRandom(3)
  const draw = (): number => {
    const weight = random.nextFraction() * total
    return cumulativeWeights.findIndex((cumulative) => cumulative >= weight)
  }
  const run = async () => {
    const { sent, answered } = await runLoad(POPULATION, {
      ports: portsOf(cluster.replicas),
      rate: ZIPF_RATE,
      next: (_, ms) => (ms < ZIPF_RUN_MS ? { torrent: draw(), rank: 0, event: EVENT_NONE } : null),
    })
    const { slotOwners, slotRequestsPerSecond } = await cluster.waitUntilBalanced()
    const rates = [0, 0, 0, 0]
    for (const [slot, owner] of slotOwners.entries()) rates[owner]! += slotRequestsPerSecond[slot]!
    return {
      busiest: (4 * Math.max(...rates)) / rates.reduce((sum, rate) => sum + rate),
      answered: answered / sent,
    }
  }
  const before = await run()
  await cluster.control('RebalanceShards')
  const { busiest, answered } = await run()
  await clusters.stop(['zipf'])
  const name = 'Zipf load over 4 shards after rebalancing: the busiest, relative to the mean'
  return [
    {
      name,
      value: busiest,
      goal: ['at most', 1.15],
      detail: `${before.busiest.toFixed(2)} before`,
      answered,
    },
  ]
}
