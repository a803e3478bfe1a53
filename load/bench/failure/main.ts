// Entry point of `npm run bench -- failure`. Measures what clients experience during cluster faults, such as
// a killed or partitioned leader, a paused follower or a rolling restart. An open-loop load at a fixed rate
// goes to the ready replicas, and every response is checked against the acknowledged history.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { InvalidArgumentError, integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { canCreateNamespaces, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { setUpTestNetwork } from '@skep/testing/harness/network.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { describeMachine, saveResult } from '../common/results.ts'
import { formatFailureResults, plotTimeline } from './report.ts'
import { type BenchmarkResult, runBenchmark } from './run.ts'
import { SCENARIOS } from './scenarios.ts'

const CLIENT_COUNT = 24

type Options = {
  replicas: readonly number[]
  rate: number
  scenarios: readonly string[]
  times: number
  keepalive: number
  save?: boolean
  inside?: string
}

const parseClusterSizes = (text: string): number[] =>
  text.split(',').map((one) => {
    if (!['3', '5'].includes(one)) throw new InvalidArgumentError('The cluster size must be 3 or 5')
    return Number(one)
  })

const command = newCommand(
  'npm run bench -- failure',
  'Measure client latency during cluster faults. See docs/performance/benchmarks.md.',
)
  .option('--replicas <sizes>', 'Cluster sizes to measure.', parseClusterSizes, [3, 5])
  .option('--rate <n>', 'Requests per second, over all clients.', integerArgumentParser(50, 5000), 1000)
  .option(
    '--scenarios <names>',
    'Run only these scenarios.',
    nameListParser(Object.keys(SCENARIOS)),
    Object.keys(SCENARIOS),
  )
  .option('--times <n>', 'Number of runs per scenario.', integerArgumentParser(1, 100), 3)
  .option(
    '--keepalive <ms>',
    'Heartbeat interval. The election timeout is two intervals.',
    integerArgumentParser(50, 5000),
    200,
  )
  .option('--save', 'Save the table, plots and raw data in load/results.')
  .option('--inside <folder>', 'Internal: the process is already in its network namespace.')
  .addHelpText(
    'after',
    '\nNeeds root, because each replica gets its own network namespace.\nExit codes: 0 measured, 1 a wrong response or a cluster that did not recover, 64 usage error, 77 not root.',
  )

const log = (line: string): void => void process.stderr.write(`${line}\n`)

async function run(options: Options, commandLine: string): Promise<number> {
  const maxReplicas = Math.max(...options.replicas)
  const { hosts, sources: clientAddresses } = await setUpTestNetwork(true, maxReplicas, CLIENT_COUNT)
  const results: BenchmarkResult[] = []
  for (const count of options.replicas) {
    log(`== ${count} replicas, ${options.rate} requests per second`)
    const folder = join(options.inside!, `of-${count}`)
    mkdirSync(folder)
    const { scenarios, times: runsPerScenario, rate: requestsPerSecond, keepalive: keepaliveMs } = options
    results.push(
      await runBenchmark({
        folder,
        scenarios,
        runsPerScenario,
        requestsPerSecond,
        keepaliveMs,
        clientAddresses,
        print: log,
        hosts: hosts.slice(0, count),
      }),
    )
  }
  const reportText = formatFailureResults(results)
  process.stdout.write(`\n${describeMachine()}\n${reportText}`)
  if (options.save === true) {
    const svgByFileName = Object.fromEntries(
      results.map((one) => [`failure-${one.replicas}.svg`, plotTimeline(one)]),
    )
    const title = 'Client latency during cluster faults'
    log(
      `saved in ${saveResult('failure', { title, commandLine, reportText, rawData: results, svgByFileName })}`,
    )
  }
  return results.some(({ consistencyViolations }) => consistencyViolations.length > 0) ? 1 : 0
}

async function main(args: string[]): Promise<number> {
  const bad = parseArgsOrExitCode(command, args)
  if (bad !== null) return bad
  const options = command.opts<Options>()
  const commandLine = ['npm run bench -- failure', ...args.filter((_, i) => args[i - 1] !== '--inside')]
  if (options.inside !== undefined)
    return run(options, commandLine.filter((arg) => arg !== '--inside').join(' '))
  if (!canCreateNamespaces()) {
    log('this benchmark needs root and ip(8) to give each replica a network namespace')
    return 77
  }
  const folder = mkdtempSync(join(tmpdir(), 'skep-failure-'))
  try {
    return await runInNamespaces(fileURLToPath(import.meta.url), [...args, '--inside', folder])
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

process.exit(await main(process.argv.slice(2)))
