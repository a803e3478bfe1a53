// Entry point of `npm run bench -- growth`. Measures how the tracker scales with peers, torrents, one large
// swarm and replicas. It fits a line to the memory use and reports the largest deviation.
// docs/performance/sizing.md extrapolates from these results.

import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { fixed, short, table } from '../../stats/table.ts'
import { joinRows } from '../cluster/measurements.ts'
import { canPin, PINNED, pin, unpin } from '../common/pin.ts'
import { linePlot } from '../common/plot.ts'
import { invocationOf, machine, saveResult } from '../common/results.ts'
import { shapeOf } from '../rivals/measurements.ts'
import { runRounds } from '../rivals/rounds.ts'
import { type BenchClient, findClients, SKEP } from '../rivals/servers.ts'
import { baseWork, openServerSet } from '../rivals/setup.ts'
import { fit } from './linear-fit.ts'

const NUMWANT = 30
const WINDOW_MS = 500
/** Estimated resident bytes per peer, including a margin for the rest of the replica. */
const BYTES_PER_PEER = 60
/** Populations to measure, as [torrents, peers]. */
const PEERS: readonly (readonly [number, number])[] = [
  [1_000, 10_000],
  [10_000, 100_000],
  [100_000, 1_000_000],
  [1_000_000, 10_000_000],
  [5_000_000, 50_000_000],
]
const TORRENTS: readonly (readonly [number, number])[] = [
  [1, 5_000_000],
  [1_000, 1_000_000],
  [1_000_000, 1_000_000],
]
const REPLICAS = [1, 3, 5, 7]

type Options = { maxPeers: number; rounds: number; save?: boolean; folder?: string; pinned?: boolean }

const command = newCommand(
  'npm run bench -- growth',
  'Measure throughput, memory and disk use by table size, and joins by cluster size. See docs/performance/sizing.md.',
)
  .option('--max-peers <n>', 'Largest table size to measure.', integerArgumentParser(10_000), 50_000_000)
  .option('--rounds <n>', 'Number of rounds per measurement.', integerArgumentParser(1), 3)
  .option('--folder <path>', "Directory for the trackers' data.")
  .option('--save', 'Save the tables, plots and raw data in load/results.')
  .option(PINNED, 'Internal: the process is already pinned to its core.')

const print = (line: string): void => void process.stderr.write(`${line}\n`)

type Size = {
  readonly torrents: number
  readonly peers: number
  readonly responsesPerSecond: number
  readonly cpuUs: number
  readonly bytesPerPeer: number
  readonly joinUs: number
  readonly logBytes: number
  readonly snapshotBytes: number
  readonly failed: string | undefined
}

const bytesIn = (folder: string): number =>
  readdirSync(folder, { recursive: true, withFileTypes: true }).reduce(
    (sum, entry) => sum + (entry.isFile() ? statSync(join(entry.parentPath, entry.name)).size : 0),
    0,
  )

async function sizeOf(
  ours: BenchClient,
  [torrents, peers]: readonly [number, number],
  folder: string,
  { rounds, pinned }: Options,
): Promise<Size> {
  print(`== ${short(peers)} peers in ${short(torrents)} torrents`)
  const servers = await openServerSet([ours], shapeOf(torrents, peers), NUMWANT, {
    folder,
    cores: pinned === true ? '0' : undefined,
    workers: 1,
    peerDetails: false,
    print,
    measuresMemory: true,
    memory: `${Math.max(1, Math.ceil((peers * 2 * BYTES_PER_PEER) / 2 ** 30))}GiB`,
  })
  try {
    const { running, failed, bytesPerPeer, insertUs: joinUs } = servers.servers[0]!
    const [result] = await runRounds(servers, baseWork(NUMWANT), {
      rounds,
      warmMs: 100,
      ms: WINDOW_MS,
      seed: 1,
      print: () => {},
    })
    const { responsesPerSecond = Number.NaN, cpuUs = Number.NaN } = result ?? {}
    await running.server.stop()
    const replicaDir = join(running.dataDir, 'data/replica')
    const disk = {
      logBytes: bytesIn(join(replicaDir, 'store')),
      snapshotBytes: bytesIn(join(replicaDir, 'snapshots')),
    }
    const size = {
      torrents,
      peers,
      responsesPerSecond,
      cpuUs,
      joinUs,
      bytesPerPeer,
      ...disk,
      failed: failed ?? result?.failed,
    }
    print(rowOf(size).join('  '))
    return size
  } finally {
    await servers.stop()
  }
}

