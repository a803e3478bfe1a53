// Main-thread side of the health port. Starts the health thread and replies to its status requests.

import { Worker } from 'node:worker_threads'
import { repeatEvery } from '@skep/runtime/periodic.ts'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import { ListenError } from '../../frontend/http/listen-error.ts'
import { monotonicMs } from '../../threads/state.ts'
import { MAIN_THREAD_PERIODS_MS } from '../../threads/timers.ts'
import type {
  HealthOptions,
  HealthThreadData,
  HealthThreadMessage,
  LivenessAndReadiness,
  StatsPath,
  StatsReply,
} from './messages.ts'

export type HealthServer = {
  readonly port: number
  /** Resolves with the error if the health thread ends unexpectedly. */
  readonly threadFailure: Promise<Error>
  close(): Promise<void>
}

/**
 * Heap limits of the health thread, in MiB. They are small because the thread serves only a few requests per
 * minute.
 */
const WORKER_HEAP_LIMITS = { maxYoungGenerationSizeMb: 1, maxOldGenerationSizeMb: 32 }

/**
 * Starts the health thread. `probes` is called for each probe and once per second. `renderStats` returns the
 * body of /stats or /metrics. Rejects with a ListenError if the port cannot be opened.
 */
export async function startHealthServer(
  options: HealthOptions,
  probes: () => LivenessAndReadiness,
  renderStats: (path: StatsPath) => Promise<string | null> = async () => null,
): Promise<HealthServer> {
  const heartbeatAtMs = new Float64Array(new SharedArrayBuffer(8)).fill(monotonicMs())
  const worker = new Worker(new URL('./thread.ts', import.meta.url), {
    ...WORKER_FLAGS,
    workerData: { ...options, heartbeatAtMs } satisfies HealthThreadData,
    name: 'health',
    resourceLimits: WORKER_HEAP_LIMITS,
  })
  let closing = false
  const ended = new Promise<Error>((resolve) => {
    worker.once('error', (cause) => resolve(new Error('the health thread failed', { cause })))
    worker.once('exit', () => closing || resolve(new Error('the health thread exited unexpectedly')))
  })
  let sent = ''
  // The health thread needs recent results in case this thread is too busy to reply. Only changes wake it.
  const sendResults = (isRequested: boolean): void => {
    const results = probes()
    if (isRequested || JSON.stringify(results) !== sent) worker.postMessage(results)
    sent = JSON.stringify(results)
    heartbeatAtMs[0] = monotonicMs()
  }
  const stopHeartbeat = repeatEvery(MAIN_THREAD_PERIODS_MS.heartbeat, () => sendResults(false))
  const close = async (): Promise<void> => {
    closing = true
    stopHeartbeat()
    await worker.terminate()
  }
  const opened = new Promise<number>((resolve, reject) => {
    worker.on('message', (message: HealthThreadMessage) => {
      if (message.kind === 'statusRequest') sendResults(true)
      else if (message.kind === 'statsRequest')
        void renderStats(message.path)
          .catch(() => null)
          .then((body) => worker.postMessage({ path: message.path, body } satisfies StatsReply))
      else if (message.kind === 'open') resolve(message.port)
      else reject(new ListenError(message.code, message.host, message.port, 'health-port'))
    })
    void ended.then(reject)
  })
  try {
    return { port: await opened, threadFailure: ended, close }
  } catch (error) {
    await close()
    throw error
  }
}
