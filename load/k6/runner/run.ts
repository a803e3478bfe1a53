// Entry point of `npm run k6 -- SCENARIO`. Starts the bridge, runs a scenario from load/k6/scripts/scenarios
// with the installed k6, and saves the results as JSON, text and HTML. A k6 that overruns its time is killed.

import { spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import {
  type Command,
  InvalidArgumentError,
  integerArgumentParser,
  newCommand,
} from '@skep/runtime/command.ts'
import { parseArgsOrExitCode, printErrorLines } from '@skep/runtime/errors.ts'
import { FAILURE, UNAVAILABLE, USAGE } from '@skep/runtime/exit-codes.ts'
import { buildK6, fetchK6, findK6, HOW_TO_GET_K6 } from '@skep/testing/tools/k6.ts'
import { bridgeAddress, newToken } from '../bridge/command.ts'
import { openBridge, removeSimulatedPeers } from '../bridge/server.ts'
import { DEFAULT_TARGETS, defaultRates, type ScenarioName } from '../scripts/defaults.ts'
import { formatSummary, renderPage, type Summary } from './report.ts'

const SCENARIOS_FOLDER = join(import.meta.dirname, '../scripts/scenarios')
/** Time allowed beyond the test duration for setup, teardown and pending requests. Then k6 gets SIGINT. */
const GRACE_MS = 90_000
/** Delay between SIGINT and SIGKILL. */
const SIGKILL_DELAY_MS = 20_000

type Options = {
  target?: string
  duration: number
  rate?: number
  p99?: number
  report: string
  seed: number
  timeout: number
  get?: true
  build?: true
  iOwnThisTracker?: true
}

function listScenarioNames(): string[] {
  return readdirSync(SCENARIOS_FOLDER)
    .map((file) => file.replace(/\.ts$/, ''))
    .sort()
}

/** Parses a duration such as `60s`, `5m` or `1h` into seconds. */
function readDuration(text: string): number {
  const [, count, unit = 's'] = /^(\d+)([smh])?$/.exec(text) ?? []
  const seconds = Number(count) * { s: 1, m: 60, h: 3600 }[unit as 's']
  if (!(seconds >= 1 && seconds <= 86_400))
    throw new InvalidArgumentError('It must be a duration such as 60s, 5m or 1h')
  return seconds
}

function command(): Command {
  return newCommand('npm run k6 --', 'Load-test a tracker with an unmodified k6, and verify its responses.')
    .argument('[scenario]', listScenarioNames().join(', '))
    .option(
      '--target <url>',
      'The tracker to test. By default, the one that skep start runs on this machine.',
    )
    .option('--duration <time>', 'Duration, such as 60s or 5m.', readDuration, 30)
    .option(
      '--rate <n>',
      'Rate per second. Each scenario has its own unit and default.',
      integerArgumentParser(1, 1_000_000),
    )
    .option(
      '--p99 <ms>',
      'Threshold for the 99th percentile of announce latency.',
      integerArgumentParser(1, 60_000),
    )
    .option(
      '--timeout <s>',
      'Time after which a request without a response counts as lost.',
      integerArgumentParser(1, 60),
      5,
    )
    .option(
      '--seed <n>',
      'Seed for the torrents and peers. 0 picks a random seed.',
      integerArgumentParser(0, 2 ** 31 - 1),
      0,
    )
    .option('--report <folder>', 'Directory for the summary.', 'k6-results')
    .option('--get', 'Install k6 with micromamba if it is missing.')
    .option('--build', 'Build k6 with Go if it is missing. This takes minutes.')
    .option('--i-own-this-tracker', 'Confirm that you may load-test a tracker on another machine.')
}

async function main(args: string[]): Promise<number> {
  const program = command()
  const usageExitCode = parseArgsOrExitCode(program, args)
  if (usageExitCode !== null) return usageExitCode
  const options = program.opts<Options>()
  const [scenario] = program.args
  const get = options.get === true || options.build === true
  const failed = get && findK6() === undefined ? (options.build === true ? buildK6() : fetchK6()) : undefined
  if (failed !== undefined) return exitWith(failed, UNAVAILABLE)
  const k6 = findK6()
  if (k6 === undefined) return exitWith(HOW_TO_GET_K6, UNAVAILABLE)
  if (scenario === undefined && get) return exitWith(`k6 is installed at ${k6}`, 0)
  if (scenario === undefined || !listScenarioNames().includes(scenario))
    return exitWith(`specify a scenario: ${listScenarioNames().join(', ')}`, USAGE)
  return await runScenario(k6, scenario as ScenarioName, options)
}

function exitWith(text: string, code: number): number {
  printErrorLines(text)
  return code
}

async function runScenario(k6: string, scenario: ScenarioName, options: Options): Promise<number> {
  const target =
    options.target ?? DEFAULT_TARGETS[scenario === 'http' || scenario === 'websocket' ? scenario : 'udp']
  const { rate, unit } = defaultRates(options.duration)[scenario]
  const token = newToken()
  const bridge = await openBridge(0, token, {
    seed: options.seed || Math.floor(Math.random() * 2 ** 31),
    timeoutMs: options.timeout * 1000,
    firstRetransmitDelayMs: 15_000,
    maxUnpacedRequestsInFlight: 192,
    maxRequestsPerSecond: 1_000_000,
    sourceAddressCount: 8,
    engine: 'auto',
    allowRemoteTrackers: options.iOwnThisTracker === true,
  })
  const folder = mkdtempSync(join(tmpdir(), 'skep-k6-'))
  try {
    const exported = join(folder, 'summary.json')
    const exitCode = await runK6(k6, [exported, join(SCENARIOS_FOLDER, `${scenario}.ts`)], options.duration, {
      BRIDGE: bridgeAddress(bridge.port, token),
      TARGET: target,
      SECONDS: String(options.duration),
      RATE: String(options.rate ?? rate),
      ...(options.p99 === undefined ? {} : { P99: String(options.p99) }),
    })
    const udp = bridge.loads()[0]?.report()
    const summary: Summary = {
      scenario,
      target,
      ratePerSecond: options.rate ?? rate,
      rateUnit: unit,
      durationSeconds: options.duration,
      exitCode,
      at: new Date().toISOString(),
      metrics: readMetrics(exported),
      ...(udp === undefined ? {} : { udp }),
    }
    mkdirSync(options.report, { recursive: true })
    const file = join(options.report, scenario)
    writeFileSync(`${file}.json`, `${JSON.stringify(summary, null, 2)}\n`)
    writeFileSync(`${file}.txt`, formatSummary(summary))
    writeFileSync(`${file}.html`, renderPage(summary))
    process.stdout.write(`\n${formatSummary(summary)}\nHTML report: ${file}.html\n`)
    return exitCode
  } finally {
    await removeSimulatedPeers(bridge, printErrorLines)
    await bridge.close()
    rmSync(folder, { recursive: true, force: true })
  }
}

/** Returns the metrics that k6 exported, or an empty object if it exported none. */
function readMetrics(path: string): Summary['metrics'] {
  try {
    return JSON.parse(readFileSync(path, 'utf8')).metrics
  } catch {
    return {}
  }
}

/** Runs k6 and returns its exit code. 99 means that a threshold failed. */
async function runK6(
  k6: string,
  [exported, script]: readonly [string, string],
  seconds: number,
  settings: Record<string, string>,
): Promise<number> {
  const args = [
    'run',
    '--quiet',
    '--address',
    '',
    '--summary-export',
    exported,
    '--summary-trend-stats',
    'avg,min,med,max,p(90),p(99)',
    script,
  ]
  const child = spawn(k6, args, { stdio: 'inherit', env: { ...process.env, ...settings } })
  const kill = (signal: NodeJS.Signals) => (): void => void child.kill(signal)
  const timeoutMs = seconds * 1000 + GRACE_MS
  const timers = [
    setTimeout(kill('SIGINT'), timeoutMs),
    setTimeout(kill('SIGKILL'), timeoutMs + SIGKILL_DELAY_MS),
  ]
  // Ignore Ctrl-C here. k6 also receives it and ends its test, and the partial results are then saved.
  const wait = (): void => {}
  process.on('SIGINT', wait)
  const stop = kill('SIGTERM')
  process.on('SIGTERM', stop)
  try {
    return await new Promise<number>((done, fail) => {
      child.once('error', fail)
      child.once('exit', (code) => done(code ?? FAILURE))
    })
  } finally {
    for (const timer of timers) clearTimeout(timer)
    process.off('SIGINT', wait)
    process.off('SIGTERM', stop)
  }
}

process.exit(await main(process.argv.slice(2)))
