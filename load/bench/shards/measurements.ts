// The measurements of `npm run bench -- shards`. Every shard has one replica, and all run on this machine.

import { join } from 'node:path'
import type { LocalReplica } from '@skep/testing/harness/cluster/local.ts'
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
/** Refreshes go to swarms that are large enough for full responses of 50 peers. */
const REFRESHED_TORRENTS = 200
const REFRESHED_SWARM_SIZE = 100
const CLOSED_LOOP = { rate: Number.POSITIVE_INFINITY, maxInFlight: 2048 }
const SATURATION_MS = 3000
/** Twice the time over which replicas average their request rates. */
const ZIPF_WARM_UP_MS = 20_000
const ZIPF_RATE = 5000
const HASHES_PER_SCRAPE = 70

export type Settings = {
  readonly folder: string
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
const portsOf = (replicas: readonly LocalReplica[]): number[] => replicas.map(({ udpPort }) => udpPort)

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

const addKnownPeers = (replica: LocalReplica, torrents: readonly number[]) =>
  runLoad(POPULATION, {
    ...CLOSED_LOOP,
    ports: [replica.udpPort],
    next: (n) =>
      n < REFRESHED_TORRENTS * REFRESHED_SWARM_SIZE ? knownPeerOf(torrents, n, EVENT_STARTED) : null,
  })

/** Runs `use` with a balanced cluster for each number of shards, and stops them afterwards. */
async function withClusters<T>(
  { folder }: Settings,
  specs: readonly { readonly name: string; readonly shards: number; readonly tree?: Tree }[],
  use: (...clusters: ShardedCluster[]) => Promise<T>,
): Promise<T> {
  const extraFlags = ['--memory=1GiB', '--flood-threshold=0', '--allow-private-ips=on']
  const clusters = specs.map(
    ({ name, tree }) => new ShardedCluster(join(folder, name), { extraFlags, ...(tree && { tree }) }),
  )
  try {
    for (const [i, cluster] of clusters.entries()) {
      const others = Array.from({ length: specs[i]!.shards - 1 }, (_, id) => id + 1)
      await cluster.startShard(0, 1)
      if (others.length === 0) continue
      await Promise.all(others.map((id) => cluster.startShard(id, 1)))
      await cluster.addShards(others)
      await cluster.waitUntilBalanced()
    }
    return await use(...clusters)
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.stop()))
  }
}

/** A load at a fixed rate. The CPU time of `charged` is divided by the number of responses. */
type Side = {
  readonly targets: readonly LocalReplica[]
  readonly charged: readonly LocalReplica[]
  readonly rate: number
  readonly next: (n: number) => Announce
}

