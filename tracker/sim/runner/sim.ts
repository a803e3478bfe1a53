// The simulator's entry point. Runs seeds and prints the totals, with details and replay commands for
// failures. Seeds start at 1, or with `--hours` at a number derived from the current time.

import { runSimulationsInParallel } from './jobs.ts'
import {
  describeFailure,
  parseSimulatorArguments,
  RunTotals,
  runOptionsForSeed,
  type SimOptions,
  USAGE,
} from './options.ts'

/** Number of failures shown in full. Later ones show only the seed and the violation. */
const MAX_FAILURES_SHOWN_IN_FULL = 3
/** Interval between progress reports. On a terminal, each overwrites the previous one. */
const PROGRESS_REPORT_INTERVAL_MS = process.stdout.isTTY ? 500 : 30_000

function printLine(text: string): void {
  process.stdout.write(`${text}\n`)
}

async function runSeedsAndPrintSummary(o: SimOptions): Promise<number> {
  const totals = new RunTotals()
  const began = performance.now()
  const seconds = (): number => (performance.now() - began) / 1000
  const line = (): string =>
    `${totals.formatProgress(seconds())}${o.soakHours > 0 ? '' : ` of ${o.seedCount}`}`
  let started = 0
  let stopped = false
  let lastProgressMs = began
  process.once('SIGINT', () => {
    stopped = true
  })
  const clear = (): void => void (process.stdout.isTTY && process.stdout.write('\r\x1b[K'))
  const progress = (): void => {
    if (performance.now() < lastProgressMs + PROGRESS_REPORT_INTERVAL_MS) return
    lastProgressMs = performance.now()
    if (process.stdout.isTTY) process.stdout.write(`\r\x1b[K${line()}`)
    else printLine(line())
  }
  await runSimulationsInParallel(o.workerCount, {
    nextRunOptions: () => {
      const more = o.soakHours > 0 ? seconds() < o.soakHours * 3600 : started < o.seedCount
      if (stopped || !more) return null
      return {
        ...runOptionsForSeed(o, o.firstSeed + started++),
        printTraceLine: o.printsEveryEvent ? printLine : null,
      }
    },
    onRunFinished: (run, outcome) => {
      totals.add(run, outcome)
      progress()
      if (outcome.firstViolation === null) return
      clear()
      if (totals.failedRuns.length <= MAX_FAILURES_SHOWN_IN_FULL) printLine(describeFailure(run, outcome))
      else printLine(`FAILED  seed ${run.seed}: ${outcome.firstViolation.split('\n')[0]}`)
    },
  })
  clear()
  for (const text of totals.formatSummary(o, seconds())) printLine(text)
  return totals.failedRuns.length === 0 ? 0 : 1
}

async function main(): Promise<number> {
  let options: SimOptions | null
  try {
    options = parseSimulatorArguments(process.argv.slice(2), Date.now() / 1000)
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\nRun \`npm run sim -- tracker --help\` for usage.\n`)
    return 2
  }
  if (options !== null) return runSeedsAndPrintSummary(options)
  process.stdout.write(USAGE)
  return 0
}

if (import.meta.main) process.exitCode = await main()
