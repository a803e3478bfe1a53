// A pool of worker threads that read and hash files, up to one per core. Threads start on demand and exit
// when idle. Jobs can complete out of order. The queue is unbounded, so callers must limit their jobs in
// flight.

import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import type { ConcatenatedPieceHashes, HashJob } from './job.ts'

const MAX_THREADS = 16
/** Idle time after which a thread exits. Each thread uses several megabytes. */
const THREAD_IDLE_TIMEOUT_MS = 3000

type HashThread = {
  readonly worker: Worker
  onResult: ((hashes: ConcatenatedPieceHashes | Error) => void) | null
  idleExitTimer: NodeJS.Timeout | null
}
type QueuedJob = {
  readonly job: HashJob
  readonly onResult: (hashes: ConcatenatedPieceHashes | Error) => void
}

const closedError = (): Error => new Error('the hash pool is closed')

export class HashPool {
  /** Maximum number of concurrent jobs. */
  readonly maxThreads: number
  private readonly threads = new Set<HashThread>()
  private readonly queuedJobs: QueuedJob[] = []
  private isClosed = false

  constructor(maxThreads = Math.min(MAX_THREADS, availableParallelism())) {
    this.maxThreads = maxThreads
  }

  /** Runs a job. Its files must stay open until the promise settles. Rejects if the pool is closed. */
  hash(job: HashJob): Promise<ConcatenatedPieceHashes> {
    if (this.isClosed) return Promise.reject(closedError())
    return new Promise((resolve, reject) => {
      const onResult = (hashes: ConcatenatedPieceHashes | Error): void => {
        if (hashes instanceof Error) reject(hashes)
        else resolve(hashes)
      }
      this.queuedJobs.push({ job, onResult })
      this.dispatchNextJob([...this.threads].find((thread) => thread.onResult === null) ?? this.spawnThread())
    })
  }

  /** Lets running jobs finish and rejects the queued ones. */
  async close(): Promise<void> {
    this.isClosed = true
    for (const { onResult } of this.queuedJobs.splice(0)) onResult(closedError())
    await Promise.all([...this.threads].map((thread) => this.stopThread(thread)))
  }

  /** Asks a thread to exit. Terminating a thread while it loads native code would crash the process. */
  private async stopThread(thread: HashThread): Promise<void> {
    const { worker, idleExitTimer } = thread
    // Remove the thread from the pool first, so that it gets no new jobs.
    this.threads.delete(thread)
    if (idleExitTimer !== null) clearTimeout(idleExitTimer)
    worker.ref()
    worker.postMessage(null)
    await new Promise((done) => worker.once('exit', done))
  }

  private spawnThread(): HashThread | undefined {
    if (this.threads.size >= this.maxThreads) return undefined
    const worker = new Worker(new URL('./thread.ts', import.meta.url), WORKER_FLAGS)
    const thread: HashThread = { worker, onResult: null, idleExitTimer: null }
    this.threads.add(thread)
    worker.unref()
    worker.on('message', (hashes: ConcatenatedPieceHashes) => {
      const onResult = thread.onResult
      thread.onResult = null
      onResult?.(hashes)
      this.dispatchNextJob(thread)
    })
    const ended = (error: Error): void => {
      this.threads.delete(thread)
      thread.onResult?.(error)
      thread.onResult = null
      if (this.queuedJobs.length > 0 && this.threads.size === 0) this.dispatchNextJob(this.spawnThread())
    }
    worker.on('error', ended)
    worker.on('exit', () => ended(new Error('a hashing thread exited unexpectedly')))
    return thread
  }

  private dispatchNextJob(thread: HashThread | undefined): void {
    if (thread === undefined || thread.onResult !== null || !this.threads.has(thread)) return
    if (thread.idleExitTimer !== null) clearTimeout(thread.idleExitTimer)
    thread.idleExitTimer = null
    const queued = this.queuedJobs.shift()
    if (queued === undefined) {
      thread.worker.unref()
      thread.idleExitTimer = setTimeout(() => void this.stopThread(thread), THREAD_IDLE_TIMEOUT_MS).unref()
      return
    }
    thread.onResult = queued.onResult
    thread.worker.ref()
    thread.worker.postMessage(queued.job)
  }
}