/** Runs two loads in alternating rounds, after one for warm-up. Returns medians in CPU microseconds. */
async function compareCost({ rounds, roundMs }: Settings, sides: readonly [Side, Side]) {
  const costs: [number[], number[]] = [[], []]
  let answered = 1
  for (let round = -1; round < rounds; round++)
    for (const i of round % 2 === 0 ? [0, 1] : [1, 0]) {
      const { targets, charged, rate, next } = sides[i]!
      const pids = charged.map(({ program }) => program.pid)
      const before = cpuMicroseconds(pids)
      const durationMs = round < 0 ? 2 * roundMs : roundMs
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

export const measureOneShard = (settings: Settings, tree: Tree): Promise<Row[]> =>
  withClusters(
    settings,
    [
      { name: 'one', shards: 1 },
      { name: 'beside', shards: 1, tree },
    ],
    async (...clusters) => {
      for (const { replicas } of clusters) await addKnownPeers(replicas[0]!, ALL_TORRENTS)
      const [own, beside] = clusters.map(
        ({ replicas }): Side => ({
          targets: replicas,
          charged: replicas,
          rate: settings.refreshRate,
          next: (n) => knownPeerOf(ALL_TORRENTS, n, EVENT_NONE),
        }),
      )
      const { ratio, answered, costs } = await compareCost(
        { ...settings, rounds: 4 * settings.rounds, roundMs: settings.roundMs / 4 },
        [own!, beside!],
      )
      const name = 'one shard: UDP responses per CPU second, relative to the other checkout'
      return [{ name, value: ratio, goal: ['at least', 0.98], detail: `there and here: ${costs}`, answered }]
    },
  )

export const measureJoinsAndMemory = (settings: Settings): Promise<Row[]> =>
  withClusters(
    settings,
    [
      { name: 'single', shards: 1 },
      { name: 'four', shards: 4 },
    ],
    async (single, four) => {
      const [singleJoins, fourJoins] = [new Joins(), new Joins()]
      const sideOf = ({ replicas }: ShardedCluster, joins: Joins): Side => ({
        targets: replicas,
        charged: replicas,
        rate: settings.joinRate * replicas.length,
        next: () => joins.next(),
      })
      // Both clusters first get a warm-up that is long enough to compile their code.
      const fill = (cluster: ShardedCluster, joins: Joins, total: number) =>
        runLoad(POPULATION, {
          ...CLOSED_LOOP,
          ports: portsOf(cluster.replicas),
          next: () => (joins.total < total ? joins.next() : null),
        })
      await fill(single, singleJoins, 50_000)
      await fill(four, fourJoins, 200_000)
      const { ratio, answered, costs } = await compareCost(settings, [
        sideOf(single, singleJoins),
        sideOf(four, fourJoins),
      ])
      await fill(single, singleJoins, fourJoins.total)
      const [singleBytes, ...bytes] = await Promise.all(
        [...single.replicas, ...four.replicas].map(tableBytesOf),
      )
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
    },
  )

const tableBytesOf = async ({ httpPort }: LocalReplica): Promise<number> =>
  JSON.parse((await httpGet(`http://127.0.0.1:${httpPort}/stats`))!).bytesInUse

/** Returns the slot and the shard of the first `count` torrents. */
async function locateTorrents(cluster: ShardedCluster, count = TORRENT_COUNT) {
  const locations: { slot: number; shard: number }[] = []
  await forEachConcurrent(ALL_TORRENTS.slice(0, count), 8, async (torrent) => {
    locations[torrent] = await cluster.locate(infoHashOf(torrent))
  })
  return locations
}

export const measureForwarding = (settings: Settings): Promise<Row[]> =>
  withClusters(settings, [{ name: 'two', shards: 2 }], async (cluster) => {
    const { replicas } = cluster
    const locations = await locateTorrents(cluster, 4 * REFRESHED_TORRENTS)
    const torrentsByShard = [0, 1].map((shard) =>
      ALL_TORRENTS.filter((torrent) => locations[torrent]?.shard === shard),
    )
    for (const torrents of torrentsByShard) await addKnownPeers(replicas[0]!, torrents)
    const joins = new Joins()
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
      await measure('join', settings.joinRate, (torrents) => joins.next(torrents)),
    ]
  })

export const measureFifthShard = (settings: Settings): Promise<Row[]> =>
  withClusters(settings, [{ name: 'five', shards: 4 }], async (cluster) => {
    const ports = portsOf(cluster.replicas)
    const locations = await locateTorrents(cluster)
    await cluster.startShard(4, 1)
    const joins = new Joins()
    const acknowledged = new Int32Array(TORRENT_COUNT)
    const saturate = () =>
      runLoad(POPULATION, {
        ...CLOSED_LOOP,
        ports,
        next: (_, ms) => (ms < SATURATION_MS ? joins.next() : null),
        onResponse: (torrent) => acknowledged[torrent]!++,
      })
    await saturate()
    const saturated = await saturate()
    const rate = Math.round(saturated.answered / saturated.seconds / 2)
    const [moving, staying] = [new LatencyHistogram(), new LatencyHistogram()]
    const movingSlots = new Set((await cluster.addShards([4])).flatMap(({ slots }) => slots))
    let isBalanced = false
    const migration = cluster.waitUntilBalanced().finally(() => (isBalanced = true))
    const { sent, answered, seconds } = await runLoad(POPULATION, {
      ports,
      rate,
      next: () => (isBalanced ? null : joins.next()),
      onResponse(torrent, latencyMs) {
        acknowledged[torrent]!++
        ;(movingSlots.has(locations[torrent]!.slot) ? moving : staying).add(latencyMs)
      },
    })
    await migration
    const lost = await countLostPeers(ports[0]!, acknowledged)
    const [movingMs, stayingMs] = [moving.quantile(0.99), staying.quantile(0.99)]
    const rows: [string, number, number, string][] = [
      [
        'share of the slots that move',
        movingSlots.size / SLOT_COUNT,
        0.22,
        `${movingSlots.size} in ${seconds.toFixed(0)} s at ${rate} joins/s`,
      ],
      ['acknowledged peers lost', lost, 0, `of ${acknowledged.reduce((sum, count) => sum + count)}`],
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
  })

async function countLostPeers(port: number, acknowledged: Int32Array): Promise<number> {
  const client = await UdpClient.open('127.0.0.1', port)
  let lost = 0
  for (let first = 0; first < TORRENT_COUNT; first += HASHES_PER_SCRAPE) {
    const hashes = ALL_TORRENTS.slice(first, first + HASHES_PER_SCRAPE).map(infoHashOf)
    const counts = await until('a complete scrape', 60_000, async () => {
      const response = await client.tryScrape(hashes, 5000)
      return response?.kind === 'scrape' && response.counts.length === hashes.length && response.counts
    })
    for (const [i, { seeders, leechers }] of counts.entries())
      lost += Math.max(0, acknowledged[first + i]! - seeders - leechers)
  }
  client.close()
  return lost
}

export const measureZipf = (settings: Settings): Promise<Row[]> =>
  withClusters(settings, [{ name: 'zipf', shards: 4 }], async (cluster) => {
    const locations = await locateTorrents(cluster)
    let total = 0
    const cumulativeWeights = ALL_TORRENTS.map((torrent) => (total += 1 / (torrent + 1)))
    const random = seededRandom(3)
    const draw = (): number => {
      const weight = random.nextFraction() * total
      return cumulativeWeights.findIndex((cumulative) => cumulative >= weight)
    }
    const run = async (durationMs: number) => {
      const { slotOwners } = await cluster.waitUntilBalanced()
      const counts = [0, 0, 0, 0]
      const { sent, answered } = await runLoad(POPULATION, {
        ports: portsOf(cluster.replicas),
        rate: ZIPF_RATE,
        next: (_, ms) => (ms < durationMs ? { torrent: draw(), rank: 0, event: EVENT_NONE } : null),
        onResponse: (torrent) => counts[slotOwners[locations[torrent]!.slot]!]!++,
      })
      return { busiest: (4 * Math.max(...counts)) / answered, answered: answered / sent }
    }
    const before = await run(ZIPF_WARM_UP_MS)
    await cluster.control('RebalanceShards')
    const { busiest, answered } = await run(ZIPF_WARM_UP_MS / 4)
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
  })
