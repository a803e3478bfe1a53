// `npm run bench:growth`: how a tracker grows: peers, torrents, one large swarm, replicas. What a peer costs
// is a line through the measured sizes, and where the machine leaves it is said. Refuses: to guess beyond
// them; docs/performance/sizing.md does that, and says so.

import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { newCommand, wholeNumber } from '@skep/cli/command.ts'
import { parseOr } from '@skep/cli/complain.ts'
import { type Contender, findContenders, OURS } from './bench/contenders.ts'
import { baseWork, openField } from './bench/field.ts'
import { fit } from './bench/line.ts'
import { canPin, PINNED, pin, unpin } from './bench/pin.ts'
import { playRounds } from './bench/rounds.ts'
import { shapeOf } from './bench/rows.ts'
import { fixed, short, table } from './bench/table.ts'
import { joinRows } from './cluster/rows.ts'
import { linePlot } from './plot.ts'
import { machine, saveResult, typed } from './results.ts'

const NUMWANT = 30
const WINDOW_MS = 500
/** Of the table: resident, with room for what else a replica needs. */
const BYTES_A_PEER = 60
/** [torrents, peers] */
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

type Options = { most: number; rounds: number; save?: boolean; folder?: string; pinned?: boolean }

const command = newCommand(
  'npm run bench:growth --',
  'Answers, memory and disk from 10,000 peers on, and joins of 1 to 7 replicas; see docs/performance/sizing.md.',
)
  .option('--most <peers>', 'no larger populations', wholeNumber(10_000), 50_000_000)
  .option('--rounds <n>', 'of each', wholeNumber(1), 3)
  .option('--folder <path>', 'where servers keep their data')
  .option('--save', 'keep tables, plots and raw figures in load/results')
  .option(PINNED, 'internal: already on its core')

const say = (line: string): void => void process.stderr.write(`${line}\n`)

type Size = {
  readonly torrents: number
  readonly peers: number
  readonly answersPerSecond: number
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
  ours: Contender,
  [torrents, peers]: readonly [number, number],
  folder: string,
  { rounds, pinned }: Options,
): Promise<Size> {
  say(`== ${short(peers)} peers in ${short(torrents)} torrents`)
  const field = await openField([ours], shapeOf(torrents, peers), NUMWANT, {
    ...{ folder, cores: pinned === true ? '0' : undefined, workers: 1, peerDetails: false, say },
    weighed: true,
    memory: `${Math.max(1, Math.ceil((peers * 2 * BYTES_A_PEER) / 2 ** 30))}GiB`,
  })
  try {
    const { running, failed, bytesPerPeer, insertUs: joinUs } = field.entrants[0]!
    const [standing] = await playRounds(field, baseWork(NUMWANT), {
      ...{ rounds, warmMs: 100, ms: WINDOW_MS, seed: 1, say: () => {} },
    })
    const { answersPerSecond = Number.NaN, cpuUs = Number.NaN } = standing ?? {}
    await running.server.stop()
    const place = join(running.dataDir, 'data/replica')
    const disk = { logBytes: bytesIn(join(place, 'store')), snapshotBytes: bytesIn(join(place, 'snapshots')) }
    const size = {
      torrents,
      peers,
      answersPerSecond,
      cpuUs,
      joinUs,
      bytesPerPeer,
      ...disk,
      failed: failed ?? standing?.failed,
    }
    say(rowOf(size).join('  '))
    return size
  } finally {
    await field.stop()
  }
}

function rowOf(size: Size): string[] {
  const shape = [short(size.peers), short(size.torrents)]
  if (size.failed !== undefined) return [...shape, size.failed]
  const costs = [fixed(size.cpuUs), fixed(size.joinUs, 1), fixed(size.bytesPerPeer, 1)]
  const disk = [size.logBytes, size.snapshotBytes].map((bytes) => fixed(bytes / 2 ** 20, 0))
  return [...shape, short(size.answersPerSecond), ...costs, ...disk]
}

/** Replicas, first joins a second, CPU microseconds of each, p99 in milliseconds. */
async function byReplicas(folder: string): Promise<[number, number, number, number][]> {
  const joins: [number, number, number, number][] = []
  const settings = { folder, say, seed: 1, rounds: 3, windowMs: 700, kills: 0, moves: 0, full: false }
  // Replicas share all cores.
  unpin()
  for (const replicas of REPLICAS) {
    const [saturated] = await joinRows({ ...settings, replicas }, 1)
    joins.push([replicas, saturated!.joinsPerSecond, saturated!.cpuUsPerJoin, saturated!.p99Ms])
  }
  return joins
}

async function run(options: Options): Promise<number> {
  const folder = mkdtempSync(join(options.folder ?? tmpdir(), 'skep-growth-'))
  const { contenders } = await findContenders({ build: false, only: [OURS] })
  const ours = contenders[0]!
  const fits = ([, peers]: readonly [number, number]): boolean =>
    peers <= options.most && peers * 3 * BYTES_A_PEER < totalmem()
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
      'answers/s',
      'CPU us',
      'a join us',
      'bytes/peer',
      'log MiB',
      'snapshot MiB',
    ]
    const text = [
      table(head, [...sizes, ...shapes].map(rowOf)),
      `memory: ${(line.fixed / 2 ** 20).toFixed(1)} MiB + ${line.each.toFixed(1)} bytes a peer; farthest from it: ${short(line.bend.peers)} peers, ${(line.bend.share * 100).toFixed(0)} %\n`,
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
        ...{
          title: 'What an answer costs as the table grows',
          unit: 'CPU us',
          across: 'peers, powers of ten',
        },
        series: [{ name: 'an answer', points }],
      })
      const raw = { sizes, shapes, joins, line }
      const pictures = { 'growth.svg': picture }
      say(
        `kept in ${saveResult('growth', { title: 'How a tracker grows', command: typed('bench:growth'), text, raw, pictures })}`,
      )
    }
    return [...sizes, ...shapes].some(({ failed }) => failed !== undefined) ? 1 : 0
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

async function main(args: string[]): Promise<number> {
  const wrong = parseOr(command, args)
  if (wrong !== null) return wrong
  const options = command.opts<Options>()
  if (options.pinned !== true && canPin()) return pin(fileURLToPath(import.meta.url), args)
  return run(options)
}

process.exit(await main(process.argv.slice(2)))
