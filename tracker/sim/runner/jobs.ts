// Runs many seeds in parallel worker processes, each of which takes the next seed when it finishes one. If a
// worker crashes, its current seed is reported as failed.

import { type ChildProcess, fork } from 'node:child_process'
import type { Outcome, RunOptions } from './run.ts'
import { runSeed } from './run.ts'

export type Job = {
  /** Returns the options of the next simulation run, or null if there are no more. */
  readonly next: () => RunOptions | null
  readonly done: (run: RunOptions, outcome: Outcome) => void
}

/** V8 semi-space size of a worker. Most of a run's allocations are short-lived. */
const YOUNG_GENERATION_MB = 32

/** Executes all runs from `next` with `jobs` workers. With one job, runs them in this process. */
export const runJobs = async (jobs: number, job: Job): Promise<void> => {
  if (jobs === 1) {
    for (let run = job.next(); run !== null; run = job.next()) job.done(run, await runSeed(run))
    return
  }
  await Promise.all(Array.from({ length: jobs }, () => runInChildProcess(job)))
}

/** Feeds runs to one worker process, and starts a new one if it crashes. */
const runInChildProcess = async (job: Job): Promise<void> => {
  let child: ChildProcess | null = null
  for (let run = job.next(); run !== null; run = job.next()) {
    child ??= fork(import.meta.filename, [], {
      serialization: 'advanced',
      execArgv: [`--max-semi-space-size=${YOUNG_GENERATION_MB}`],
    })
    const outcome = await runInChild(child, run)
    job.done(run, outcome)
    if (!child.connected) child = null
  }
  child?.disconnect()
}

const runInChild = (child: ChildProcess, run: RunOptions): Promise<Outcome> =>
  new Promise((resolve) => {
    const onOutcome = (outcome: Outcome): void => {
      child.off('exit', ended)
      resolve(outcome)
    }
    const ended = (code: number | null, signal: string | null): void => {
      child.off('message', onOutcome)
      if (child.connected) child.disconnect()
      resolve(crashedOutcome(`the worker process exited: ${signal ?? `code ${code}`}`))
    }
    child.once('message', onOutcome as (message: unknown) => void)
    child.once('exit', ended)
    child.send(run)
  })

const crashedOutcome = (violation: string): Outcome => ({
  violation,
  plan: 'the fault plan is unknown',
  trace: [],
  hash: 0,
  events: 0,
  responses: 0,
  changes: 0,
  faults: 0,
  counts: new Map(),
  ms: 0,
  recoveryMs: 0,
})

// Entry point of the worker process.
if (import.meta.main) {
  // Ctrl-C signals the whole process group, but the parent still wants the current run's result.
  process.on('SIGINT', () => {})
  // Exit when the parent is gone.
  process.on('disconnect', () => process.exit())
  process.on('message', (run: RunOptions) => void runSeed(run).then((outcome) => process.send!(outcome)))
}
