// A pool of worker threads that hash files or run file operations. Small jobs for one disk share a message.
// Each disk has its own queues, so an unresponsive one delays no other. Threads start on demand and exit when
// idle. Jobs can complete out of order. The queues are unbounded, so callers must limit their jobs in flight.

import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import {
  BatchQueue,
  type ConcurrencyLimit,
  limitConcurrency,
  limitConcurrencyUnlessSlow,
} from '@skep/runtime/concurrency.ts'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import {
  type FileState,
  type FileStatSnapshot,
  packFileStats,
  statRegularFiles,
  unpackFileState,
} from '../../fs/file-state.ts'
import {
  type FileData,
  type FileJob,
  packFileJob,
  type runFileJob,
  unpackFileData,
} from '../../fs/file-tasks.ts'
import { PerDisk } from '../../fs/mount-points.ts'
import { type HashJob, type Job, type runHashJob, runJobs } from './job.ts'

const MAX_THREADS = Math.min(16, availableParallelism())
/** Idle time after which a thread exits. Each thread uses several megabytes. */
const THREAD_IDLE_TIMEOUT_MS = 3000
const MAX_QUICK_HASH_BYTES = 256 * 1024
const SLOW_BATCH_MS = 1000

/** The size of a job or batch: large enough to amortize its message, and small enough to cancel quickly. */
export const MAX_JOB_FILES = 1000
export const MAX_JOB_BYTES = 8 * 1024 * 1024
/** Starting a thread costs more than the `stat` calls of a smaller batch. */
const MIN_FILES_FOR_THREAD = 250
const MIN_JOBS_FOR_THREAD = 16

type Queue = BatchQueue<Job, unknown>

export class HashPool {
  /** Maximum number of concurrent batches that read or write files on one disk. */
  readonly maxThreads = MAX_THREADS
  private readonly queues = new PerDisk(() => this.newQueue(limitConcurrency(MAX_THREADS)))
  /** For `stat` and small files. A waking torrent must not wait until large torrents have been hashed. */
  private readonly quickQueues = new PerDisk(() => this.newQueue(oneThreadUnlessSlow()))
  /** The threads without a job, and the timers that stop them. */
  private readonly idleThreads = new Map<Worker, NodeJS.Timeout>()
  private readonly unfinishedJobs = new Set<Promise<unknown>>()
  /** Shared with the threads and reused. Copies would pile up on both sides until a garbage collection. */
  private spareDataBuffers: ArrayBufferLike[] = []
  private isClosed = false

  /** Hashes files. Rejects if the pool is closed. */
  hash(job: HashJob): Promise<ReturnType<typeof runHashJob>> {
    const { inputRanges } = job
    const bytes = inputRanges.reduce((sum, { lengthBytes }) => sum + lengthBytes, 0)
    const queues = bytes <= MAX_QUICK_HASH_BYTES ? this.quickQueues : this.queues
    const queue = queues.of(inputRanges.find(({ path }) => path)?.path ?? '')
    return this.run(job, queue, bytes / MAX_JOB_BYTES + inputRanges.length / MAX_JOB_FILES)
  }

  /** Runs a file operation for each path, and returns its results or errors. */
  async runFileTask(
    task: FileJob['task'],
    paths: readonly string[],
    before: readonly (FileStatSnapshot | null)[] = [],
    dataOf?: (index: number) => FileData,
  ) {
    const results: (FileState | null | Error)[] = []
    for (let at = 0; at < paths.length; at += MAX_JOB_FILES) {
      const part = paths.slice(at, at + MAX_JOB_FILES)
      const data = () => (dataOf ? part.map((_, i) => dataOf(at + i)) : [])
      const job = packFileJob(task, part, before.slice(at, at + MAX_JOB_FILES), data(), (bytes) =>
        dataOf ? this.takeDataBuffer(bytes) : new ArrayBuffer(bytes),
      )
      const queue = (task === 'delete' ? this.queues : this.quickQueues).of(part.find(Boolean) ?? '')
      const { after, errors } = await this.run<ReturnType<typeof runFileJob>>(
        job,
        queue,
        part.length / MAX_JOB_FILES,
      )
      if (task === 'read') for (const i of part.keys()) unpackFileData(job, i, dataOf!(at + i))
      if (dataOf) this.spareDataBuffers.push(job.bytes.buffer)
      for (const i of part.keys()) results.push(errors[i] ?? unpackFileState(after, i))
    }
    return results
  }

