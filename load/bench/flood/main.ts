// Entry point of `npm run bench -- flood`. Measures how legitimate clients are affected by a flood of ten
// times their rate from 1,000 addresses. It compares Skep, opentracker and aquatic_udp, each on one core,
// with an echo server as the baseline for the machine and the generator. The total load is 60 % of each
// tracker's measured capacity, so none is simply overloaded.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { buildModel, type PeerPopulation } from '../../generator/model.ts'
import { cpuMicroseconds, cpuStealMs } from '../../stats/process-cost.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import { canPinToCore, PINNED_FLAG, rerunPinnedToCore } from '../common/pin.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import {
  type BenchServer,
  ECHO,
  findServers,
  type RunningServer,
  SERVER_NAMES,
  SKEP,
} from '../rivals/servers.ts'
import { ATTACK_KINDS, Attack, type AttackKind, attackByHttp } from './attack.ts'
import { LegitimateClients, RESPONSE_TIMEOUT_MS } from './clients.ts'
import { NUMWANT } from './requests.ts'

/** Total load, legitimate plus flood, as a fraction of the measured capacity. */
const TOTAL_LOAD_FRACTION_OF_CAPACITY = 0.6
/** Flood rate as a multiple of the legitimate rate. */
const FLOOD_FACTOR = 10
/** Maximum flood datagrams between two receive calls. Time spent sending inflates the measured latency. */
const FLOOD_BATCH = 32
const BASELINE_MS = 3000
const CAPACITY_MEASURE_MS = 6000
const WARMUP_MS = 5000
const CONNECT_TIMEOUT_MS = 20_000
/**
 * Goal for the unanswered fraction. `MAX_P99_INCREASE_FACTOR` is the goal for p99 relative to its value
 * without a flood.
 */
const MAX_UNANSWERED_FRACTION = 0.001
const MAX_P99_INCREASE_FACTOR = 3
/**
 * Above this fraction of steal time, p99 reflects the hypervisor, so the row is measured up to `MAX_ATTEMPTS`
 * times.
 */
const MAX_CPU_STEAL_FRACTION = 0.02
const MAX_ATTEMPTS = 2

type Options = {
  seconds: number
  announces: number
  kinds: readonly AttackKind[]
  only?: readonly string[]
  seed: number
  save?: boolean
  priority?: boolean
  pinned?: boolean
}

const command = newCommand(
  'npm run bench -- flood',
  'Measure the latency and loss of honest clients during a flood, compared with other trackers. See docs/performance/benchmarks.md.',
)
  .option('--seconds <n>', 'Duration of each flood.', integerArgumentParser(1, 600), 5)
  .option(
    '--announces <n>',
    'Minimum number of honest requests per flood. A flood is extended to reach it.',
    integerArgumentParser(0),
    0,
  )
  .option(
    '--kinds <names>',
    'Run only these floods.',
    nameListParser(Object.keys(ATTACK_KINDS)),
    Object.keys(ATTACK_KINDS) as AttackKind[],
  )
  .option('--only <names>', 'Measure only these trackers.', nameListParser(SERVER_NAMES))
  .option('--seed <n>', 'Seed for the requests.', integerArgumentParser(0), 1)
  .option('--save', 'Save the table and raw data in load/results.')
  .option('--priority', 'Raise the CPU priority of this session on a busy machine. Needs root.')
  .option(PINNED_FLAG, 'Internal: the process is already pinned to its core.')
  .addHelpText('after', '\nExit codes: 0 measured, 1 Skep missed a goal, 64 usage error.')

type FloodRow = {
  readonly name: string
  readonly kind: AttackKind
  readonly legitimateRequestCount: number
  readonly unansweredFraction: number
  /**
   * p99 in milliseconds without and with the flood, for all legitimate announces. The next two fields split
   * it into known and new peers.
   */
  readonly p99MsWithoutAndWithFlood: readonly [number, number]
  readonly knownPeerP99MsWithoutAndWithFlood: readonly [number, number]
  readonly newPeerP99MsWithoutAndWithFlood: readonly [number, number]
  readonly trackerCpuCoresUsed: number
  readonly floodRequestsPerSecond: number
  /** Fraction of steal time, the larger of the runs without and with the flood. */
  readonly cpuStealFraction: number
  /** True if the steal time was too high. The next row repeats this measurement. */
  readonly isSupersededByRetry: boolean
}

/**
 * Sends legitimate and flood traffic at their rates for `milliseconds`, then waits for the last responses.
 */
