// Entry point and main loop of a UDP worker thread. It owns one socket per listening address and sleeps in
// poll(2) on those and its eventfd, or in the event loop if native sockets are unavailable. An exception ends
// the thread and with it the process.

import { writeFileSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { ConnectionIds } from '../../swarm/credentials/connection-id.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import { Store } from '../../swarm/table/store.ts'
import { OutcomeRing } from '../../threads/outcome.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { Control, monotonicMs, STOPPING } from '../../threads/state.ts'
import { LocalPeers } from './filter/local-peers.ts'
import { SenderFilter } from './filter/sender-filter.ts'
import { WakeupCoalescer } from './poll-delay.ts'
import { PacketHandler } from './protocol/packet.ts'
import { PendingCommits } from './protocol/pending.ts'
import { ProxiedPort } from './protocol/proxied.ts'
import { countsOf, SLEEPS, XDP_QUEUES_NOW } from './socket/counters.ts'
import type { EventSocket } from './socket/dgram.ts'
import { openAll } from './socket/open.ts'
import { ROUTE_WORDS } from './socket/slots.ts'
import { UdpOpenError, type UdpSocket } from './socket/socket.ts'
import { MAX_SLEEP_MS, WorkerLoop } from './worker-loop.ts'
import type { UdpWorkerConfig, UdpWorkerStartup } from './worker-messages.ts'
import { NO_XDP, type OpenXdpQueues } from './xdp/assignment.ts'

/** How long to yield the core to the replica thread when it is writing a requested swarm, in microseconds. */
const WRITER_YIELD_MICROSECONDS = 50
/** Sleep between iterations while draining before exit, in milliseconds. */
const DRAIN_SLEEP_MS = 5

function createLoop(
  config: UdpWorkerConfig,
  opened: readonly UdpSocket[],
  proxied: UdpSocket | null,
  outcomes: OutcomeRing,
  coalescer: WakeupCoalescer,
): WorkerLoop {
  const { limits, producer } = config
  const store = new Store(config.store)
  const ring = new ChangeRing(producer.changes)
  const refreshes = new WordRing(producer.refreshes)
  const counts = countsOf(config.counters)
  const sockets = [...opened]
  if (proxied !== null) {
    const parts = {
      listener: config.proxied!,
      counts,
      maxResponseBytes: limits.maxResponseBytes,
      now: monotonicMs,
    }
    const { direct, group } = new ProxiedPort({ socket: proxied, ...parts })
    sockets.push(direct, group)
  }
  const senderFilter = new SenderFilter(counts, store, { ...limits, ...config })
  const pending = new PendingCommits(ring.slots, ring.tail, proxied === null ? 0 : ROUTE_WORDS)
  const packets = new PacketHandler({
    store,
    announcer: new Announcer(store, config.seed),
    ids: new ConnectionIds(store),
    ring,
    refreshes,
    pending,
    counts,
    seed: ~config.seed,
    maxResponseBytes: limits.maxResponseBytes,
    requestTimeoutMs: limits.requestTimeoutMs,
    rateLimiter: senderFilter.rateLimiter,
  })
  return new WorkerLoop({
    sockets,
    packets,
    pending,
    ring,
    refreshes,
    outcomes,
    control: new Control(config.control),
    counts,
    coalescer,
    senderFilter,
    localPeers: new LocalPeers(store),
    requestTimeoutMs: limits.requestTimeoutMs,
    maxWaiting: limits.waiting,
    now: monotonicMs,
  })
}

/**
 * Returns a function that is true once the main thread or the replica has requested shutdown. The worker then
 * still completes its pending requests, for up to `requestTimeoutMs`.
 */
function shutdownSignal(config: UdpWorkerConfig): () => boolean {
  const stop = new Int32Array(config.stop)
  const control = new Control(config.control)
  return () => Atomics.load(stop, 0) !== 0 || control.state === STOPPING
}

/** Runs the worker loop with batched system calls. Blocks this thread until shutdown. */
async function runBatched(config: UdpWorkerConfig): Promise<void> {
  const { openUdp, Poller, sleepMicroseconds: sleep } = await import('./socket/mmsg.ts')
  const { setSchedulerSlice } = await import('../../native/scheduler.ts')
  if (config.limits.sliceNanoseconds > 0) setSchedulerSlice(config.limits.sliceNanoseconds)
  const { sockets, proxied, all } = await openAll(config, openUdp)
  const xdp =
    config.xdp === null
      ? NO_XDP
      : (await import('./xdp/open.ts')).openQueues(config.xdp, { ...config.limits, seed: config.seed })
  const poller = new Poller([...all, ...xdp.polled], config.producer.eventFd)
  const outcomes = new OutcomeRing(config.producer.outcomes)
  const counts = countsOf(config.counters)
  counts[XDP_QUEUES_NOW] = xdp.queues
  const coalescer = new WakeupCoalescer(config.limits.batchDelayMicroseconds)
  const loop = createLoop(config, [...sockets, ...xdp.sockets], proxied, outcomes, coalescer)
  const isStopping = shutdownSignal(config)
  reportReady(sockets, proxied, xdp)
  let endMs = Infinity
  for (;;) {
    const busy = loop.run()
    if (loop.writerBlocked) sleep(WRITER_YIELD_MICROSECONDS)
    if (busy) continue
    if (isStopping()) {
      endMs = Math.min(endMs, monotonicMs() + config.limits.requestTimeoutMs)
      if (loop.isDrained || monotonicMs() >= endMs) break
    }
    const now = monotonicMs()
    const microseconds = loop.received > 0 ? coalescer.nextDelayMicroseconds(now) : 0
    if (microseconds > 0) {
      // Sleeping to collect more datagrams also delays the responses to committed announces. In return, the
      // replica thread need not wake this worker.
      sleep(microseconds)
      coalescer.recordSleep(monotonicMs() - now)
      continue
    }
    outcomes.setSleeping(true)
    // Sleep unless the replica thread has just reported outcomes (applied, refused or timed-out changes).
    // A shortened `sleepMs` means that the loop is waiting for a lease or a retry, so it sleeps regardless.
    if (loop.sleepMs < MAX_SLEEP_MS || !outcomes.available()) {
      counts[SLEEPS]!++
      const from = monotonicMs()
      poller.wait(endMs < Infinity ? DRAIN_SLEEP_MS : loop.sleepMs)
      coalescer.recordSleep(monotonicMs() - from)
    }
    outcomes.setSleeping(false)
    loop.resetIdleSkips()
  }
  for (const socket of [...all, ...xdp.polled]) socket.close()
}

/** Runs the worker loop until shutdown, using node:dgram sockets and the Node.js event loop. */
async function runEventLoop(config: UdpWorkerConfig): Promise<void> {
  const { openDgram } = await import('./socket/dgram.ts')
  const { sockets, proxied, all } = await openAll<EventSocket>(config, openDgram)
  const outcomes = new OutcomeRing(config.producer.outcomes)
  const counts = countsOf(config.counters)
  const loop = createLoop(config, sockets, proxied, outcomes, new WakeupCoalescer(0))
  const isStopping = shutdownSignal(config)
  const run = () => {
    loop.resetIdleSkips()
    while (loop.run());
  }
  for (const socket of all) socket.listen(run)
  reportReady(sockets, proxied)
  let endMs = Infinity
  for (;;) {
    run()
    if (isStopping()) {
      endMs = Math.min(endMs, monotonicMs() + config.limits.requestTimeoutMs)
      if (loop.isDrained || monotonicMs() >= endMs) break
    }
    outcomes.setSleeping(true)
    if (loop.sleepMs === MAX_SLEEP_MS && outcomes.available()) continue
    counts[SLEEPS]!++
    const timeout = endMs < Infinity ? DRAIN_SLEEP_MS : loop.sleepMs
    const sleep = Atomics.waitAsync(outcomes.control, 32, 1, timeout)
    if (sleep.async) await sleep.value
    outcomes.setSleeping(false)
  }
  for (const socket of all) socket.close()
}

const postStartup = (startup: UdpWorkerStartup): void => parentPort?.postMessage(startup)

function reportReady(
  sockets: readonly UdpSocket[],
  proxied: UdpSocket | null,
  { queues, error }: OpenXdpQueues = NO_XDP,
): void {
  const receiveBufferBytes = sockets.map((socket) => socket.receiveBufferBytes)
  postStartup({ kind: 'ready', receiveBufferBytes, proxiedPort: proxied?.port ?? 0, xdp: { queues, error } })
}

if (parentPort !== null) {
  const config = workerData as UdpWorkerConfig
  try {
    // Name the thread for `top -H` and perf. Linux keeps 15 characters.
    writeFileSync('/proc/thread-self/comm', config.name)
  } catch {
    // /proc/thread-self exists only on Linux. Elsewhere the thread stays unnamed.
  }
  try {
    await (config.useDgram ? runEventLoop(config) : runBatched(config))
  } catch (error) {
    if (!(error instanceof UdpOpenError)) throw error
    const { code, host, port, message } = error
    postStartup({ kind: 'refused', code, host, port, message })
  }
}
