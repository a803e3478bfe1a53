// Entry point of `npm run bench -- growth`. Measures how the tracker scales with peers, torrents, one large
// swarm and replicas. It fits a line to the memory use and reports the largest deviation.
// docs/performance/sizing.md extrapolates from these results.

import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import { measureNewPeerAnnounces } from '../cluster/measurements.ts'
import { canPinToCore, PINNED_FLAG, rerunPinnedToCore, unpinFromCore } from '../common/pin.ts'
import { linePlot } from '../common/plot.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import { populationShape } from '../rivals/measurements.ts'
import { runRounds } from '../rivals/rounds.ts'
import { type BenchServer, findServers, SKEP } from '../rivals/servers.ts'
import { baseWorkload, openServerSet } from '../rivals/setup.ts'
import { fitBytesPerPeer } from './linear-fit.ts'

const NUMWANT = 30
const WINDOW_MS = 500
/** Estimated resident bytes per peer, including a margin for the rest of the replica. */
const BYTES_PER_PEER = 60
/** Populations to measure, as [torrents, peers]. */
const POPULATIONS_BY_PEER_COUNT: readonly (readonly [number, number])[] = [
  [1_000, 10_000],
  [10_000, 100_000],
  [100_000, 1_000_000],
  [1_000_000, 10_000_000],
  [5_000_000, 50_000_000],
]
const POPULATIONS_BY_TORRENT_COUNT: readonly (readonly [number, number])[] = [
  [1, 5_000_000],
  [1_000, 1_000_000],
  [1_000_000, 1_000_000],
]
const REPLICA_COUNTS = [1, 3, 5, 7]

type Options = { maxPeers: number; rounds: number; save?: boolean; folder?: string; pinned?: boolean }

const command = newCommand(
  'npm run bench -- growth',
  'Measure throughput, memory and disk use by table size, and the cost of adding peers by cluster size. See docs/performance/sizing.md.',
)
  .option('--max-peers <n>', 'Largest table size to measure.', integerArgumentParser(10_000), 50_000_000)
  .option('--rounds <n>', 'Number of rounds per measurement.', integerArgumentParser(1), 3)
  .option('--folder <path>', "Directory for the trackers' data.")
  .option('--save', 'Save the tables, plots and raw data in load/results.')
  .option(PINNED_FLAG, 'Internal: the process is already pinned to its core.')

const print = (line: string): void => void process.stderr.write(`${line}\n`)

type PopulationResult = {
  readonly torrents: number
  readonly peers: number
  readonly responsesPerSecond: number
  readonly cpuUsPerResponse: number
  readonly bytesPerPeer: number
  readonly cpuUsPerNewPeer: number
  readonly raftLogBytes: number
  readonly snapshotBytes: number
  readonly failureReason: string | undefined
}

const folderSizeBytes = (folder: string): number =>
  readdirSync(folder, { recursive: true, withFileTypes: true }).reduce(
    (sum, entry) => sum + (entry.isFile() ? statSync(join(entry.parentPath, entry.name)).size : 0),
    0,
  )

async function measurePopulation(
  ours: BenchServer,
  [torrents, peers]: readonly [number, number],
  folder: string,
  { rounds, pinned }: Options,
): Promise<PopulationResult> {
  print(`== ${formatWithSuffix(peers)} peers in ${formatWithSuffix(torrents)} torrents`)
  const servers = await openServerSet([ours], populationShape(torrents, peers), NUMWANT, {
    folder,
    cores: pinned === true ? '0' : undefined,
    workerCount: 1,
    storePeerDetails: false,
    print,
    measuresMemory: true,
    skepMaxTableSize: `${Math.max(1, Math.ceil((peers * 2 * BYTES_PER_PEER) / 2 ** 30))}GiB`,
  })
  try {
    const {
      runningServer,
      failureReason,
      bytesPerPeer,
      cpuUsPerPreloadedPeer: cpuUsPerNewPeer,
    } = servers.servers[0]!
    const [result] = await runRounds(servers, baseWorkload(NUMWANT), {
      rounds,
      warmUpMs: 100,
      durationMs: WINDOW_MS,
      seed: 1,
      print: () => {},
    })
    const { responsesPerSecond = Number.NaN, cpuUsPerResponse = Number.NaN } = result ?? {}
    await runningServer.server.stop()
    const replicaDir = join(runningServer.dataDir, 'data/replica')
    const disk = {
      raftLogBytes: folderSizeBytes(join(replicaDir, 'store')),
      snapshotBytes: folderSizeBytes(join(replicaDir, 'snapshots')),
    }
    const size = {
      torrents,
      peers,
      responsesPerSecond,
      cpuUsPerResponse,
      cpuUsPerNewPeer,
      bytesPerPeer,
      ...disk,
      failureReason: failureReason ?? result?.failureReason,
    }
    print(formatPopulationRow(size).join('  '))
    return size
  } finally {
    await servers.stop()
  }
}

