// Entry point and main loop of a UDP worker thread. It owns one socket per listening address and sleeps in
// poll(2) on those and its eventfd, or in the event loop if native sockets are unavailable. An exception ends
// the thread and with it the process.

import { writeFileSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { Announcer } from '../../swarm/queries/announce.ts'
import { ConnectionIds } from '../../swarm/credentials/connection-id.ts'
import { Store } from '../../swarm/table/store.ts'
import { OutcomeRing } from '../../threads/outcome.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { Control, monotonicMs, STOPPING } from '../../threads/state.ts'
import { countsOf, SLEEPS, XDP_QUEUES_NOW } from './socket/counters.ts'
import type { EventSocket } from './socket/dgram.ts'
import { WakeupCoalescer } from './poll-delay.ts'
import { Guard } from './filter/sender-filter.ts'
import { LocalPeers } from './filter/local-peers.ts'
import { openAll } from './socket/open.ts'
import type { UdpWorkerConfig, UdpWorkerStartup } from './worker-messages.ts'
import { Packets } from './protocol/packet.ts'
import { Pending } from './protocol/pending.ts'
import { ProxiedPort } from './protocol/proxied.ts'
import { ROUTE_WORDS } from './socket/slots.ts'
import { UdpOpenError, type UdpSocket } from './socket/socket.ts'
import { LONGEST_SLEEP_MS, WorkerLoop } from './worker-loop.ts'
import { NO_XDP, type XdpOpened } from './xdp/assignment.ts'

/** How long to yield the core to the replica thread when it is writing a requested swarm, in microseconds. */
const WRITER_YIELD_MICROSECONDS = 50
/** Sleep between iterations while draining before exit, in milliseconds. */
const DRAIN_SLEEP_MS = 5

function createLoop(
  config: UdpWorkerConfig,
  opened: readonly UdpSocket[],
  proxied: UdpSocket | null,
  outcomes: OutcomeRing,
  gather: WakeupCoalescer,
): WorkerLoop {
  const { limits, producer } = config
  const store = new Store(config.store)
  const ring = new ChangeRing(producer.changes)
  const touches = new WordRing(producer.refreshes)
  const counts = countsOf(config.counters)
  const sockets = [...opened]
  if (proxied !== null) {
    const parts = { place: config.proxied!, counts, answerBytes: limits.answerBytes, now: monotonicMs }
    const { direct, group } = new ProxiedPort({ socket: proxied, ...parts })
    sockets.push(direct, group)
  }
  const guard = new Guard(counts, store, { ...limits, ...config })
  const pending = new Pending(ring.slots, ring.tail, proxied === null ? 0 : ROUTE_WORDS)
  const packets = new Packets({
    store,
    announcer: new Announcer(store, config.seed),
    ids: new ConnectionIds(store),
    ring,
    touches,
    pending,
    counts,
    seed: ~config.seed,
    answerBytes: limits.answerBytes,
    requestTimeoutMs: limits.requestTimeoutMs,
    budget: guard.changes,
  })
  return new WorkerLoop({
    sockets,
    packets,
    pending,
    ring,
    touches,
    outcomes,
    control: new Control(config.control),
    counts,
    gather,
    guard,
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

/** Runs the loop with batched system calls. Blocks this thread until shutdown. */
async function runBatched(config: UdpWorkerConfig): Promise<void> {
  const { openUdp, Poller, sleepMicroseconds: rest } = await import('./socket/mmsg.ts')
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
  const gather = new WakeupCoalescer(config.limits.batchDelayMicroseconds)
  const turn = createLoop(config, [...sockets, ...xdp.sockets], proxied, outcomes, gather)
  const isStopping = shutdownSignal(config)
  ready(sockets, proxied, xdp)
  let endMs = Infinity
  for (;;) {
    const busy = turn.run()
    if (turn.writerStands) rest(WRITER_YIELD_MICROSECONDS)
    if (busy) continue
    if (isStopping()) {
      endMs = Math.min(endMs, monotonicMs() + config.limits.requestTimeoutMs)
      if (turn.drained || monotonicMs() >= endMs) break
    }
    const now = monotonicMs()
    const microseconds = turn.received > 0 ? gather.rest(now) : 0
    if (microseconds > 0) {
      // Outcomes are delayed by the same time. In return, the replica thread need not wake this worker.
      rest(microseconds)
      gather.slept(monotonicMs() - now)
      continue
    }
    outcomes.setSleeping(true)
    // Skip the sleep if outcomes have arrived meanwhile and can be served.
    if (turn.sleepMs < LONGEST_SLEEP_MS || !outcomes.available()) {
      counts[SLEEPS]!++
      const from = monotonicMs()
      poller.wait(endMs < Infinity ? DRAIN_SLEEP_MS : turn.sleepMs)
      gather.slept(monotonicMs() - from)
    }
    outcomes.setSleeping(false)
    turn.warm()
  }
  for (const socket of [...all, ...xdp.polled]) socket.close()
}

/** Runs the loop with node:dgram in the event loop. */
async function runEvents(config: UdpWorkerConfig): Promise<void> {
  const { openDgram } = await import('./socket/dgram.ts')
  const { sockets, proxied, all } = await openAll<EventSocket>(config, openDgram)
  const outcomes = new OutcomeRing(config.producer.outcomes)
  const counts = countsOf(config.counters)
  const turn = createLoop(config, sockets, proxied, outcomes, new WakeupCoalescer(0))
  const isStopping = shutdownSignal(config)
  const run = () => {
    turn.warm()
    while (turn.run());
  }
  for (const socket of all) socket.listen(run)
  ready(sockets, proxied)
  let endMs = Infinity
  for (;;) {
    run()
    if (isStopping()) {
      endMs = Math.min(endMs, monotonicMs() + config.limits.requestTimeoutMs)
      if (turn.drained || monotonicMs() >= endMs) break
    }
    outcomes.setSleeping(true)
    if (turn.sleepMs === LONGEST_SLEEP_MS && outcomes.available()) continue
    counts[SLEEPS]!++
    const timeout = endMs < Infinity ? DRAIN_SLEEP_MS : turn.sleepMs
    const sleep = Atomics.waitAsync(outcomes.control, 32, 1, timeout)
    if (sleep.async) await sleep.value
    outcomes.setSleeping(false)
  }
  for (const socket of all) socket.close()
}

const postStartup = (startup: UdpWorkerStartup): void => parentPort?.postMessage(startup)

function ready(
  sockets: readonly UdpSocket[],
  proxied: UdpSocket | null,
  { queues, fault }: XdpOpened = NO_XDP,
): void {
  const receiveBufferBytes = sockets.map((socket) => socket.receiveBufferBytes)
  postStartup({ kind: 'ready', receiveBufferBytes, proxiedPort: proxied?.port ?? 0, xdp: { queues, fault } })
}

if (parentPort !== null) {
  const config = workerData as UdpWorkerConfig
  try {
    // Name the thread for `top -H` and perf. Linux keeps 15 characters.
    writeFileSync('/proc/thread-self/comm', config.name)
  } catch {
    // Thread names exist only on Linux.
  }
  try {
    await (config.useDgram ? runEvents(config) : runBatched(config))
  } catch (error) {
    if (!(error instanceof UdpOpenError)) throw error
    const { code, host, port, message } = error
    postStartup({ kind: 'refused', code, host, port, message })
  }
}
