// Entry point of `npm run bench -- agent`. Measures file transfers between processes of Skep's agent,
// libtorrent and other clients, in interleaved rounds inside an isolated network namespace. Prints medians,
// ratios to libtorrent and the performance goals.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode, printErrorLines } from '@skep/cli/errors.ts'
import { canCreateNamespaces, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import { formatGoals } from '../rivals/report.ts'
import { type BenchClient, CLIENT_NAMES, findClients, LIBTORRENT, SKEP } from './clients.ts'
import { makeContent, touchMemory } from './content.ts'
import { agentGoals, type Results } from './goals.ts'
import { measureMachineLimits } from './limits.ts'
import {
  measureIdleCost,
  measureMemory,
  measureSwarmShape,
  measureWithHostilePeers,
  measureWithSlowPeers,
  type Settings,
} from './measurements.ts'
import { BENCH_ADDRESS, makeNetwork } from './network.ts'
import { formatAgentResults } from './report.ts'
import { openTracker } from './tracker.ts'

const MEASUREMENT_NAMES = ['pair', 'two', 'three', 'memory', 'crowd', 'idle', 'hostile', 'limits'] as const
const DEFAULT_MEASUREMENTS = MEASUREMENT_NAMES.filter((name) => name !== 'hostile')
type MeasurementName = (typeof MEASUREMENT_NAMES)[number]
/** Default location of the files. It is a tmpfs, so that disk speed is not measured. */
const TMPFS_DIR = '/dev/shm'
const FIRST_PORT = 7000
/** Amount of memory to pre-fault, as a multiple of the file size: the original and up to three copies. */
const PREFAULT_FACTOR = 4
const PREFAULT_LARGE_BYTES = 9 * 2 ** 30
const PIECE_BYTES = 1 << 20

type Options = {
  rows: readonly MeasurementName[]
  rounds: number
  size: number
  only?: readonly string[]
  beside?: string
  json?: string
  save?: boolean
  seed: number
  folder: string
  hostile?: boolean
  inside?: boolean
}

const command = newCommand(
  'npm run bench -- agent',
  'Compare the agent with libtorrent and other clients, over plain TCP in a private network namespace.',
)
  .option(
    '--rows <names>',
    `Measure only these rows: ${MEASUREMENT_NAMES.join(',')}.`,
    nameListParser(MEASUREMENT_NAMES),
    DEFAULT_MEASUREMENTS,
  )
  .option('--hostile', 'Measure only the download speed with and without hostile peers.')
  .option('--rounds <n>', 'Number of interleaved rounds.', integerArgumentParser(1), 5)
  .option('--size <MiB>', 'Size of the transferred file.', integerArgumentParser(16, 16_384), 1024)
  .option('--only <names>', 'Measure only these clients.', nameListParser(CLIENT_NAMES))
  .option('--beside <tree>', 'Also measure another Skep checkout, for comparison.')
  .option('--save', 'Save the tables and raw data in load/results.')
  .option('--json <file>', 'Write the results as JSON.')
  .option('--seed <n>', 'Seed for the order of the rounds.', integerArgumentParser(0), 1)
  .option('--folder <path>', 'Directory for the files. It needs twice their size.', TMPFS_DIR)
  .option('--inside', 'Internal: the process is already in its network namespace.')
  .addHelpText(
    'after',
    '\nNeeds Linux and root. Exit codes: 0 measured, 1 Skep did not finish, 64 usage error.',
  )

const print = (line: string): void => void process.stderr.write(`${line}\n`)

async function runMeasurements(
  options: Options,
  clients: readonly BenchClient[],
  folder: string,
): Promise<Results> {
  const tracker = await openTracker(BENCH_ADDRESS)
  let port = FIRST_PORT
  const transferContext = { folder, tracker, nextPort: () => port++ }
  const settings: Settings = { transferContext, rounds: options.rounds, seed: options.seed, print }
  const results: Results = {}
  const rows = new Set(options.hostile === true ? (['hostile'] as const) : options.rows)
  const main = clients.filter(({ name }) => name.startsWith(SKEP) || name === LIBTORRENT)
  mkdirSync(join(folder, 'content'))
  const bytes = options.size * 2 ** 20
  touchMemory(folder, rows.has('memory') ? PREFAULT_LARGE_BYTES : PREFAULT_FACTOR * bytes)
  const content = makeContent(join(folder, 'content'), 'file.bin', bytes, PIECE_BYTES, tracker.url)
  const shapes = {
    pair: ['1 seeder to 1 leecher', 1, 1],
    two: ['2 seeders to 1 leecher', 2, 1],
    three: ['1 seeder to 3 leechers', 1, 3],
  } as const
  for (const key of ['pair', 'two', 'three'] as const) {
    const [name, seeders, leechers] = shapes[key]
    if (rows.has(key))
      results[key] = await measureSwarmShape(name, clients, content, { seeders, leechers }, settings)
  }
  if (rows.has('hostile'))
    results.hostilePeerDownloads = await measureWithHostilePeers(main, content, settings)
  if (rows.has('crowd')) results.slowPeerComparison = await measureWithSlowPeers(main, content, settings)
  rmSync(join(folder, 'content'), { recursive: true })
  if (rows.has('memory')) results.largeDownloadMemory = await measureMemory(main, tracker.url, settings)
  if (rows.has('idle')) results.idleTorrentCosts = await measureIdleCost(main, tracker.url, settings)
  if (rows.has('limits')) results.machineLimits = await measureMachineLimits(folder)
  tracker.close()
  return results
}

async function run(options: Options): Promise<number> {
  makeNetwork()
  const { clients, skipReasons } = await findClients(options.only, options.beside)
  const folder = mkdtempSync(join(options.folder, 'skep-agent-'))
  let results: Results
  try {
    results = await runMeasurements(options, clients, folder)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
  const goals = agentGoals(results)
  const reportText = [
    formatAgentResults(results),
    formatGoals(goals),
    ...skipReasons.map((reason) => `skipped: ${reason}\n`),
  ].join('')
  process.stdout.write(`\n${describeMachine()}\n${reportText}`)
  const result = {
    title: 'The agent compared with other clients',
    commandLine: formatCommandLine('agent'),
    reportText,
    rawData: results,
  }
  if (options.save === true) print(`saved in ${saveResult('agent', result)}`)
  if (options.json !== undefined)
    writeFileSync(
      options.json,
      `${JSON.stringify({ machine: describeMachine(), results, goals, missing: skipReasons }, null, 2)}\n`,
    )
  const { pair, two, three } = results
  const failed = [pair, two, three].flatMap(
    (row) => row?.clientResults.filter((one) => one.name === SKEP && one.failureReason !== undefined) ?? [],
  )
  return failed.length === 0 ? 0 : 1
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.inside === true) return run(options)
  if (!canCreateNamespaces()) {
    printErrorLines('this benchmark needs Linux and root to create a network namespace')
    return 1
  }
  // Install missing clients before entering the isolated network namespace.
  await findClients(options.only)
  return runInNamespaces(fileURLToPath(import.meta.url), [...args, '--inside'])
}

process.exit(await main(process.argv.slice(2)))
