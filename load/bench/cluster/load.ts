// Drives UDP load against several replicas from one thread, and measures their cost over a time window. The
// generator shares cores with the replicas, so it sleeps briefly when idle instead of spinning.

import type { Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { Generator } from '../../generator/generator.ts'
import { responseCount } from '../../generator/measure.ts'
import { buildModel, type PopulationShape } from '../../generator/model.ts'
import type { Workload } from '../../generator/sender.ts'
import { defaultSources, openSources } from '../../generator/target.ts'
import { countFaults, newTally } from '../../generator/verify.ts'
import { LatencyHistogram } from '../../stats/latency.ts'
import { cpuByThread, cpuMicroseconds } from '../../stats/process-cost.ts'
import { pidsOf } from './replicas.ts'

const SOURCE_SOCKET_COUNT = 8
const MAX_RESPONSE_BYTES = 2048
const CONNECT_TIMEOUT_MS = 20_000
const PRELOAD_TIMEOUT_MS = 180_000
/** Interval between timeout scans. */
const TIMEOUT_SCAN_INTERVAL_MS = 20
const IDLE_SLEEP_MS = 0.2

const idleSleep = (() => {
  const cell = new Int32Array(new SharedArrayBuffer(4))
  return (milliseconds: number): void => void Atomics.wait(cell, 0, 0, milliseconds)
})()
const yieldToEventLoop = (): Promise<void> => new Promise((done) => setImmediate(done))

export const clusterWorkload = (joinsPermille: number, more: Partial<Workload> = {}): Workload => ({
  mix: [1, 0, 0],
  joinsPermille,
  numwant: 30,
  window: 256,
  rate: 0,
  burst: 1,
  timeoutMs: 5000,
  verify: false,
  ...more,
})

/**
 * Opens and preloads one generator per member. Each has its own torrents (`seed` + i), so that all peers are
 * distinct.
 */
export async function openGenerators(
  members: readonly Replica[],
  shape: Omit<PopulationShape, 'seed'>,
  seed: number,
): Promise<Generator[]> {
  const loads: Generator[] = []
  for (const [i, member] of members.entries()) {
    const target = { address: '127.0.0.1', port: member.udpPort, family: 4 as const }
    const sources = await defaultSources(target, SOURCE_SOCKET_COUNT)
    const model = buildModel({ ...shape, seed: seed + i })
    const { sockets, sourceLayout, sourceAddressBytes } = await openSources(target, sources, {
      engine: 'auto',
      maxResponseBytes: MAX_RESPONSE_BYTES,
    })
    const load = new Generator(sockets, model, {
      sourceLayout,
      family: 4,
      sourceAddressBytes,
      isTrackerPreloaded: false,
      seed: seed + i,
    })
    loads.push(load)
    const missing = await load.connect(CONNECT_TIMEOUT_MS)
    if (missing > 0) throw new Error(`${member.name} did not respond to connect requests`)
    const left = await load.preload(
      clusterWorkload(0, { window: 64, verify: true }),
      () => {},
      PRELOAD_TIMEOUT_MS,
    )
    if (left > 0) throw new Error(`${member.name}: ${left} peers were never acknowledged`)
  }
  return loads
}

export const closeGenerators = (loads: readonly Generator[]): void => {
  for (const load of loads) load.close()
}

/**
 * Runs all generators for `milliseconds` and returns the elapsed time. `work.rate` is their combined rate.
 */
async function runGenerators(
  loads: readonly Generator[],
  work: Workload,
  milliseconds: number,
): Promise<number> {
  const each = { ...work, rate: work.rate / loads.length }
  const begin = performance.now()
  const end = begin + milliseconds
  let now = begin
  for (const load of loads) load.begin(each, now)
  while (now < end) {
    const sliceEnd = Math.min(end, now + TIMEOUT_SCAN_INTERVAL_MS)
    while (now < sliceEnd) {
      let before = 0
      let after = 0
      for (const load of loads) {
        before += responseCount(load.counts)
        load.sendAndReceive(each, now)
        after += responseCount(load.counts)
        now = performance.now()
      }
      if (after === before) {
        idleSleep(IDLE_SLEEP_MS)
        now = performance.now()
      }
    }
    for (const load of loads) load.expireRequests(each.timeoutMs)
    await yieldToEventLoop()
  }
  return performance.now() - begin
}

export type ClusterMeasurement = {
  readonly responsesPerSecond: number
  readonly newPeersPerSecond: number
  /** CPU microseconds of all replicas per response. `cpuUsPerNewPeer` is the same per added peer. */
  readonly cpuUsPerResponse: number
  readonly cpuUsPerNewPeer: number
  readonly clusterCpuCoresUsed: number
  readonly generatorCpuCoresUsed: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly lostRequestFraction: number
  readonly unsentRequestCount: number
  readonly wrongResponseCount: number
  readonly cpuUsPerResponseByThread: Record<string, number>
}

export async function measureCluster(
  cluster: Replicas,
  loads: readonly Generator[],
  work: Workload,
  window: { warmUpMs: number; durationMs: number },
): Promise<ClusterMeasurement> {
  const pids = pidsOf(cluster)
  if (window.warmUpMs > 0) await runGenerators(loads, work, window.warmUpMs)
  for (const load of loads) {
    load.reset()
    Object.assign(load.verifier.tally, newTally())
  }
  const cpu = cpuMicroseconds(pids)
  const byThread = cpuByThread(pids)
  const own = process.cpuUsage()
  const seconds = (await runGenerators(loads, work, window.durationMs)) / 1000
  const spent = cpuMicroseconds(pids) - cpu
  const ownSpent = process.cpuUsage(own)
  const sum = (pick: (load: Generator) => number): number => loads.reduce((all, load) => all + pick(load), 0)
  const responses = sum((load) => responseCount(load.counts))
  const joins = sum((load) => load.counts.joins)
  const latency = new LatencyHistogram()
  for (const load of loads) latency.merge(load.latency)
  const cpuUsPerResponseByThread: Record<string, number> = {}
  for (const [name, us] of cpuByThread(pids)) {
    const each = (us - (byThread.get(name) ?? 0)) / Math.max(1, responses)
    if (each >= 0.05) cpuUsPerResponseByThread[name] = each
  }
  return {
    responsesPerSecond: responses / seconds,
    newPeersPerSecond: joins / seconds,
    cpuUsPerResponse: spent / Math.max(1, responses),
    cpuUsPerNewPeer: spent / Math.max(1, joins),
    clusterCpuCoresUsed: spent / 1e6 / seconds,
    generatorCpuCoresUsed: (ownSpent.user + ownSpent.system) / 1e6 / seconds,
    p50Ms: latency.quantile(0.5),
    p99Ms: latency.quantile(0.99),
    lostRequestFraction:
      sum((load) => load.counts.lost) /
      Math.max(
        1,
        sum((load) => load.counts.sent),
      ),
    unsentRequestCount: sum((load) => load.counts.throttled),
    wrongResponseCount: sum((load) => countFaults(load.verifier.tally)),
    cpuUsPerResponseByThread,
  }
}

/** Receives the outstanding responses, so that they do not spill into the next window. */
export async function drainResponses(
  loads: readonly Generator[],
  work: Workload,
  milliseconds: number,
): Promise<void> {
  await Promise.all(loads.map((load) => load.drain(work, milliseconds)))
}
