// Entry point of `npm run bench -- rivals`. Compares Skep with a UDP echo server and with other trackers,
// such as opentracker and aquatic_udp, in one run. Results are medians of interleaved rounds, printed as
// ratios with the performance goals. A tracker that gives wrong responses gets no result.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { canPinToCore, PINNED_FLAG, rerunPinnedToCore } from '../common/pin.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import { evaluateGoals, type Results } from './goals.ts'
import {
  type BenchSettings,
  measureAtFixedRate,
  measureLatencies,
  measureMemory,
  measureNewPeerAnnounces,
  measurePopulationThroughput,
  measureScaling,
} from './measurements.ts'
import { formatGoals, formatResults } from './report.ts'
import { type BenchServer, ECHO, findServers, SERVER_NAMES, SKEP } from './servers.ts'

const MEASUREMENT_NAMES = [
  'hot',
  'cold',
  'large',
  'rates',
  'latency',
  'joins',
  'memory',
  'scaling',
  'http',
] as const
type MeasurementName = (typeof MEASUREMENT_NAMES)[number]

type Options = {
  quick?: boolean
  full?: boolean
  rounds: number
  rows: readonly MeasurementName[]
  only?: readonly string[]
  beside?: readonly string[]
  json?: string
  save?: boolean
  seed: number
  folder?: string
  priority?: boolean
  pinned?: boolean
}

const command = newCommand(
  'npm run bench -- rivals',
  'Compare UDP throughput with an echo server and other trackers. See docs/performance/benchmarks.md.',
)
  .option('--quick', 'Run for about two minutes: a few rounds of the hot, fixed, joins and memory rows.')
  .option('--full', 'Also measure ten million peers.')
  .option('--rounds <n>', 'Number of interleaved rounds.', integerArgumentParser(1), 7)
  .option(
    '--rows <names>',
    `Measure only these rows: ${MEASUREMENT_NAMES.join(',')}.`,
    nameListParser(MEASUREMENT_NAMES),
    [...MEASUREMENT_NAMES],
  )
  .option('--only <names>', 'Measure only these trackers.', nameListParser(SERVER_NAMES))
  .option(
    '--beside <tree>',
    'Also measure another Skep checkout. Repeatable.',
    (tree, trees: string[] = []) => [...trees, tree],
  )
  .option('--json <file>', 'Write the results as JSON.')
  .option('--save', 'Save the tables and raw data in load/results.')
  .option('--seed <n>', 'Seed for the order of the rounds.', integerArgumentParser(0), 1)
  .option('--folder <path>', "Directory for the trackers' data. Its disk determines the commit latency.")
  .option('--priority', 'Raise the CPU priority of this session on a busy machine. Needs root.')
  .option(PINNED_FLAG, 'Internal: the process is already pinned to its core.')
  .addHelpText('after', '\nExit codes: 0 measured, 1 Skep failed its checks or did not run, 64 usage error.')