async function runTraffic(
  honest: LegitimateClients,
  rate: number,
  milliseconds: number,
  flood: (count: number) => void,
  floodRate: number,
): Promise<{ elapsedMs: number; floodRequestCount: number }> {
  const begin = performance.now()
  const end = begin + milliseconds
  let [sent, floodRequestCount] = [0, 0]
  let yielded = begin
  for (let now = begin; now < end; now = performance.now()) {
    const due = Math.floor(((now - begin) / 1000) * rate)
    if (due > sent) honest.sendRequests(due - sent, now)
    sent = Math.max(sent, due)
    const dueFlood = Math.floor(((now - begin) / 1000) * floodRate)
    const some = Math.min(dueFlood - floodRequestCount, FLOOD_BATCH)
    if (some > 0) flood(some)
    floodRequestCount += Math.max(0, some)
    honest.receive()
    if (now - yielded < 50) continue
    yielded = now
    await new Promise((done) => setImmediate(done))
  }
  const elapsedMs = performance.now() - begin
  const deadline = performance.now() + RESPONSE_TIMEOUT_MS
  while (honest.answeredRequestCount < honest.sentRequestCount && performance.now() < deadline)
    honest.receive()
  return { elapsedMs, floodRequestCount }
}

/** Runs the legitimate clients during one kind of flood. */
async function runUnderFlood(
  { name, port, httpPort }: RunningServer,
  honest: LegitimateClients,
  attack: Attack,
  kind: AttackKind,
  rate: number,
  milliseconds: number,
): Promise<{ elapsedMs: number; floodRequestCount: number }> {
  if (kind !== 'http')
    return runTraffic(honest, rate, milliseconds, (n) => attack.sendRequests(kind, n), rate * FLOOD_FACTOR)
  // One HTTP flood request is as large as ten announces, so it is sent at a tenth of the UDP flood rate.
  const http = attackByHttp(name === SKEP ? httpPort : port, rate)
  const { elapsedMs } = await runTraffic(honest, rate, milliseconds, () => {}, 0)
  return { elapsedMs, floodRequestCount: await http.stop() }
}

/** Measures the legitimate clients alone, and then during the flood. */
async function measureFlood(
  running: RunningServer,
  honest: LegitimateClients,
  attack: Attack,
  kind: AttackKind,
  rate: number,
  milliseconds: number,
): Promise<Omit<FloodRow, 'isSupersededByRetry'>> {
  await honest.connect(CONNECT_TIMEOUT_MS)
  attack.connect(5000)
  honest.reset()
  const stolenBefore = cpuStealMs()
  await runTraffic(honest, rate, BASELINE_MS, () => {}, 0)
  const quiet = honest.p99LatenciesMs()
  honest.reset()
  const [cpu, stolenBetween] = [cpuMicroseconds([running.server.pid]), cpuStealMs()]
  const { elapsedMs, floodRequestCount } = await runUnderFlood(
    running,
    honest,
    attack,
    kind,
    rate,
    milliseconds,
  )
  const underFlood = honest.p99LatenciesMs()
  return {
    name: running.name,
    kind,
    legitimateRequestCount: honest.sentRequestCount,
    unansweredFraction: 1 - honest.answeredRequestCount / honest.sentRequestCount,
    p99MsWithoutAndWithFlood: [quiet.allPeers, underFlood.allPeers],
    knownPeerP99MsWithoutAndWithFlood: [quiet.knownPeers, underFlood.knownPeers],
    newPeerP99MsWithoutAndWithFlood: [quiet.newPeers, underFlood.newPeers],
    trackerCpuCoresUsed: (cpuMicroseconds([running.server.pid]) - cpu) / 1000 / elapsedMs,
    floodRequestsPerSecond: (floodRequestCount / elapsedMs) * 1000,
    cpuStealFraction: Math.max(
      (stolenBetween - stolenBefore) / BASELINE_MS,
      (cpuStealMs() - stolenBetween) / elapsedMs,
    ),
  }
}

async function measureTracker(
  running: RunningServer,
  model: PeerPopulation,
  options: Options,
  log: (line: string) => void,
) {
  const honest = new LegitimateClients(running.port, model, options.seed)
  const attack = new Attack(running.port, model, options.seed + 1)
  const rows: FloodRow[] = []
  const gone = running.server.exited.then((reason) => {
    throw new Error(`${running.name} ${reason}`)
  })
  gone.catch(() => {})
  const speaksHttp = running.name !== 'aquatic' && running.name !== ECHO
  const work = async (): Promise<FloodRow[]> => {
    const silent =
      (await honest.connect(CONNECT_TIMEOUT_MS)) + (await honest.announceAllPeers(CONNECT_TIMEOUT_MS))
    if (silent > 0) log(`${running.name}: ${silent} connect requests and initial announces got no response`)
    // Warm up first. JIT compilation and leftover work from adding the peers distort the first seconds.
    await honest.measureCapacity(WARMUP_MS)
    const capacity = await honest.measureCapacity(CAPACITY_MEASURE_MS)
    const rate = Math.round((capacity * TOTAL_LOAD_FRACTION_OF_CAPACITY) / (FLOOD_FACTOR + 1))
    log(
      `${running.name}: capacity ${formatWithSuffix(capacity)} responses/s; honest ${formatWithSuffix(rate)}/s, flood ${formatWithSuffix(rate * FLOOD_FACTOR)}/s`,
    )
    for (const kind of options.kinds) {
      if (kind === 'http' && !speaksHttp) continue
      const ms = 1000 * Math.max(options.seconds, options.announces / rate) + 10
      for (let tries = 1; ; tries++) {
        const row = await measureFlood(running, honest, attack, kind, rate, ms)
        rows.push({
          ...row,
          isSupersededByRetry: row.cpuStealFraction > MAX_CPU_STEAL_FRACTION && tries < MAX_ATTEMPTS,
        })
        log(formatRowCells(rows.at(-1)!).join('  '))
        await sleep(1000)
        if (!rows.at(-1)!.isSupersededByRetry) break
      }
    }
    return rows
  }
  try {
    return await Promise.race([work(), gone])
  } finally {
    honest.close()
    attack.close()
  }
}