  /** Like `statRegularFiles`, and cheaper for many files or concurrent calls. */
  statFiles(paths: readonly (string | null)[]): Promise<(FileState | null)[]> {
    return this.runFileTask(
      'stat',
      paths.map((path) => path ?? ''),
    ) as Promise<(FileState | null)[]>
  }

  /** Lets running jobs finish and rejects the queued ones. */
  async close(): Promise<void> {
    this.isClosed = true
    await Promise.allSettled(this.unfinishedJobs)
    await Promise.all([...this.idleThreads.keys()].map((thread) => this.stopThread(thread)))
  }

  private takeDataBuffer(bytes: number): ArrayBufferLike {
    const spare = this.spareDataBuffers.pop()
    return spare && spare.byteLength >= bytes ? spare : new SharedArrayBuffer(2 * bytes)
  }

  private newQueue(limit: ConcurrencyLimit): Queue {
    return new BatchQueue(limit, (jobs, fill) => this.runBatch(jobs, fill))
  }

  private run<T>(job: Job, queue: Queue, fill: number): Promise<T> {
    const result = queue.add(job, fill).finally(() => this.unfinishedJobs.delete(result))
    this.unfinishedJobs.add(result)
    return result as Promise<T>
  }

  private async runBatch(jobs: Job[], fill: number): Promise<unknown[]> {
    const isSmall = jobs.length < MIN_JOBS_FOR_THREAD && fill * MAX_JOB_FILES < MIN_FILES_FOR_THREAD
    if (isSmall && this.idleThreads.size === 0 && jobs.every((job) => 'task' in job && job.task === 'stat'))
      return await Promise.all(
        (jobs as FileJob[]).map(async (job) => ({
          after: packFileStats(await statRegularFiles(job.paths)),
          errors: [],
        })),
      )
    if (this.isClosed) throw new Error('the hash pool is closed')
    // No thread starts once the working directory is deleted. The jobs must still be done.
    return await this.runInThread(jobs).catch(() => runJobs(jobs))
  }

  private async runInThread(jobs: Job[]): Promise<unknown[]> {
    // The thread that worked last takes the job, so that surplus threads stay idle and exit.
    const thread =
      [...this.idleThreads.keys()].at(-1) ?? new Worker(new URL('./thread.ts', import.meta.url), WORKER_FLAGS)
    this.send(thread, jobs)
    // An error ends the thread, so it does not become idle again.
    const [result] = await once(thread, 'message')
    thread.unref()
    this.idleThreads.set(thread, setTimeout(() => this.stopThread(thread), THREAD_IDLE_TIMEOUT_MS).unref())
    return result
  }

  /** Asks a thread to exit. Terminating a thread while it loads native code would crash the process. */
  private async stopThread(thread: Worker): Promise<void> {
    this.spareDataBuffers = []
    this.send(thread, null)
    await once(thread, 'exit')
  }

  private send(thread: Worker, jobs: Job[] | null): void {
    clearTimeout(this.idleThreads.get(thread))
    this.idleThreads.delete(thread)
    thread.ref()
    thread.postMessage(jobs)
  }
}

/** Runs one batch at a time, which saves the memory of further threads, but lets others pass a slow one. */
function oneThreadUnlessSlow(): ConcurrencyLimit {
  const [turns, threads] = [limitConcurrencyUnlessSlow(1, SLOW_BATCH_MS), limitConcurrency(MAX_THREADS)]
  return (task) => turns(() => threads(task))
}