function rowOf(size: Size): string[] {
  const shape = [short(size.peers), short(size.torrents)]
  if (size.failed !== undefined) return [...shape, size.failed]
  const costs = [fixed(size.cpuUs), fixed(size.joinUs, 1), fixed(size.bytesPerPeer, 1)]
  const disk = [size.logBytes, size.snapshotBytes].map((bytes) => fixed(bytes / 2 ** 20, 0))
  return [...shape, short(size.responsesPerSecond), ...costs, ...disk]
}

/**
 * Returns one row per cluster size: replicas, joins per second, CPU microseconds per join and p99 in
 * milliseconds.
 */
async function byReplicas(folder: string): Promise<[number, number, number, number][]> {
  const joins: [number, number, number, number][] = []
  const settings = { folder, print, seed: 1, rounds: 3, windowMs: 700, kills: 0, moves: 0, full: false }
  // The replicas share all cores.
  unpin()
  for (const replicas of REPLICAS) {
    const [saturated] = await joinRows({ ...settings, replicas }, 1)
    joins.push([replicas, saturated!.joinsPerSecond, saturated!.cpuUsPerJoin, saturated!.p99Ms])
  }
  return joins
}

async function run(options: Options): Promise<number> {
  const folder = mkdtempSync(join(options.folder ?? tmpdir(), 'skep-growth-'))
  const { clients } = await findClients({ build: false, only: [SKEP] })
  const ours = clients[0]!
  const fits = ([, peers]: readonly [number, number]): boolean =>
    peers <= options.maxPeers && peers * 3 * BYTES_PER_PEER < totalmem()
  try {
    const sizes: Size[] = []
    for (const size of PEERS.filter(fits)) sizes.push(await sizeOf(ours, size, folder, options))
    const shapes: Size[] = []
    for (const size of TORRENTS.filter(fits)) shapes.push(await sizeOf(ours, size, folder, options))
    const joins = await byReplicas(folder)
    const line = fit(sizes.map(({ peers, bytesPerPeer }) => ({ peers, bytes: peers * bytesPerPeer })))
    const head = [
      'peers',
      'torrents',
      'responses/s',
      'CPU us',
      'us/join',
      'bytes/peer',
      'log MiB',
      'snapshot MiB',
    ]
    const text = [
      table(head, [...sizes, ...shapes].map(rowOf)),
      `memory: ${(line.fixed / 2 ** 20).toFixed(1)} MiB + ${line.each.toFixed(1)} bytes per peer; largest deviation from this fit: ${(line.largestDeviation.share * 100).toFixed(0)} % at ${short(line.largestDeviation.peers)} peers\n`,
      table(
        ['replicas', 'first joins/s', 'CPU us, all', 'p99 ms'],
        joins.map(([n, rate, us, ms]) => [String(n), short(rate), fixed(us, 1), fixed(ms, 1)]),
      ),
      '',
    ].join('\n')
    process.stdout.write(`\n${machine()}\n\n${text}`)
    if (options.save === true) {
      const points = sizes.map(({ peers, cpuUs }) => [Math.log10(peers), cpuUs] as const)
      const picture = linePlot({
        title: 'CPU time per response by table size',
        unit: 'CPU us',
        xLabel: 'peers, powers of ten',
        series: [{ name: 'response', points }],
      })
      const raw = { sizes, shapes, joins, line }
      const images = { 'growth.svg': picture }
      print(
        `saved in ${saveResult('growth', { title: 'Resource use by table size', command: invocationOf('growth'), text, raw, images })}`,
      )
    }
    return [...sizes, ...shapes].some(({ failed }) => failed !== undefined) ? 1 : 0
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.pinned !== true && canPin()) return pin(fileURLToPath(import.meta.url), args)
  return run(options)
}

process.exit(await main(process.argv.slice(2)))
