// A pool of worker threads that hash files or run batches of file operations, up to one per core for
// each disk. Threads start on demand and exit when idle. Jobs can complete out of order. The queue is
// unbounded, so callers must limit their jobs in flight.

import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import {
  type FileState,
  type FileStatSnapshot,
  packFileStats,
  statRegularFiles,
  unpackFileState,
} from '../../fs/file-state.ts'
import { type FileJob, runFileJob } from '../../fs/file-tasks.ts'
import { PerDisk } from '../../fs/mount-points.ts'
import { type HashJob, runHashJob } from './job.ts'

const MAX_THREADS = 16
/** Idle time after which a thread exits. Each thread uses several megabytes. */
const THREAD_IDLE_TIMEOUT_MS = 3000

/** Limits how long a batch of file operations delays other jobs. */
const MAX_CALLS_PER_JOB = 1000
const MIN_STATS_FOR_THREAD = 250

export type Job = HashJob | FileJob

export class HashPool {
  /** Maximum number of concurrent jobs for one disk. */
  readonly maxThreads = Math.min(MAX_THREADS, availableParallelism())
  private readonly limits = new PerDisk(() => limitConcurrency(this.maxThreads))
  /** The threads without a job, and the timers that stop them. */
  private readonly idleThreads = new Map<Worker, NodeJS.Timeout>()
  private readonly jobs = new Set<Promise<unknown>>()
  private isClosed = false

  /**
   * Runs a job for files on the disk of `folder`. They must stay open until the promise settles. Rejects if
   * the pool is closed.
   */
  hash(job: HashJob, folder = ''): Promise<Uint8Array> {
    return this.run(job, runHashJob, folder)
  }

  /** Runs a file operation for each path, and returns its results or errors. */
  async runFileTask(
    task: FileJob['task'],
    paths: readonly string[],
    before: readonly (FileStatSnapshot | null)[] = [],
    writes: FileJob['writes'] = [],
  ) {
    const results: (FileState | null | Error)[] = []
    for (let at = 0; at < paths.length; at += MAX_CALLS_PER_JOB) {
      const part = <T>(all: readonly T[]) => all.slice(at, at + MAX_CALLS_PER_JOB)
      const job = { task, paths: part(paths), before: packFileStats(part(before)), writes: part(writes) }
      const { after, errors } = await this.run(job, runFileJob, paths.find(Boolean))
      for (const i of job.paths.keys()) results.push(errors[i] ?? unpackFileState(after, i))
    }
    return results
  }

  /** Like `statRegularFiles`, and cheaper for many files. */
  statFiles(paths: readonly (string | null)[]): Promise<(FileState | null)[]> {
    if (paths.length < MIN_STATS_FOR_THREAD) return statRegularFiles(paths)
    return this.runFileTask(
      'stat',
      paths.map((path) => path ?? ''),
    ) as Promise<(FileState | null)[]>
  }

  /** Lets running jobs finish and rejects the queued ones. */
  async close(): Promise<void> {
    this.isClosed = true
    await Promise.allSettled(this.jobs)
    await Promise.all([...this.idleThreads.keys()].map((thread) => this.stopThread(thread)))
  }

  private run<J extends Job, T>(job: J, runHere: (job: J) => T, path = ''): Promise<T> {
    const result = this.limits.of(path)(() => {
      if (this.isClosed) throw new Error('the hash pool is closed')
      // No thread starts once the working directory is deleted. The job must still be done.
      return this.runInThread<T>(job).catch(() => runHere(job))
    })
    this.jobs.add(result)
    return result.finally(() => this.jobs.delete(result))
  }

  private async runInThread<T>(job: Job): Promise<T> {
    const [thread = new Worker(new URL('./thread.ts', import.meta.url), WORKER_FLAGS)] =
      this.idleThreads.keys()
    this.send(thread, job)
    // An error ends the thread, so it does not become idle again.
    const [result] = await once(thread, 'message')
    thread.unref()
    this.idleThreads.set(thread, setTimeout(() => this.stopThread(thread), THREAD_IDLE_TIMEOUT_MS).unref())
    return result
  }

  /** Asks a thread to exit. Terminating a thread while it loads native code would crash the process. */
  private async stopThread(thread: Worker): Promise<void> {
    this.send(thread, null)
    await once(thread, 'exit')
  }

  private send(thread: Worker, job: Job | null): void {
    clearTimeout(this.idleThreads.get(thread))
    this.idleThreads.delete(thread)
    thread.ref()
    thread.postMessage(job)
  }
}
