// The main thread's pool of TLS workers. It grows when handshakes queue up, and shrinks when its workers have
// little to do. A worker that exits takes only its own connections with it.

import { Worker } from 'node:worker_threads'
import { closeDescriptor } from '@skep/native/sockets.ts'
import type { Certificate } from '@skep/runtime/tls/certificates.ts'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import {
  ADOPTED_COUNT,
  CLOSED_COUNT,
  type LentConnection,
  type TlsCommand,
  type TlsEvent,
} from './messages.ts'

/** Maximum number of connections on their way to one worker. The others wait in the fair queue. */
const MAX_CONNECTIONS_IN_TRANSIT = 16
/** The first worker is needed while the workers together use this many cores. */
const MIN_BUSY_CORES = 0.1
/** Each further one is needed if they use this much more. */
const BUSY_CORES_PER_WORKER = 0.5
/** A worker that was not needed for this long gets no more connections, and ends with its last one. */
const IDLE_TIMEOUT_MS = 30_000
const RESTART_DELAY_MS = 5000
const WORKER_HEAP_LIMITS = { maxYoungGenerationSizeMb: 24 }

export type TlsWorkerOptions = {
  /** Returns the number of workers for which there are cores and memory. It can change at any time. */
  readonly readLimit: () => number
  /** For tests: this many workers run from the start, whatever the load and the limit. */
  readonly forcedCount?: number
  /** Called with the reason if a worker fails. */
  readonly onError: (error: unknown) => void
}

type PoolOwner = {
  /** Called when waiting handshakes may be able to start. */
  onRoom(): void
  onHandshakeFailed(): void
}

export class TlsWorkers {
  private readonly options: TlsWorkerOptions
  private readonly owner: PoolOwner
  private readonly workers: TlsWorker[] = []
  private limit = 0
  /** False once the limit is a second old. Reading it takes system calls, so a quiet replica does not. */
  private isLimitCurrent = false
  private noStartBeforeMs = 0
  private lastCheck = { atMs: 0, busyMs: 0 }
  private busyMs = 0
  private busyMsPerAllowedWorker = 0

  constructor(options: TlsWorkerOptions, owner: PoolOwner) {
    this.options = options
    this.owner = owner
  }

  /** The number of workers that have started and not yet ended. */
  get size(): number {
    return this.workers.filter(({ isReady }) => isReady).length
  }

  /** The number of connections that the workers hold. */
  get lentCount(): number {
    return this.workers.reduce((sum, { openCount }) => sum + openCount, 0)
  }

  /** Returns the worker that is next to get a connection. It may have no room. */
  leastBusy(): TlsWorker | undefined {
    let best: TlsWorker | undefined
    for (const worker of this.workers)
      if (worker.isReady && !worker.isRetired && worker.inTransitCount < (best?.inTransitCount ?? Infinity))
        best = worker
    return best
  }

  /** Calls the owner's `onRoom` as soon as one of the workers has room. */
  awaitRoom(): void {
    for (const worker of this.workers) if (worker.isReady && !worker.isRetired) void worker.awaitRoom()
  }

  /** Adds a worker if the limit allows it and none is starting. */
  grow(nowMs: number): void {
    const { workers } = this
    if (nowMs < this.noStartBeforeMs || workers.some(({ isReady }) => !isReady)) return
    const retired = workers.slice(0, this.currentLimit()).find(({ isRetired }) => isRetired)
    if (retired !== undefined) Object.assign(retired, { isRetired: false, neededAtMs: nowMs })
    else if (workers.length < this.limit) this.startWorker(nowMs)
  }

  /** Retires and ends the workers that are not needed. Call it once per second. */
  check(nowMs: number): void {
    const { forcedCount = 0 } = this.options
    this.isLimitCurrent = false
    this.measure()
    const busyCores = (this.busyMs - this.lastCheck.busyMs) / (nowMs - this.lastCheck.atMs)
    this.lastCheck = { atMs: nowMs, busyMs: this.busyMs }
    for (const [i, worker] of [...this.workers].entries()) {
      if (i < forcedCount || busyCores > MIN_BUSY_CORES + i * BUSY_CORES_PER_WORKER) worker.neededAtMs = nowMs
      worker.isRetired ||= i >= this.currentLimit() || nowMs - worker.neededAtMs > IDLE_TIMEOUT_MS
      if (worker.isRetired && worker.openCount === 0) void worker.stop()
    }
    if (this.workers.length < forcedCount) this.grow(nowMs)
  }

  /**
   * Returns the time in which the workers had nothing to do, as an average over all that the limit allows.
   * One that has not started is idle.
   */
  idleMs(nowMs: number): number {
    this.measure()
    return nowMs - this.busyMsPerAllowedWorker
  }

  /** Resolves when all workers have passed on the input that has arrived so far. */
  async flush(): Promise<void> {
    await Promise.all(this.workers.map((worker) => worker.flush()))
  }

  async stop(): Promise<void> {
    this.noStartBeforeMs = Number.POSITIVE_INFINITY
    await Promise.all(this.workers.map((worker) => worker.stop()))
  }

