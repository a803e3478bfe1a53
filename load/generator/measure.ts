// Measures one period of UDP load: throughput, latency, invalid responses and the server's resource use.

import { cpuByThread, cpuMicroseconds, residentBytes } from '../stats/process-cost.ts'
import type { Counts, Generator } from './generator.ts'
import type { Workload } from './sender.ts'
import { countFaults, newTally } from './verify.ts'

export type MeasurementWindow = {
  /** Warm-up time, during which requests are sent but not counted. */
  readonly warmUpMs: number
  readonly durationMs: number
  /** The server's process IDs, for reading CPU time and memory. Empty if they are unknown. */
  readonly pids: readonly number[]
  readonly onProgress?: (line: Progress) => void
}

/** The values shown in a progress line. */
export type Progress = {
  elapsedMs: number
  responsesPerSecond: number
  lost: number
  faults: number
  p99Ms: number
}

export function responseCount(counts: Counts): number {
  return counts.announces + counts.scrapes + counts.connects + counts.errors
}

export async function measureWorkload(generator: Generator, work: Workload, window: MeasurementWindow) {
  const { pids } = window
  if (window.warmUpMs > 0) await generator.run(work, window.warmUpMs)
  generator.reset()
  Object.assign(generator.verifier.tally, newTally())
  const cpu = cpuMicroseconds(pids)
  const threads = cpuByThread(pids)
  const own = process.cpuUsage()
  let last = { at: 0, responses: 0 }
  const elapsed = await generator.run(work, window.durationMs, (at) => {
    if (window.onProgress === undefined || at - last.at < 500) return
    const responses = responseCount(generator.counts)
    window.onProgress({
      elapsedMs: at,
      responsesPerSecond: ((responses - last.responses) / (at - last.at)) * 1000,
      lost: generator.counts.lost,
      faults: countFaults(generator.verifier.tally),
      p99Ms: generator.latency.quantile(0.99),
    })
    last = { at, responses }
  })
  const spent = cpuMicroseconds(pids) - cpu
  const ownSpent = process.cpuUsage(own)
  const { counts, latency } = generator
  const responses = responseCount(counts)
  const seconds = elapsed / 1000
  const per = (total: number, count: number): number => (count > 0 ? total / count : 0)
  const byThread: Record<string, number> = {}
  for (const [name, all] of cpuByThread(pids)) {
    const us = per(all - (threads.get(name) ?? 0), responses)
    if (us >= 0.01) byThread[name] = us
  }
  const tally = { ...generator.verifier.tally }
  return {
    seconds,
    responses,
    responsesPerSecond: responses / seconds,
    joinsPerSecond: counts.joins / seconds,
    counts: { ...counts },
    tally,
    faults: countFaults(tally),
    /** Fraction of the sent requests that were lost. */
    loss: per(counts.lost, counts.sent),
    peersPerAnnounce: per(counts.peers, counts.announces),
    p50Ms: latency.quantile(0.5),
    p99Ms: latency.quantile(0.99),
    p999Ms: latency.quantile(0.999),
    longestMs: latency.longest,
    /** Server CPU microseconds per response, over all threads. It is 0 if unknown. */
    cpuUs: per(spent, responses),
    /** Server CPU microseconds per announce of a new peer. */
    cpuUsPerJoin: per(spent, counts.joins),
    /** Server CPU use in cores. One saturated thread is 1. */
    serverCores: spent / 1e6 / seconds,
    generatorCores: (ownSpent.user + ownSpent.system) / 1e6 / seconds,
    residentBytes: residentBytes(pids),
    /** CPU microseconds per response, by server thread name. */
    threads: byThread,
  }
}
