// Entry point and main loop of a UDP worker thread. It owns one socket per listening address and sleeps in
// poll(2) on those and its eventfd, or in the event loop if native sockets are unavailable. An exception ends
// the thread and with it the process.

import { writeFileSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { Poller } from '@skep/native/poll.ts'
import { requestSchedulerSlice, sleepMicroseconds } from '@skep/native/process.ts'
import { RequestCounts } from '../../announce/counts.ts'
import { ForwardQueue } from '../../shard/forward/queue.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { Store } from '../../swarm/table/store.ts'
import { DELAY_FACTORS, idleBatchDelay, nextBatchAtMs, nextBatchDelay } from '../../threads/batch-delay.ts'
import { OutcomeRing } from '../../threads/outcome.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { monotonicMs, SharedReplicaState, STOPPING } from '../../threads/state.ts'
import { SenderFilter } from './filter/sender-filter.ts'
import { ForwardedRequests } from './protocol/forwarded.ts'
import { PacketHandler } from './protocol/packet.ts'
import { PendingCommits } from './protocol/pending.ts'
import { ProxiedPort } from './protocol/proxied.ts'
import { counterArrayOver, IDLE_MILLISECONDS, WORKER_SLEEPS } from './socket/counters.ts'
import type { EventDrivenSocket } from './socket/dgram.ts'
import { openUdp } from './socket/mmsg.ts'
import { openAllSocketsOrNone } from './socket/open.ts'
import { PROXY_ROUTE_WORDS } from './socket/slots.ts'
import { UdpOpenError, type UdpSocket } from './socket/socket.ts'
import { MAX_SLEEP_MS, WorkerLoop } from './worker-loop.ts'
import type { UdpWorkerConfig, UdpWorkerStartupMessage } from './worker-messages.ts'

/** How long to yield the core to the replica thread when it is writing a requested swarm, in microseconds. */
const YIELD_TO_REPLICA_MICROSECONDS = 50
/**
 * Sleep between iterations during shutdown, while the last announces wait for their commit, in milliseconds.
 */
const SHUTDOWN_POLL_MS = 5
/** During a poll delay, a receive buffer must hold a burst of 100,000 datagrams per second, of 1 KiB each. */
const BURST_BYTES_PER_MS = 100 * 1024

function createWorkerLoop(
  config: UdpWorkerConfig,
  opened: readonly UdpSocket[],
  proxied: UdpSocket | null,
  commitResultRing: OutcomeRing,
): WorkerLoop {
  const { limits, changeRingBuffers } = config
  const store = new Store(config.store)
  const changeRing = new ChangeRing(changeRingBuffers.changeRingBuffer)
  const peerRefreshRing = new WordRing(changeRingBuffers.peerRefreshRingBuffer)
  const counts = counterArrayOver(config.counters)
  const sockets = [...opened]
  if (proxied !== null) {
    const proxy = {
      proxyPortOptions: config.proxied!,
      counts,
      maxResponseBytes: limits.maxResponseBytes,
      now: monotonicMs,
    }
    const { unicastSocket, multicastSocket } = new ProxiedPort({ socket: proxied, ...proxy })
    sockets.push(unicastSocket, multicastSocket)
  }
  const pendingCommits = new PendingCommits(
    changeRing.slotCount,
    changeRing.tail,
    proxied === null ? 0 : PROXY_ROUTE_WORDS,
  )
  const servingState = new SharedReplicaState(config.servingState)
  const parts = { ...limits, pendingCommits, changeRing, peerRefreshRing, servingState, counts }
  const packetHandler = new PacketHandler({
    ...parts,
    store,
    seed: config.seed,
    requestCounts: new RequestCounts(config.requestCounts),
    forwarded: createForwardedRequests(config, store, pendingCommits),
  })
  const senderFilter = new SenderFilter(counts, store, {
    ...config,
    rateLimiter: packetHandler.pipeline.admission?.rateLimiter ?? null,
    requestTimeoutMs: limits.requestTimeoutMs,
  })
  return new WorkerLoop({
    ...parts,
    sockets,
    packetHandler,
    commitResultRing,
    senderFilter,
    now: monotonicMs,
  })
}

function createForwardedRequests(
  { forwardQueue, limits, seed }: UdpWorkerConfig,
  store: Store,
  { wordsPerReplyAddress }: PendingCommits,
): ForwardedRequests | null {
  return forwardQueue === null
    ? null
    : new ForwardedRequests(
        new ForwardQueue(forwardQueue, new ShardRoutes(store), limits.requestTimeoutMs, seed),
        wordsPerReplyAddress,
      )
}

/**
 * Returns a function that is true once the main thread or the replica has requested shutdown. The worker then
 * still completes its pending requests, for up to `requestTimeoutMs`.
 */
function createShutdownCheck(config: UdpWorkerConfig): () => boolean {
  const stop = new Int32Array(config.stopFlag)
  const control = new SharedReplicaState(config.servingState)
  return () => Atomics.load(stop, 0) !== 0 || control.state === STOPPING
}

/** Runs the worker loop with batched system calls. Blocks this thread until shutdown. */
async function runWithNativeSockets(config: UdpWorkerConfig): Promise<void> {
  if (config.limits.schedulerSliceNanoseconds > 0)
    requestSchedulerSlice(config.limits.schedulerSliceNanoseconds)
  const { sockets, proxied, all } = await openAllSocketsOrNone(config, openUdp)
  const poller = new Poller(
    all.map(({ fd }) => fd),
    config.changeRingBuffers.wakeupEventFd,
  )
  const pollerWithoutSockets = new Poller([], config.changeRingBuffers.wakeupEventFd)
  const outcomes = new OutcomeRing(config.changeRingBuffers.commitResultRingBuffer)
  const counts = counterArrayOver(config.counters)
  const servingState = new SharedReplicaState(config.servingState)
  let pollDelay = idleBatchDelay(
    Math.min(
      config.limits.batchDelayMs * DELAY_FACTORS.udpPoll,
      ...all.map((socket) => socket.receiveBufferBytes / BURST_BYTES_PER_MS),
    ),
  )
  const loop = createWorkerLoop(config, sockets, proxied, outcomes)
  const isStopping = createShutdownCheck(config)
  reportReady(sockets, proxied)
  let endMs = Infinity
  let batchStartMs = monotonicMs()
  for (;;) {
    const busy = loop.runIteration()
    if (loop.shouldYield) sleepMicroseconds(YIELD_TO_REPLICA_MICROSECONDS)
    if (busy) continue
    if (isStopping()) {
      endMs = Math.min(endMs, monotonicMs() + config.limits.requestTimeoutMs)
      if (loop.hasNoPendingAnnounces || monotonicMs() >= endMs) break
    }
    if (loop.datagramCount > 0)
      pollDelay = nextBatchDelay(pollDelay, loop.datagramCount, batchStartMs, servingState.undelayedUntilMs)
    loop.datagramCount = 0
    const batchEndMs = monotonicMs()
    const delayMs = Math.round(nextBatchAtMs(pollDelay) - batchEndMs)
    outcomes.setFrontEndSleeping(true)
    // Sleep, unless commit results have just arrived from the replica thread. If the loop asked for a short
    // sleep, it waits for a read lease or a retry and sleeps regardless.
    if (
      !loop.hasForwardedResponse &&
      (loop.suggestedSleepMs < MAX_SLEEP_MS || !outcomes.hasUnreadOutcome())
    ) {
      counts[WORKER_SLEEPS]!++
      const sleepMs = endMs < Infinity ? SHUTDOWN_POLL_MS : loop.suggestedSleepMs
      if (delayMs > 0) pollerWithoutSockets.wait(Math.min(delayMs, sleepMs))
      else poller.wait(sleepMs)
    }
    outcomes.setFrontEndSleeping(false)
    batchStartMs = monotonicMs()
    counts[IDLE_MILLISECONDS]! += batchStartMs - batchEndMs
    loop.scheduleFullPoll(delayMs > 0)
  }
  for (const socket of all) socket.close()
}

/** Runs the worker loop until shutdown, using node:dgram sockets and the Node.js event loop. */
async function runWithNodeDgram(config: UdpWorkerConfig): Promise<void> {
  const { openDgram } = await import('./socket/dgram.ts')
  const { sockets, proxied, all } = await openAllSocketsOrNone<EventDrivenSocket>(config, openDgram)
  const outcomes = new OutcomeRing(config.changeRingBuffers.commitResultRingBuffer)
  const counts = counterArrayOver(config.counters)
  const loop = createWorkerLoop(config, sockets, proxied, outcomes)
  const isStopping = createShutdownCheck(config)
  const run = () => {
    loop.scheduleFullPoll()
    while (loop.runIteration());
  }
  for (const socket of all) socket.setReadableCallback(run)
  reportReady(sockets, proxied)
  let endMs = Infinity
  for (;;) {
    run()
    if (isStopping()) {
      endMs = Math.min(endMs, monotonicMs() + config.limits.requestTimeoutMs)
      if (loop.hasNoPendingAnnounces || monotonicMs() >= endMs) break
    }
    outcomes.setFrontEndSleeping(true)
    if (loop.hasForwardedResponse || (loop.suggestedSleepMs === MAX_SLEEP_MS && outcomes.hasUnreadOutcome()))
      continue
    counts[WORKER_SLEEPS]!++
    const timeout = endMs < Infinity ? SHUTDOWN_POLL_MS : loop.suggestedSleepMs
    const sleep = outcomes.waitForWakeup(timeout)
    if (sleep.async) await sleep.value
    counts[IDLE_MILLISECONDS] = performance.eventLoopUtilization().idle
    outcomes.setFrontEndSleeping(false)
  }
  for (const socket of all) socket.close()
}

function postStartupMessage(startup: UdpWorkerStartupMessage): void {
  parentPort?.postMessage(startup)
}

function reportReady(sockets: readonly UdpSocket[], proxied: UdpSocket | null): void {
  const receiveBufferBytes = sockets.map((socket) => socket.receiveBufferBytes)
  postStartupMessage({
    kind: 'ready',
    receiveBufferBytes,
    proxiedPort: proxied?.port ?? 0,
  })
}

if (parentPort !== null) {
  const config = workerData as UdpWorkerConfig
  try {
    // Name the thread for `top -H` and perf. Linux keeps 15 characters.
    writeFileSync('/proc/thread-self/comm', config.threadName)
  } catch {
    // /proc/thread-self exists only on Linux. Elsewhere the thread stays unnamed.
  }
  try {
    await (config.changeRingBuffers.wakeupEventFd < 0
      ? runWithNodeDgram(config)
      : runWithNativeSockets(config))
  } catch (error) {
    if (!(error instanceof UdpOpenError)) throw error
    const { code, host, port } = error
    postStartupMessage({ kind: 'refused', code, host, port })
  }
}
