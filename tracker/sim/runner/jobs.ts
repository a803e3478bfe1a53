// Runs many seeds in parallel worker processes, each of which takes the next seed when it finishes one. If a
// worker crashes, its current seed is reported as failed.

import { type ChildProcess, fork } from 'node:child_process'
import type { RunOptions, SimulationResult } from './run.ts'
import { runSimulation } from './run.ts'

export type SimulationRunQueue = {
  /** Returns the options of the next simulation run, or null if there are no more. */
  readonly nextRunOptions: () => RunOptions | null
  readonly onRunFinished: (run: RunOptions, outcome: SimulationResult) => void
}

/** V8 semi-space size of a worker. Most of a run's allocations are short-lived. */
const V8_SEMI_SPACE_MB = 32
/**
 * Makes glibc map large allocations instead of reusing and zeroing freed memory (mallopt(3)). Every simulated
 * start allocates a table whose pages are mostly never touched.
 */
const WORKER_ENVIRONMENT = { ...process.env, MALLOC_MMAP_THRESHOLD_: String(1 << 20) }

/** Executes all simulation runs in the queue on `jobs` worker processes, or in this process if that is 1. */
export async function runSimulationsInParallel(jobs: number, job: SimulationRunQueue): Promise<void> {
  if (jobs === 1) {
    for (let run = job.nextRunOptions(); run !== null; run = job.nextRunOptions())
      job.onRunFinished(run, await runSimulation(run))
    return
  }
  await Promise.all(Array.from({ length: jobs }, () => runQueueInChildProcess(job)))
}

/** Feeds runs to one worker process, and starts a new one if it crashes. */
async function runQueueInChildProcess(job: SimulationRunQueue): Promise<void> {
  let child: ChildProcess | null = null
  for (let run = job.nextRunOptions(); run !== null; run = job.nextRunOptions()) {
    child ??= fork(import.meta.filename, [], {
      serialization: 'advanced',
      env: WORKER_ENVIRONMENT,
      execArgv: [`--max-semi-space-size=${V8_SEMI_SPACE_MB}`],
    })
    const outcome = await runOneSeedInChild(child, run)
    job.onRunFinished(run, outcome)
    if (!child.connected) child = null
  }
  child?.disconnect()
}

function runOneSeedInChild(child: ChildProcess, run: RunOptions): Promise<SimulationResult> {
  return new Promise((resolve) => {
    const onOutcome = (outcome: SimulationResult): void => {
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
}

function crashedOutcome(firstViolation: string): SimulationResult {
  return {
    firstViolation,
    faultPlanDescription: 'the fault plan is unknown',
    trace: [],
    traceHash: 0,
    eventCount: 0,
    responseCount: 0,
    committedChangeCount: 0,
    faultCount: 0,
    eventCountsByKind: new Map(),
    simulatedMs: 0,
    recoveryMs: 0,
    longestJoinGapMs: 0,
  }
}

// Entry point of the worker process.
if (import.meta.main) {
  // Ctrl-C signals the whole process group, but the parent still wants the current run's result.
  process.on('SIGINT', () => {})
  // Exit when the parent is gone.
  process.on('disconnect', () => process.exit())
  process.on(
    'message',
    (run: RunOptions) => void runSimulation(run).then((outcome) => process.send!(outcome)),
  )
}
