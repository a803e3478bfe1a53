// Connects a replica's statistics, metrics and probes (stats.ts, metrics.ts, tick.ts) to the HTTP front end
// and to the control API's Status call.

import type { Logger } from '@skep/cli/log.ts'
import type { StatusMessage } from '../../admin/control/cluster.ts'
import type { TrackerConfig } from '../../config/types.ts'
import type { ProbeResult } from '../../frontend/http/health/health.ts'
import type { ReplicaHandle } from '../../replica/thread/handle.ts'
import { localShardStatusOf } from '../../shard/api/admin.ts'
import { ShardRoutes } from '../../shard/ring/routes.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { SharedReplicaState } from '../../threads/state.ts'
import type { PeriodicBackups } from '../backups/periodic.ts'
import { type CertificateState, createMetrics } from './metrics.ts'
import {
  addressRejectionCountOf,
  metricSourcesOf,
  responseCountOf,
  type StatsSources,
  statsJsonOf,
  statusMessageOf,
} from './stats.ts'
import { createPeerTotalsScanner } from './table-scan.ts'
import { startTicker } from './tick.ts'

/** The ports and addresses on which announces are accepted. */
type AnnounceListenAddresses = {
  readonly udpPort: number
  readonly httpPort: number
  readonly hosts: string[]
}
type HttpFrontEndStats = {
  counters(): Record<string, number>
  /** Returns warnings about clients that flood the HTTP front end. */
  warnings(): readonly string[]
  readonly port: number
  webSocketCounters(): Readonly<Record<string, number>>
  readonly hosts: readonly string[]
}
type CountersGetter = () => Readonly<Record<string, number>>

export type StatusReporterOptions = {
  readonly config: TrackerConfig
  readonly version: string
  readonly store: Store
  readonly sharedServingState: SharedReplicaState
  readonly replica: ReplicaHandle
  readonly udpCounters: CountersGetter
  /** Returns warnings about flooding networks. They are shown only in the authenticated status. */
  readonly floodWarnings: () => string[]
  /** Returns the control API server's counters. */
  readonly controlApiCounters: CountersGetter
  /** Null without TLS. */
  readonly certificate: CertificateState | null
  readonly log: Logger
  /** Warnings about the configuration and the host, collected once at startup. */
  readonly startupWarnings: readonly string[]
  /** True if the replica is preparing to shut down: it fails readiness but keeps serving. */
  readonly isDraining: () => boolean
  /** Returns the load error of each access list file (allow, deny, networks), or '' for one that loaded. */
  readonly accessListErrors: () => Readonly<Record<string, string>>
  readonly backups: Pick<PeriodicBackups, 'stats' | 'lastFailureMessage'>
}

export type StatusReporter = {
  /** Handlers for the HTTP front end's status endpoints. */
  readonly httpStatusHandlers: {
    readonly stats: () => Promise<object>
    readonly metricsText: () => Promise<string>
    readonly ready: () => ProbeResult
    readonly live: () => ProbeResult
    readonly onError: (error: unknown) => void
  }
  readonly status: () => Promise<StatusMessage>
  readonly live: () => ProbeResult
  /** Registers the HTTP front end, which starts later than the status reporter. */
  attachHttp(http: HttpFrontEndStats, udpPort: number): void
  stop(): void
}

export function startStatusReporter(options: StatusReporterOptions): StatusReporter {
  const { config, store, log, udpCounters } = options
  let httpCounts: CountersGetter = () => ({})
  let webCounts: CountersGetter = () => ({})
  let httpWarnings = (): readonly string[] => []
  let ports: AnnounceListenAddresses = { udpPort: 0, httpPort: 0, hosts: [] }
  const counts = { udpCounters, httpCounters: () => httpCounts(), webSocketCounters: () => webCounts() }
  const peerTotals = createPeerTotalsScanner(store)
  const ticker = startTicker({
    ...config,
    ...options,
    peerTotals,
    addressRejectionCount: () => addressRejectionCountOf(counts),
    responseCount: () => responseCountOf(counts),
  })
  const { status } = options.replica
  const sources: StatsSources = {
    ...config,
    ...options,
    ...counts,
    peerTotals,
    floodWarnings: () => [...options.floodWarnings(), ...httpWarnings()],
    status,
    responsesPerSecond: ticker.responsesPerSecond,
    checkReadiness: ticker.checkReadiness,
  }
  const metrics = createMetrics(metricSourcesOf(sources))
  const shardRoutes = new ShardRoutes(store)
  const httpsOnly = config.tls === 'required' && options.certificate !== null
  return {
    httpStatusHandlers: {
      stats: () => statsJsonOf(sources),
      metricsText: metrics.text,
      ready: ticker.checkReadiness,
      live: ticker.checkLiveness,
      onError: (err) => log.error({ err }, 'an HTTP request failed'),
    },
    status: async () => ({
      ...(await statusMessageOf(sources)),
      ...ports,
      ...localShardStatusOf(shardRoutes),
      httpsOnly,
      publicUrls: [...config.publicUrls],
    }),
    live: ticker.checkLiveness,
    attachHttp(http, udpPort) {
      httpCounts = () => http.counters()
      webCounts = () => http.webSocketCounters()
      httpWarnings = () => http.warnings()
      ports = { udpPort, httpPort: http.port, hosts: [...http.hosts] }
    },
    stop() {
      ticker.stop()
      metrics.stop()
    },
  }
}