  private currentLimit(): number {
    if (!this.isLimitCurrent) this.limit = this.options.forcedCount ?? this.options.readLimit()
    this.isLimitCurrent = true
    return this.limit
  }

  private measure(): void {
    const busyMs = this.workers.reduce((sum, worker) => sum + worker.takeBusyMs(), 0)
    this.busyMs += busyMs
    this.busyMsPerAllowedWorker += busyMs / Math.max(1, this.limit)
  }

  private startWorker(nowMs: number): void {
    const onFailure = (error: unknown): void => {
      this.noStartBeforeMs = Math.max(this.noStartBeforeMs, this.lastCheck.atMs + RESTART_DELAY_MS)
      this.options.onError(error)
    }
    try {
      const worker = new TlsWorker(this.owner, nowMs, (error) => {
        this.workers.splice(this.workers.indexOf(worker), 1)
        if (error !== null) onFailure(error)
        this.owner.onRoom()
      })
      this.workers.push(worker)
    } catch (error) {
      onFailure(error)
    }
  }
}

class TlsWorker {
  /** False while it starts or stops. */
  isReady = false
  isRetired = false
  neededAtMs: number
  private readonly owner: PoolOwner
  private readonly counters = new Int32Array(new SharedArrayBuffer(8))
  private readonly thread = new Worker(new URL('./worker.ts', import.meta.url), {
    ...WORKER_FLAGS,
    workerData: this.counters,
    name: 'tls',
    resourceLimits: WORKER_HEAP_LIMITS,
  })
  /** It wraps around like the shared counters. */
  private sentCount = 0
  /** The connections that were sent last, newest first. They include all that are in transit. */
  private readonly lastSent: LentConnection[] = []
  private readonly unsent: LentConnection[] = []
  private sentCertificate: Certificate | null = null
  private readonly flushCallbacks: (() => void)[] = []
  private isAwaitingRoom = false
  private isStopping = false
  private reportedBusyMs = 0

  /** `onExit` gets null after `stop`, and otherwise the reason. */
  constructor(owner: PoolOwner, nowMs: number, onExit: (error: unknown) => void) {
    this.owner = owner
    this.neededAtMs = nowMs
    let failure: unknown
    this.thread.on('message', (event: TlsEvent) => this.onEvent(event))
    this.thread.on('error', (error) => (failure = error))
    this.thread.on('exit', (code) => {
      // Node.js has closed the sockets of the thread.
      for (const { clientFd, plaintextFd } of this.lastSent.slice(0, this.inTransitCount))
        for (const fd of [clientFd, plaintextFd]) closeDescriptor(fd)
      for (const callback of this.flushCallbacks) callback()
      onExit(this.isStopping ? null : (failure ?? new Error(`the thread exited with code ${code}`)))
    })
  }

  get inTransitCount(): number {
    return (this.sentCount - Atomics.load(this.counters, ADOPTED_COUNT)) | 0
  }

  get openCount(): number {
    return (this.sentCount - Atomics.load(this.counters, CLOSED_COUNT)) | 0
  }

  get hasRoom(): boolean {
    return this.inTransitCount < MAX_CONNECTIONS_IN_TRANSIT
  }

  /** Gives the worker both descriptors. It must have room. */
  lend(connection: LentConnection, certificate: Certificate): void {
    if (certificate !== this.sentCertificate) this.send({ kind: 'certificate', pem: certificate.pem })
    this.sentCertificate = certificate
    this.sentCount = (this.sentCount + 1) | 0
    if (this.lastSent.unshift(connection) > MAX_CONNECTIONS_IN_TRANSIT) this.lastSent.pop()
    // Each message wakes the thread, so those of one batch travel together.
    if (this.unsent.push(connection) === 1)
      queueMicrotask(() => this.send({ kind: 'connections', connections: this.unsent.splice(0) }))
  }

  async awaitRoom(): Promise<void> {
    if (this.isAwaitingRoom) return
    this.isAwaitingRoom = true
    await Atomics.waitAsync(this.counters, ADOPTED_COUNT, this.sentCount - MAX_CONNECTIONS_IN_TRANSIT).value
    this.isAwaitingRoom = false
    this.owner.onRoom()
  }

  flush(): Promise<void> {
    this.send({ kind: 'flush' })
    return new Promise((resolve) => this.flushCallbacks.push(resolve))
  }

  /** Returns the time since the last call in which the thread worked, was throttled or waited for a CPU. */
  takeBusyMs(): number {
    const before = this.reportedBusyMs
    const { active, idle } = this.thread.performance.eventLoopUtilization()
    // For a thread that is ending, Node.js reports an idle time of -1, and its whole life as active.
    if (idle >= 0) this.reportedBusyMs = Math.max(before, active)
    return this.reportedBusyMs - before
  }

  async stop(): Promise<void> {
    this.isStopping = true
    this.isReady = false
    await this.thread.terminate()
  }

  private send(command: TlsCommand): void {
    this.thread.postMessage(command)
  }

  private onEvent(event: TlsEvent): void {
    if (event === 'ready') this.isReady = !this.isStopping
    else if (event === 'flushed') this.flushCallbacks.shift()!()
    else this.owner.onHandshakeFailed()
  }
}
