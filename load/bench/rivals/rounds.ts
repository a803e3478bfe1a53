// Compares servers by measuring each for a short window, in a new random order every round. Ratios are
// computed within a round, where the background load is similar. A server that gives wrong responses is
// marked as failed.

import { type Measurement, measureWorkload } from '../../generator/measure.ts'
import { seededRandom } from '../../generator/random.ts'
import type { Workload } from '../../generator/sender.ts'
import { median, medianInterval, quantile } from '../../stats/statistics.ts'
import { ECHO, SKEP } from './servers.ts'
import { type MeasuredServer, READY_TIMEOUT_MS, type ServerSet } from './setup.ts'

/** A server that used less than this fraction of its core was not the bottleneck. */
const SATURATED_CORES = 0.8
const MAX_ROUND_LOSS = 0.001

export type ServerResult = {
  readonly name: string
  readonly failureReason: string | undefined
  readonly rounds: Measurement[]
  readonly responsesPerSecond: number
  readonly cpuUsPerResponse: number
  /**
   * CPU microseconds per response above those of the echo server in the same round.
   * `speedRelativeToEchoServer` is the echo server's CPU time divided by this server's.
   */
  readonly cpuUsAboveEchoServer: number
  readonly cpuUsAboveEchoServerQuartiles: readonly [number, number]
  readonly speedRelativeToEchoServer: number
  /** This server's CPU time divided by Skep's, paired by round. Above 1, Skep is cheaper. */
  readonly cpuRelativeToSkep: number
  /** The 95 % confidence interval of that median. */
  readonly cpuRelativeToSkepConfidenceInterval: readonly [number, number]
  readonly peersPerAnnounce: number
  readonly bytesPerPeer: number
  readonly cpuUsPerPreloadedPeer: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** A warning about the validity of the measurement, if there is one. */
  readonly validityWarning: string | undefined
}

/** Measures every server that passed verification, `rounds` times. */
export async function runRounds(
  servers: ServerSet,
  work: Workload,
  options: {
    rounds: number
    warmUpMs: number
    durationMs: number
    seed: number
    print: (line: string) => void
  },
): Promise<ServerResult[]> {
  const verified = servers.servers.filter((server) => server.failureReason === undefined)
  const results = new Map<string, Measurement[]>(
    verified.map(({ runningServer }) => [runningServer.name, []]),
  )
  const random = seededRandom(options.seed)
  for (let round = 0; round < options.rounds; round++) {
    const order = [...verified]
    for (let i = order.length - 1; i > 0; i--) {
      const j = random.below(i + 1)
      ;[order[i], order[j]] = [order[j]!, order[i]!]
    }
    for (const { runningServer, generator } of order) {
      if (!runningServer.server.alive()) continue
      await generator.connect(READY_TIMEOUT_MS)
      const serverWork = { ...work, verify: work.verify && runningServer.name !== ECHO }
      const measured = await measureWorkload(generator, serverWork, {
        warmUpMs: options.warmUpMs,
        durationMs: options.durationMs,
        pids: [runningServer.server.pid],
      })
      await generator.drain(serverWork, work.timeoutMs / 5)
      results.get(runningServer.name)!.push(measured)
    }
    options.print(`round ${round + 1} of ${options.rounds}`)
  }
  return servers.servers.map((server) => summarizeRounds(server, results, options.rounds, work))
}

function summarizeRounds(
  server: MeasuredServer,
  results: ReadonlyMap<string, Measurement[]>,
  wanted: number,
  work: Workload,
): ServerResult {
  const { name } = server.runningServer
  const rounds = results.get(name) ?? []
  const echo = results.get(ECHO) ?? []
  const ours = results.get(SKEP) ?? []
  const of = (pick: (measured: Measurement) => number): number => median(rounds.map(pick))
  const paired = (
    other: readonly Measurement[],
    ratio: (a: Measurement, b: Measurement) => number,
  ): number[] => rounds.flatMap((measured, i) => (other[i] === undefined ? [] : [ratio(measured, other[i])]))
  const relativeToSkep = paired(ours, (a, b) => a.cpuUs / b.cpuUs)
  const over = paired(echo, (a, b) => a.cpuUs - b.cpuUs)
  const faults = rounds.reduce((sum, measured) => sum + measured.faults, 0)
  let failureReason = server.failureReason
  if (failureReason === undefined && rounds.length < wanted)
    failureReason = 'the server exited during the measurement'
  if (failureReason === undefined && faults > 0 && name !== ECHO)
    failureReason = `${faults} wrong responses during the measurement`
  return {
    name,
    failureReason,
    rounds,
    responsesPerSecond: of((m) => m.responsesPerSecond),
    cpuUsPerResponse: of((m) => m.cpuUs),
    cpuUsAboveEchoServer: median(over),
    cpuUsAboveEchoServerQuartiles: [quantile(over, 0.25), quantile(over, 0.75)],
    speedRelativeToEchoServer: median(paired(echo, (a, b) => b.cpuUs / a.cpuUs)),
    cpuRelativeToSkep: median(relativeToSkep),
    cpuRelativeToSkepConfidenceInterval: medianInterval(relativeToSkep),
    peersPerAnnounce: of((m) => m.peersPerAnnounce),
    bytesPerPeer: server.bytesPerPeer,
    cpuUsPerPreloadedPeer: server.cpuUsPerPreloadedPeer,
    p50Ms: of((m) => m.p50Ms),
    p99Ms: of((m) => m.p99Ms),
    validityWarning: validityWarning(rounds, work),
  }
}

function validityWarning(rounds: readonly Measurement[], work: Workload): string | undefined {
  const inMostRounds = (test: (measured: Measurement) => boolean): boolean =>
    rounds.filter(test).length > rounds.length / 2
  if (work.rate === 0 && inMostRounds((m) => m.serverCores < SATURATED_CORES))
    return `the server used only ${(median(rounds.map((m) => m.serverCores)) * 100).toFixed(0)} % of its core, so it was not the bottleneck`
  if (inMostRounds((m) => m.loss > MAX_ROUND_LOSS))
    return 'more than 0.1 % of the responses were lost in most rounds'
  return undefined
}
