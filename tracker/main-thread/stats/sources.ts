// Reads and sums the counters of a running replica's front ends and swarm table, for the tick and the
// statistics.

import type { Logger } from '@skep/runtime/log.ts'
import { mapValues } from '@skep/wire/objects.ts'
import type { AccessFileWatchers } from '../../admin/access/lists.ts'
import { sumAddressCounts, sumClientCounts, sumRequestCounts, totalOf } from '../../announce/counts.ts'
import type { TrackerConfig } from '../../config/options.ts'
import type { UdpWorkers } from '../../frontend/udp/start.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import type { ReplicaStatus } from '../../replica-thread/status.ts'
import type { SwarmTotals } from '../../shard/api/totals.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { UNITS_PER_PAGE } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs, type SharedReplicaState } from '../../threads/state.ts'
import type { PeriodicBackups } from '../backups/periodic.ts'
import type { ControlListener } from '../listeners/control-listener.ts'
import type { HttpPort } from '../listeners/http.ts'
import type { Reading } from './history.ts'
import { requestResultsOf } from './results.ts'
import type { PeerTotalsScanner } from './table-scan.ts'
import type { UsageSample } from './utilization.ts'

/** The parts of a running replica that statistics and probes read. */
export type StatsSources = {
  readonly config: TrackerConfig
  readonly version: string
  readonly log: Logger
  readonly allowsFaults: boolean
  readonly store: Store
  readonly servingState: SharedReplicaState
  readonly peerTotals: PeerTotalsScanner
  /** Returns the totals of all shards. */
  readonly readTotals: (nowMs: number) => Promise<SwarmTotals>
  readonly replica: ReplicaHandle
  readonly udp: UdpWorkers
  /** Absent until the HTTP port is open, which needs the probes first. */
  http?: HttpPort
  readonly controlListener: ControlListener
  readonly accessFiles: AccessFileWatchers
  readonly proxies: { warnings(): string[] }
  readonly backups: PeriodicBackups
  /** Warnings about the configuration and the host, collected once at startup. */
  readonly startupWarnings: readonly string[]
}

/** Returns the outcomes of announces and scrapes, summed over all front ends. */
export function requestCountsOf(sources: StatsSources) {
  return sumRequestCounts(frontEndCountsOf(sources))
}

export function addressCountsOf(sources: StatsSources) {
  return sumAddressCounts(frontEndCountsOf(sources))
}

function frontEndCountsOf({ udp, http }: StatsSources) {
  return [...udp.requestCounts, ...(http?.requestCounts ?? [])]
}

/** Returns the counters from which the results of requests are measured. */
export function countersOf(sources: StatsSources) {
  return {
    ...requestCountsOf(sources),
    udp: sources.udp.counters(),
    http: sources.http?.counters(),
    webSocket: sources.http?.webSocketCounters(),
  }
}

export function usageSampleOf(sources: StatsSources, replicaThreadCpu: NodeJS.CpuUsage): UsageSample {
  const counters = countersOf(sources)
  const { announces, scrapes, udp } = counters
  const cpuMs = ({ user, system }: NodeJS.CpuUsage) => (user + system) / 1000
  return {
    atMs: monotonicMs(),
    processCpuMs: cpuMs(process.cpuUsage()),
    replicaThreadCpuMs: cpuMs(replicaThreadCpu),
    idleMsByServingThread: [
      performance.eventLoopUtilization().idle,
      sources.http?.tlsWorkersIdleMs() ?? monotonicMs(),
      ...sources.udp.idleMsByWorker(),
    ],
    servedCount: requestResultsOf(counters).served,
    droppedCount:
      totalOf(announces, ['shed', 'busy', 'expired']) +
      totalOf(scrapes, ['busy', 'expired']) +
      (counters.http?.tlsRefused ?? 0) +
      udp.socketDrops +
      udp.backlogDropped,
  }
}

/** Returns what the history records. The table of a replica that is not serving may be far behind. */
export function readingOf(sources: StatsSources, isServing: boolean, status?: ReplicaStatus): Reading {
  const counters = countersOf(sources)
  const table = tableStatsOf(sources)
  // The scan is older than the count.
  const unseeded = Math.min(table.unseededTorrents, table.torrentCount)
  return {
    announces: mapValues(counters.announces, (counts) => totalOf({ counts })),
    requests: requestResultsOf(counters),
    clients: sumClientCounts(frontEndCountsOf(sources)),
    peers: isServing
      ? { ipv4: table.ipv4PeerCount, ipv6: table.ipv6PeerCount, webrtc: table.webTorrentPeerCount }
      : {},
    torrents: isServing ? { seeded: table.torrentCount - unseeded, unseeded } : {},
    ...(isServing && { fill: sources.store.fill }),
    commits: { batches: status?.committedBatchCount ?? 0, waitMs: status?.commitLatencySumMs ?? 0 },
    replicaCount: status?.members.length ?? 0,
    shardCount: new ShardRoutes(sources.store).shards().length,
  }
}

/** Returns the number of responses of all front ends. */
export function responseCountOf({ udp, http }: StatsSources): number {
  return (
    udp.counters().responses + (http?.counters().responses ?? 0) + (http?.webSocketCounters().responses ?? 0)
  )
}

/** The metrics are public, so the counts leave out hidden swarms. */
export function tableStatsOf({ store, peerTotals }: StatsSources) {
  const { limits } = store
  const counts = peerTotals.read()
  return {
    torrentCount: counts.torrents,
    /** Number of torrents that had leechers but no seeder in the last table scan. */
    unseededTorrents: counts.unseededTorrents,
    torrentsCapacity: limits.torrents,
    ipv4PeerCount: counts.ipv4Peers,
    ipv4PeerCapacity: limits.pages4 * UNITS_PER_PAGE,
    ipv6PeerCount: counts.ipv6Peers,
    ipv6PeerCapacity: limits.pages6 * UNITS_PER_PAGE,
    /** Number of WebTorrent peers. They use the IPv6 peer capacity. */
    webTorrentPeerCount: counts.browsers,
    bytesInUse: store.bytesInUse,
    /** How often each swarm table event has occurred, keyed by the event names in `COUNTER_NAMES`. */
    eventCountsByName: store.readAllCounters(),
  }
}
