// Connects a replica's statistics, metrics and probes (stats.ts, metrics.ts, tick.ts) to the HTTP front end
// and to the control API's Status call.

import type { Logger } from '@skep/cli/log.ts'
import type { StatusMessage } from '../../admin/control/cluster.ts'
import type { TrackerConfig } from '../../config/types.ts'
import type { Probe } from '../../frontend/http/health/health.ts'
import type { ReplicaHandle } from '../../replica/thread/handle.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { Control } from '../../threads/state.ts'
import type { PeriodicBackups } from '../backups/periodic.ts'
import { type CertificateState, createMetrics } from './metrics.ts'
import {
  metricSourcesOf,
  rejectionCountOf,
  responseCountOf,
  type StatsSources,
  statsOf,
  statusMessageOf,
} from './stats.ts'
import { createPeerTotals } from './table-scan.ts'
import { startTicker } from './tick.ts'

/** The ports and addresses on which announces are accepted. */
type Ports = { readonly udpPort: number; readonly httpPort: number; readonly hosts: string[] }
type HttpFrontEndStats = {
  counters(): Record<string, number>
  /** Returns warnings about clients that flood the HTTP front end. */
  warnings(): readonly string[]
  readonly port: number
  webCounters(): Readonly<Record<string, number>>
  readonly hosts: readonly string[]
}
type Counts = () => Readonly<Record<string, number>>

export type ReportOptions = {
  readonly config: TrackerConfig
  readonly version: string
  readonly store: Store
  readonly control: Control
  readonly replica: ReplicaHandle
  readonly udp: Counts
  /** Returns warnings about flooding networks. They are shown only in the authenticated status. */
  readonly floodWarnings: () => string[]
  /** Returns the control API server's counters. */
  readonly controlApi: Counts
  /** Returns the active TLS certificates, keyed by purpose: `public` or `replica`. */
  readonly certificates: () => Readonly<Record<string, CertificateState>>
  readonly log: Logger
  /** Warnings about the configuration and the host, collected once at startup. */
  readonly startupWarnings: readonly string[]
  /** True if the replica is preparing to shut down: it fails readiness but keeps serving. */
  readonly isDraining: () => boolean
  /** Returns the load error of each access list file (allow, deny, networks), or '' for one that loaded. */
  readonly listErrors: () => Readonly<Record<string, string>>
  readonly backups: Pick<PeriodicBackups, 'stats' | 'error'>
}

export type Report = {
  /** Handlers for the HTTP front end's status endpoints. */
  readonly handlers: {
    readonly stats: () => Promise<object>
    readonly metricsText: () => Promise<string>
    readonly ready: () => Probe
    readonly live: () => Probe
    readonly onError: (error: unknown) => void
  }
  readonly status: () => Promise<StatusMessage>
  readonly live: () => Probe
  /** Registers the HTTP front end, which starts after the report is created. */
  attachHttp(http: HttpFrontEndStats, udpPort: number): void
  stop(): void
}

export function startReport(options: ReportOptions): Report {
  const { config, store, log, udp } = options
  let httpCounts: Counts = () => ({})
  let webCounts: Counts = () => ({})
  let httpWarnings = (): readonly string[] => []
  let ports: Ports = { udpPort: 0, httpPort: 0, hosts: [] }
  const counts = { udp, http: () => httpCounts(), web: () => webCounts() }
  const peerTotals = createPeerTotals(store)
  const ticker = startTicker({
    ...config,
    ...options,
    peerTotals,
    rejectionCount: () => rejectionCountOf(counts),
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
    rate: ticker.rate,
    ready: ticker.ready,
  }
  const metrics = createMetrics(metricSourcesOf(sources))
  const httpsOnly = config.tls === 'required' && 'public' in options.certificates()
  return {
    handlers: {
      stats: () => statsOf(sources),
      metricsText: metrics.text,
      ready: ticker.ready,
      live: ticker.live,
      onError: (err) => log.error({ err }, 'an HTTP request failed'),
    },
    status: async () => ({ ...(await statusMessageOf(sources)), ...ports, httpsOnly }),
    live: ticker.live,
    attachHttp(http, udpPort) {
      httpCounts = () => http.counters()
      webCounts = () => http.webCounters()
      httpWarnings = () => http.warnings()
      ports = { udpPort, httpPort: http.port, hosts: [...http.hosts] }
    },
    stop() {
      ticker.stop()
      metrics.stop()
    },
  }
}
