// Entry point of `npm run bench -- cluster`. Measures the cost of replication and the effect of failures on
// clients, using real processes. Results are printed with the performance goals and an etcd comparison. A
// missed goal does not fail the run.

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { InvalidArgumentError, integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { runInForeground } from '../common/pin.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import { formatGoals } from '../rivals/report.ts'
import { measureEtcd } from './etcd.ts'
import {
  type ClusterSettings,
  measureMixedWorkload,
  measureNewPeerAnnounces,
  measureReplicationBytes,
} from './measurements.ts'
import { measureLeadershipTransfer, measureOutage } from './outage.ts'
import { type ClusterResults, clusterGoals, formatClusterResults } from './report.ts'
import { measureSnapshotTransfer } from './transfer.ts'

const MEASUREMENT_NAMES = ['joins', 'etcd', 'mix', 'bytes', 'kills', 'moves', 'transfer'] as const
type MeasurementName = (typeof MEASUREMENT_NAMES)[number]
const PEER_MILLIONS = 1
const FULL_RUN_PEER_MILLIONS = 10
const KEEPALIVES_MS = [1000, 100]

type Options = {
  quick?: boolean
  full?: boolean
  rounds: number
  kills: number
  keepalive?: number
  rows: readonly MeasurementName[]
  beside?: string
  json?: string
  save?: boolean
  seed: number
  folder?: string
  priority?: boolean
}

const readKeepalive = (text: string): number => {
  const ms = text.endsWith('ms') ? Number(text.slice(0, -2)) : Number(text.replace(/s$/, '')) * 1000
  if (!(ms >= 50 && ms <= 60_000)) throw new InvalidArgumentError('It must be a duration such as 100ms or 1s')
  return ms
}

const command = newCommand(
  'npm run bench -- cluster',
  'Measure a cluster of three replicas: throughput, replication traffic, failover, leadership transfer and snapshot transfer. See docs/performance/benchmarks.md.',
)
  .option('--quick', 'Run only two rounds and three kills.')
  .option('--full', 'Transfer a snapshot of ten million peers instead of one million.')
  .option('--rounds <n>', 'Number of measurements per load.', integerArgumentParser(1), 5)
  .option('--kills <n>', 'Number of leader kills per heartbeat interval.', integerArgumentParser(1), 10)
  .option(
    '--keepalive <time>',
    'Measure failover only at this heartbeat interval (default: 1s and 100ms).',
    readKeepalive,
  )
  .option(
    '--rows <names>',
    `Measure only these rows: ${MEASUREMENT_NAMES.join(',')}.`,
    nameListParser(MEASUREMENT_NAMES),
    [...MEASUREMENT_NAMES],
  )
  .option('--beside <tree>', 'Also measure the joins and mix rows with another Skep checkout.', (path) =>
    resolve(path),
  )
  .option('--save', 'Save the tables and raw data in load/results.')
  .option('--json <file>', 'Write the results as JSON.')
  .option('--seed <n>', 'Seed for the torrents and peers.', integerArgumentParser(0), 1)
  .option('--folder <path>', "Directory for the replicas' data. Its disk determines the commit latency.")
  .option('--priority', 'Raise the CPU priority of this session on a busy machine. Needs root.')
  .addHelpText('after', '\nExit codes: 0 measured, 1 a row could not be measured, 64 usage error.')

const print = (line: string): void => void process.stderr.write(`${line}\n`)

async function run(options: Options): Promise<number> {
  const folder = mkdtempSync(join(options.folder ?? tmpdir(), 'skep-bench-cluster-'))
  const quick = options.quick === true
  const settings: ClusterSettings = {
    folder,
    print,
    seed: options.seed,
    replicas: 3,
    roundDurationMs: 2000,
    useLargeSnapshot: options.full === true,
    otherCheckout: options.beside,
    rounds: quick ? 2 : options.rounds,
    leaderKillCount: quick ? 3 : options.kills,
    leadershipTransferCount: quick ? 3 : 10,
  }
  const results: ClusterResults = { leaderKillOutages: [], skipReasons: [] }
  const keepalives = options.keepalive === undefined ? KEEPALIVES_MS : [options.keepalive]
  const attempts: Record<MeasurementName, () => Promise<void>> = {
    joins: async () => void (results.newPeerAnnounces = await measureNewPeerAnnounces(settings)),
    etcd: async () => {
      const row = await measureEtcd(folder, settings.rounds, settings.roundDurationMs, print)
      if (typeof row === 'string') results.skipReasons.push(row)
      else results.etcd = row
    },
    mix: async () => void (results.mixedWorkload = await measureMixedWorkload(settings)),
    bytes: async () => void (results.replicationBytes = await measureReplicationBytes(settings)),
    kills: async () => {
      for (const keepaliveMs of keepalives)
        results.leaderKillOutages.push(await measureOutage(settings, keepaliveMs))
    },
    moves: async () => void (results.leadershipTransfers = await measureLeadershipTransfer(settings)),
    transfer: async () => {
      const row = await measureSnapshotTransfer(
        settings.useLargeSnapshot ? FULL_RUN_PEER_MILLIONS : PEER_MILLIONS,
        print,
      )
      if (typeof row === 'string') throw new Error(row)
      results.snapshotTransfer = row
    },
  }
  let failed = 0
  try {
    for (const name of MEASUREMENT_NAMES) {
      if (!options.rows.includes(name)) continue
      await attempts[name]().catch((error: Error) => {
        failed++
        results.skipReasons.push(`${name}: ${error.message}`)
        print(`${name} FAILED: ${error.message}`)
      })
    }
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
  const goals = clusterGoals(results)
  const missing = results.skipReasons.map((reason) => `skipped: ${reason}\n`).join('')
  const reportText = `${formatClusterResults(results)}${formatGoals(goals)}${missing}`
  process.stdout.write(`\n${describeMachine()}\n${reportText}`)
  const result = {
    title: 'The cost of replication',
    commandLine: formatCommandLine('cluster'),
    reportText,
    rawData: results,
  }
  if (options.save === true) print(`saved in ${saveResult('cluster', result)}`)
  if (options.json !== undefined)
    writeFileSync(
      options.json,
      `${JSON.stringify({ machine: describeMachine(), date: new Date().toISOString(), results, goals }, null, 2)}\n`,
    )
  return failed === 0 ? 0 : 1
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.priority !== true) return run(options)
  return runInForeground(
    [process.execPath, import.meta.filename, ...args.filter((arg) => arg !== '--priority')],
    true,
  )
}

process.exit(await main(process.argv.slice(2)))