function formatPopulationRow(size: PopulationResult): string[] {
  const shape = [formatWithSuffix(size.peers), formatWithSuffix(size.torrents)]
  if (size.failureReason !== undefined) return [...shape, size.failureReason]
  const costs = [
    formatFixed(size.cpuUsPerResponse),
    formatFixed(size.cpuUsPerNewPeer, 1),
    formatFixed(size.bytesPerPeer, 1),
  ]
  const disk = [size.raftLogBytes, size.snapshotBytes].map((bytes) => formatFixed(bytes / 2 ** 20, 0))
  return [...shape, formatWithSuffix(size.responsesPerSecond), ...costs, ...disk]
}

/**
 * Returns one row per cluster size: replicas, new peers per second, CPU microseconds per new peer and p99 in
 * milliseconds.
 */
async function measureByReplicaCount(folder: string): Promise<[number, number, number, number][]> {
  const joins: [number, number, number, number][] = []
  const settings = {
    folder,
    print,
    seed: 1,
    rounds: 3,
    roundDurationMs: 700,
    leaderKillCount: 0,
    leadershipTransferCount: 0,
    useLargeSnapshot: false,
  }
  // The replicas share all cores.
  unpinFromCore()
  for (const replicas of REPLICA_COUNTS) {
    const [saturated] = await measureNewPeerAnnounces({ ...settings, replicas }, 1)
    joins.push([replicas, saturated!.newPeersPerSecond, saturated!.cpuUsPerNewPeer, saturated!.p99Ms])
  }
  return joins
}

async function run(options: Options): Promise<number> {
  const folder = mkdtempSync(join(options.folder ?? tmpdir(), 'skep-growth-'))
  const { availableServers } = await findServers({ mayBuild: false, only: [SKEP] })
  const ours = availableServers[0]!
  const fits = ([, peers]: readonly [number, number]): boolean =>
    peers <= options.maxPeers && peers * 3 * BYTES_PER_PEER < totalmem()
  try {
    const sizes: PopulationResult[] = []
    for (const size of POPULATIONS_BY_PEER_COUNT.filter(fits))
      sizes.push(await measurePopulation(ours, size, folder, options))
    const shapes: PopulationResult[] = []
    for (const size of POPULATIONS_BY_TORRENT_COUNT.filter(fits))
      shapes.push(await measurePopulation(ours, size, folder, options))
    const joins = await measureByReplicaCount(folder)
    const line = fitBytesPerPeer(
      sizes.map(({ peers, bytesPerPeer }) => ({ peers, bytes: peers * bytesPerPeer })),
    )
    const head = [
      'peers',
      'torrents',
      'responses/s',
      'CPU us/response',
      'CPU us/new peer',
      'bytes/peer',
      'log MiB',
      'snapshot MiB',
    ]
    const reportText = [
      formatTable(head, [...sizes, ...shapes].map(formatPopulationRow)),
      `memory: ${(line.fixedBytes / 2 ** 20).toFixed(1)} MiB + ${line.bytesPerPeer.toFixed(1)} bytes per peer; largest deviation from this fit: ${(line.largestDeviation.relativeError * 100).toFixed(0)} % at ${formatWithSuffix(line.largestDeviation.peers)} peers\n`,
      formatTable(
        ['replicas', 'new peers/s', 'CPU us/new peer, all replicas', 'p99 ms'],
        joins.map(([n, rate, us, ms]) => [
          String(n),
          formatWithSuffix(rate),
          formatFixed(us, 1),
          formatFixed(ms, 1),
        ]),
      ),
      '',
    ].join('\n')
    process.stdout.write(`\n${describeMachine()}\n\n${reportText}`)
    if (options.save === true) {
      const points = sizes.map(
        ({ peers, cpuUsPerResponse }) => [Math.log10(peers), cpuUsPerResponse] as const,
      )
      const picture = linePlot({
        title: 'CPU time per response by table size',
        yLabel: 'CPU us',
        xLabel: 'peers, powers of ten',
        series: [{ name: 'response', points }],
      })
      const rawData = { sizes, shapes, joins, line }
      const svgByFileName = { 'growth.svg': picture }
      print(
        `saved in ${saveResult('growth', { title: 'Resource use by table size', commandLine: formatCommandLine('growth'), reportText, rawData, svgByFileName })}`,
      )
    }
    return [...sizes, ...shapes].some(({ failureReason }) => failureReason !== undefined) ? 1 : 0
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.pinned !== true && canPinToCore())
    return rerunPinnedToCore(fileURLToPath(import.meta.url), args)
  return run(options)
}

process.exit(await main(process.argv.slice(2)))
