// The processes that run seeds for the search (lib/testing/sim/simulator.ts is their side). One process
// serves all modes of its simulator, because its first runs are slow until V8 has optimized the code.

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { UsageError } from '@skep/runtime/command.ts'
import { USAGE } from '@skep/runtime/exit-codes.ts'
import { LARGE_INITIAL_HEAP_FLAG, MAP_LARGE_ALLOCATIONS } from '@skep/testing/harness/environment.ts'
import { withTimeout } from '@skep/testing/harness/wait.ts'
import type { WorkerResponse } from '@skep/testing/sim/simulator.ts'

/** A run that takes longer is assumed to hang. */
const RUN_TIMEOUT_MS = 20 * 60_000
/** Most of a run's allocations are short-lived. */
const LARGE_YOUNG_GENERATION_FLAG = '--max-semi-space-size=32'

export class WorkerPool implements Disposable {
  /** True once the pool is disposed, which also fails the runs in progress. */
  isClosed = false
  private readonly workers = new Set<ChildProcess>()
  private readonly idleWorkersByProgram = new Map<string, ChildProcess[]>()

  /**
   * Runs one command line of a simulator. A crash or a hang counts as its violation. Throws UsageError if the
   * simulator rejects the arguments.
   */
  async run(program: string, args: readonly string[]): Promise<WorkerResponse> {
    const idleWorkers = this.idleWorkersByProgram.getOrInsert(program, [])
    const worker = idleWorkers.pop() ?? this.start(program)
    const response = await responseTo(worker, args)
    if (response.isWorkerReusable) idleWorkers.push(worker)
    else worker.kill()
    if (worker.exitCode === USAGE) throw new UsageError(`invalid options: ${args.join(' ')}`)
    return response
  }

  [Symbol.dispose](): void {
    this.isClosed = true
    for (const worker of this.workers) worker.kill()
  }

  private start(program: string): ChildProcess {
    const env = { ...process.env, ...MAP_LARGE_ALLOCATIONS }
    const worker = fork(program, [], {
      execArgv: [LARGE_INITIAL_HEAP_FLAG, LARGE_YOUNG_GENERATION_FLAG],
      env,
    })
    this.workers.add(worker)
    return worker.on('exit', () => this.workers.delete(worker))
  }
}

async function responseTo(worker: ChildProcess, args: readonly string[]): Promise<WorkerResponse> {
  const done = new AbortController()
  const response = once(worker, 'message', done).then(([message]) => message as WorkerResponse)
  const exit = once(worker, 'exit', done).then(([code, signal]) => {
    throw new Error(`the process exited with ${signal ?? `code ${code}`}`)
  })
  worker.send(args)
  try {
    return await withTimeout('the run', RUN_TIMEOUT_MS, Promise.race([response, exit]))
  } catch (error) {
    return { violation: (error as Error).message, cpuSeconds: 0, isWorkerReusable: false }
  } finally {
    done.abort()
  }
}
