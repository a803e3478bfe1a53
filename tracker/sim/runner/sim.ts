// The simulator's entry point. Runs seeds and prints the totals, with details and replay commands for
// failures. Seeds start at 1, or with `--hours` at a number derived from the current time.

import { runJobs } from './jobs.ts'
import {
  describeFailure,
  RunTotals,
  readOptions,
  runOptionsForSeed,
  type SimOptions,
  USAGE,
} from './options.ts'

/** Number of failures shown in full. Later ones show only the seed and the violation. */
const MAX_FAILURES_SHOWN_IN_FULL = 3
/** Interval between progress reports. On a terminal, each overwrites the previous one. */
const PROGRESS_INTERVAL_MS = process.stdout.isTTY ? 500 : 30_000

const print = (text: string): void => void process.stdout.write(`${text}\n`)

const simulate = async (o: SimOptions): Promise<number> => {
  const totals = new RunTotals()
  const began = performance.now()
  const seconds = (): number => (performance.now() - began) / 1000
  const line = (): string => `${totals.formatProgress(seconds())}${o.hours > 0 ? '' : ` of ${o.seeds}`}`
  let started = 0
  let stopped = false
  let lastProgressMs = began
  process.once('SIGINT', () => {
    stopped = true
  })
  const clear = (): void => void (process.stdout.isTTY && process.stdout.write('\r\x1b[K'))
  const progress = (): void => {
    if (performance.now() < lastProgressMs + PROGRESS_INTERVAL_MS) return
    lastProgressMs = performance.now()
    if (process.stdout.isTTY) process.stdout.write(`\r\x1b[K${line()}`)
    else print(line())
  }
  await runJobs(o.jobs, {
    next: () => {
      const more = o.hours > 0 ? seconds() < o.hours * 3600 : started < o.seeds
      if (stopped || !more) return null
      return { ...runOptionsForSeed(o, o.from + started++), print: o.trace ? print : null }
    },
    done: (run, outcome) => {
      totals.add(run, outcome)
      progress()
      if (outcome.violation === null) return
      clear()
      if (totals.failed.length <= MAX_FAILURES_SHOWN_IN_FULL) print(describeFailure(run, outcome))
      else print(`FAILED  seed ${run.seed}: ${outcome.violation.split('\n')[0]}`)
    },
  })
  clear()
  for (const text of totals.formatSummary(o, seconds())) print(text)
  return totals.failed.length === 0 ? 0 : 1
}

const main = async (): Promise<number> => {
  let options: SimOptions | null
  try {
    options = readOptions(process.argv.slice(2), Date.now() / 1000)
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\nRun \`npm run sim -- tracker --help\` for usage.\n`)
    return 2
  }
  if (options !== null) return simulate(options)
  process.stdout.write(USAGE)
  return 0
}

if (import.meta.main) process.exitCode = await main()
