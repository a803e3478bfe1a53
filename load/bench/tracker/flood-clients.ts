// The legitimate clients of the flood scenarios: one address for each peer of the population. Their latency
// and loss are the result. Announces are not retried.

import { EVENT_NONE, EVENT_STARTED } from '@skep/wire/tracker/udp-tracker.ts'
import { seededRandom } from '../../generator/random.ts'
import { LatencyHistogram } from '../../stats/latency.ts'
import { cpuStealMs } from '../process-cost.ts'
import type { Sample } from '../report.ts'
import { Sources } from './flood-sources.ts'
import type { RunningServer } from './servers.ts'

/** Every tenth announce is a join. */
const JOIN_INTERVAL = 10
/** A later response counts as lost, because a client would have given up or retried. */
const RESPONSE_TIMEOUT_MS = 2000
/** Number of requests in flight while the capacity is measured. */
const MAX_IN_FLIGHT = 192
const STALL_MS = 50
/** The addresses from 127.1.0.0 to 127.195.0.0. Like a real tracker's clients, they rarely share a /24. */
const ADDRESS_SPACE = 194 << 16

export class LegitimateClients {
  readonly sources: Sources
  private readonly torrents: Uint32Array
  private readonly random = seededRandom(1)
  /** The next transaction ID, which also identifies a new peer. */
  private nextId: number

  constructor(server: RunningServer) {
    const count = server.model.shape.peers
    this.sources = new Sources(
      server,
      { first: 1 << 16, stride: Math.floor(ADDRESS_SPACE / count), count },
      32 << 20,
    )
    this.torrents = server.model.torrentByPeer
    this.nextId = count
  }

  preload(): void {
    this.sources.connectAll()
    this.sources.requestFromAll((peer) =>
      this.sources.announce(peer, this.torrents[peer]!, peer, EVENT_STARTED),
    )
  }

  /** Returns the refreshes per second that the tracker serves under a closed-loop load. */
  measureCapacity(durationMs: number): number {
    let [inFlight, responses, respondedAtMs] = [0, 0, 0]
    for (
      let nowMs = performance.now(), endMs = nowMs + durationMs;
      nowMs < endMs;
      nowMs = performance.now()
    ) {
      // After a stall, assume that the outstanding requests were lost.
      if (nowMs - respondedAtMs > STALL_MS) [inFlight, respondedAtMs] = [0, nowMs]
      if (inFlight <= MAX_IN_FLIGHT * 0.75) for (; inFlight < MAX_IN_FLIGHT; inFlight++) this.announce(false)
      this.sources.flush()
      this.sources.receive(() => {
        inFlight--
        responses++
        respondedAtMs = nowMs
      })
    }
    return (responses * 1000) / durationMs
  }

  /** Sends `rate` announces per second. In between, it calls `flood` with the number of announces so far. */
  measure(rate: number, seconds: number, flood?: (announces: number) => void): Sample {
    const [all, refreshes, joins] = [new LatencyHistogram(), new LatencyHistogram(), new LatencyHistogram()]
    const sentAtMs: number[] = []
    const [firstId, startMs, stealBefore] = [this.nextId, performance.now(), cpuStealMs()]
    const onResponse = (id: number): void => {
      const latencyMs = performance.now() - (sentAtMs[id - firstId] ?? Number.NEGATIVE_INFINITY)
      if (latencyMs > RESPONSE_TIMEOUT_MS) return
      for (const histogram of [all, id % JOIN_INTERVAL === 0 ? joins : refreshes]) histogram.add(latencyMs)
    }
    const endMs = startMs + seconds * 1000
    for (let nowMs = startMs; nowMs < endMs; nowMs = performance.now()) {
      const due = ((nowMs - startMs) / 1000) * rate
      for (; sentAtMs.length < due; sentAtMs.push(nowMs)) this.announce(this.nextId % JOIN_INTERVAL === 0)
      this.sources.flush()
      flood?.(due)
      this.sources.receive(onResponse)
    }
    while (all.total < sentAtMs.length && performance.now() < endMs + RESPONSE_TIMEOUT_MS)
      this.sources.receive(onResponse)
    return {
      'announces/s': rate,
      'lost, %': 100 * (1 - all.total / sentAtMs.length),
      'p99, ms': all.quantile(0.99),
      'p99 of refreshes, ms': refreshes.quantile(0.99),
      'p99 of joins, ms': joins.quantile(0.99),
      'CPU steal time, %': (100 * (cpuStealMs() - stealBefore)) / (performance.now() - startMs),
    }
  }

  private announce(isJoin: boolean): void {
    const { sources, torrents, random } = this
    const id = this.nextId++
    const source = random.below(torrents.length)
    if (isJoin) sources.announce(source, torrents[random.below(torrents.length)]!, id, EVENT_STARTED, id)
    else sources.announce(source, torrents[source]!, source, EVENT_NONE, id)
  }
}