/** Returns the factor by which the flood increases p99. */
const p99IncreaseFactor = ({ p99MsWithoutAndWithFlood }: FloodRow): number =>
  p99MsWithoutAndWithFlood[1] / p99MsWithoutAndWithFlood[0]

const meetsGoal = (row: FloodRow): boolean =>
  row.unansweredFraction <= MAX_UNANSWERED_FRACTION && p99IncreaseFactor(row) < MAX_P99_INCREASE_FACTOR

const formatRowCells = (row: FloodRow): string[] => [
  row.name,
  ATTACK_KINDS[row.kind],
  formatWithSuffix(row.floodRequestsPerSecond),
  String(row.legitimateRequestCount),
  `${formatFixed(row.unansweredFraction * 100, 3)} %`,
  ...[
    row.knownPeerP99MsWithoutAndWithFlood,
    row.newPeerP99MsWithoutAndWithFlood,
    row.p99MsWithoutAndWithFlood,
  ].map(([quiet, flooded]) => `${formatFixed(quiet, 1)} -> ${formatFixed(flooded, 1)}`),
  formatFixed(p99IncreaseFactor(row), 1),
  formatFixed(row.trackerCpuCoresUsed, 2),
  `${formatFixed(row.cpuStealFraction * 100, 1)} %`,
  row.isSupersededByRetry ? 'retried' : meetsGoal(row) ? 'yes' : 'no',
]

const TABLE_HEADER = [
  'tracker',
  'flood type',
  'flood requests/s',
  'legitimate requests',
  'unanswered',
  'known peers p99 ms',
  'new peers p99 ms',
  'all p99 ms',
  'p99 increase factor',
  'cores used',
  'CPU steal time',
  'goal met',
]

async function run(options: Options): Promise<number> {
  const log = (line: string): void => void process.stderr.write(`${line}\n`)
  const only = options.only ?? [ECHO, SKEP, 'opentracker', 'aquatic']
  const { availableServers, skipReasons } = await findServers({ mayBuild: false, only })
  for (const reason of skipReasons) log(`skipped: ${reason}`)
  const model = buildModel({ torrents: 10_000, peers: 10_000, skew: 3, seeders: 0.75, seed: options.seed })
  const folder = mkdtempSync(join(tmpdir(), 'skep-flood-'))
  const rows: FloodRow[] = []
  const start = async (client: BenchServer): Promise<void> => {
    const cores = options.pinned === true ? '0' : undefined
    const running = await client.start(folder, {
      model,
      cores,
      peersPerEchoResponse: NUMWANT,
      workerCount: 1,
      storePeerDetails: false,
      skepMaxTableSize: '1GiB',
      floodProtection: true,
    })
    try {
      rows.push(...(await measureTracker(running, model, options, log)))
    } finally {
      await running.server.stop()
    }
  }
  try {
    for (const client of availableServers) await start(client)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
  const lines = [
    formatTable(TABLE_HEADER, rows.map(formatRowCells), ['left', 'left']),
    ...skipReasons.map((reason) => `skipped: ${reason}`),
  ]
  const reportText = lines.join('\n')
  process.stdout.write(`${describeMachine()}\n${reportText}\n`)
  const result = {
    title: 'Honest clients in a flood',
    commandLine: formatCommandLine('flood'),
    reportText,
    rawData: rows,
  }
  if (options.save === true) log(`saved in ${saveResult('flood', result)}`)
  return rows.every((row) => row.name !== SKEP || row.isSupersededByRetry || meetsGoal(row)) ? 0 : 1
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.pinned !== true && canPinToCore())
    return rerunPinnedToCore(fileURLToPath(import.meta.url), args, options.priority === true)
  return run(options)
}

process.exit(await main(process.argv.slice(2)))
