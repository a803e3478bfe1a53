// Entry point of `npm run bench -- shards`. Measures what sharding costs and gains, and prints the results
// with their goals. See docs/performance/sizing.md.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { nameListParser, print } from '@skep/testing/harness/suite.ts'
import { formatTable } from '../../stats/table.ts'
import { nodeExecutableForCheckout } from '../common/checkout.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import * as measurements from './measurements.ts'

/** A row counts only if this fraction of its requests got a response. */
const MIN_ANSWERED = 0.999

type Options = {
  rows: string[]
  rounds: number
  joinRate: number
  refreshRate: number
  beside?: string
  save?: true
}
type Measure = (settings: measurements.Settings, options: Options) => Promise<measurements.Row[]>

const MEASUREMENTS: Readonly<Record<string, Measure>> = {
  one: async (settings, { beside }) =>
    beside === undefined
      ? []
      : await measurements.measureOneShard(settings, {
          root: resolve(beside),
          node: nodeExecutableForCheckout(beside),
          version: '',
        }),
  joins: measurements.measureJoinsAndMemory,
  forwarding: measurements.measureForwarding,
  fifth: measurements.measureFifthShard,
  zipf: measurements.measureZipf,
}
const NAMES = Object.keys(MEASUREMENTS)

const command = newCommand(
  'npm run bench -- shards',
  'Measure the cost of forwarding, and capacity by number of shards.',
)
  .option('--rows <names>', `Measure only these rows: ${NAMES}.`, nameListParser(NAMES), NAMES)
  .option('--rounds <n>', 'Number of alternating rounds per comparison.', integerArgumentParser(1), 5)
  .option('--join-rate <n>', 'Joins per second and shard.', integerArgumentParser(100), 5000)
  .option('--refresh-rate <n>', 'Refreshes per second.', integerArgumentParser(100), 40_000)
  .option('--beside <tree>', 'A checkout without sharding, with which one shard is compared.')
  .option('--save', 'Save the results in load/results/.')

function verdictOf({ value, goal: [direction, limit], answered }: measurements.Row): string {
  if (answered < MIN_ANSWERED) return 'INVALID'
  return (direction === 'at least' ? value >= limit : value <= limit) ? 'met' : 'MISSED'
}

const formatRows = (rows: readonly measurements.Row[]): string =>
  formatTable(
    ['', 'measured', 'goal', '', 'answered', ''],
    rows.map((row) => [
      row.name,
      row.value.toFixed(2),
      row.goal.join(' '),
      verdictOf(row),
      `${(row.answered * 100).toFixed(2)} %`,
      row.detail,
    ]),
    ['left', 'right', 'left', 'left', 'right', 'left'],
  )

const usageExitCode = parseArgsOrExitCode(command, process.argv.slice(2))
if (usageExitCode !== null) process.exit(usageExitCode)
const options = command.opts<Options>()
const folder = mkdtempSync(join(tmpdir(), 'skep-bench-shards-'))
process.on('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }))
print(`${describeMachine()}; one replica per shard`)
const rows: measurements.Row[] = []
const clusters = new measurements.Clusters(folder)
for (const name of NAMES.filter((each) => options.rows.includes(each)))
  for (const row of await MEASUREMENTS[name]!({ ...options, clusters, roundMs: 1500 }, options)) {
    print(`${row.name}: ${row.value.toFixed(2)}, ${verdictOf(row)} (${row.detail})`)
    rows.push(row)
  }
await clusters.stop()
const reportText = formatRows(rows)
print(`\n${reportText}`)
if (options.save)
  print(
    saveResult('shards', {
      title: 'Sharding',
      commandLine: formatCommandLine('shards'),
      reportText,
      rawData: rows,
    }),
  )