async function run(options: Options): Promise<number> {
  const print = (line: string): void => void process.stderr.write(`${line}\n`)
  const rows = new Set<MeasurementName>(
    options.quick === true
      ? options.rows.filter((row) => !['cold', 'large', 'scaling', 'http'].includes(row))
      : options.rows,
  )
  const { availableServers, skipReasons } = await findServers({
    mayBuild: options.quick !== true,
    ...(options.only === undefined ? {} : { only: options.only }),
    ...(options.beside === undefined ? {} : { beside: options.beside }),
  })
  const folder = mkdtempSync(join(options.folder ?? tmpdir(), 'skep-bench-'))
  const settings: BenchSettings = {
    folder,
    rounds: options.quick === true ? Math.min(options.rounds, 5) : options.rounds,
    roundDurationMs: 500,
    cores: options.pinned === true ? '0' : undefined,
    seed: options.seed,
    print,
  }
  const results: Results = {
    throughputByPopulation: {},
    fixedRateResults: [],
    halfLoadLatencies: [],
    memoryPerPeer: [],
  }
  try {
    for (const reason of skipReasons) print(`skipped: ${reason}`)
    await measureAll(rows, availableServers, settings, results, options.full === true)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
  const reached = evaluateGoals(results)
  const reportText = [
    formatResults(results),
    formatGoals(reached),
    rows.has('http') ? runHttpBenchmark() : '',
    ...skipReasons.map((reason) => `skipped: ${reason}\n`),
  ].join('')
  process.stdout.write(`\n${describeMachine()}\n${reportText}`)
  const rawData = { results, goals: reached, missing: skipReasons }
  if (options.save === true)
    print(
      `saved in ${saveResult('rivals', { title: 'Skep compared with other trackers', commandLine: formatCommandLine('rivals'), reportText, rawData })}`,
    )
  if (options.json !== undefined)
    writeFileSync(
      options.json,
      `${JSON.stringify({ machine: describeMachine(), date: new Date().toISOString(), ...rawData }, null, 2)}\n`,
    )
  const failed = Object.values(results.throughputByPopulation).flatMap(({ results }) =>
    results.filter(({ name, failureReason }) => name === SKEP && failureReason !== undefined),
  )
  for (const { failureReason: reason } of failed) print(`${SKEP} could not be measured: ${reason}`)
  return failed.length === 0 ? 0 : 1
}

async function measureAll(
  rows: ReadonlySet<MeasurementName>,
  clients: readonly BenchServer[],
  settings: BenchSettings,
  results: Results,
  full: boolean,
): Promise<void> {
  const quick = clients.filter(({ isSlowToPreload }) => isSlowToPreload !== true)
  const ours = clients.find(({ name }) => name === SKEP)
  if (rows.has('hot') || rows.has('rates') || rows.has('latency'))
    results.throughputByPopulation.hot = await measurePopulationThroughput(
      'hot',
      clients,
      settings,
      async (field, row) => {
        if (rows.has('rates'))
          for (const rate of [20_000, 40_000])
            results.fixedRateResults.push(await measureAtFixedRate(field, rate, settings))
        if (rows.has('latency')) results.halfLoadLatencies = await measureLatencies(field, row, settings)
      },
    )
  for (const which of ['cold', 'large'] as const)
    if (rows.has(which))
      results.throughputByPopulation[which] = await measurePopulationThroughput(which, quick, settings)
  if (ours === undefined) return
  const trees = clients.filter(({ name }) => name.startsWith(SKEP))
  if (rows.has('joins')) results.newPeerAnnounces = await measureNewPeerAnnounces(trees, settings)
  if (rows.has('memory')) {
    for (const details of [false, true])
      results.memoryPerPeer.push(await measureMemory(ours, 100_000, 1_000_000, details, settings))
    if (full) results.memoryPerPeer.push(await measureMemory(ours, 1_000_000, 10_000_000, false, settings))
    const others = clients.filter(({ name }) => name !== SKEP && name !== ECHO)
    for (const result of results.throughputByPopulation.cold?.results ?? [])
      if (others.some(({ name }) => name === result.name))
        results.memoryPerPeer.push({
          name: `${result.name}, 1M peers in 100k torrents`,
          peers: 1_000_000,
          bytesPerPeer: result.bytesPerPeer,
        })
  }
  if (rows.has('scaling')) results.workerScaling = await measureScaling(ours, settings)
}

/** Runs the HTTP benchmark, which is a separate program, and returns its output. */
function runHttpBenchmark(): string {
  const program = fileURLToPath(new URL('../http/main.ts', import.meta.url))
  const { stdout } = spawnSync(process.execPath, [program], {
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: 300_000,
  })
  return `\nHTTP\n${stdout}`
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.pinned !== true && canPinToCore())
    return rerunPinnedToCore(fileURLToPath(import.meta.url), args, options.priority === true)
  if (options.pinned !== true)
    process.stderr.write(
      'the server and the generator share a core (one core, or no taskset), so only the ratios are meaningful\n',
    )
  return run(options)
}

process.exit(await main(process.argv.slice(2)))
