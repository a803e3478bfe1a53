// The replica's Prometheus metrics, each with a function that reads its value. metrics.test.ts checks that
// docs/reference/metrics.md lists the same ones. Labels never contain secrets or values from clients, such as
// addresses, info_hashes or user agents.

import { monitorEventLoopDelay } from 'node:perf_hooks'
import { PROCESS_METRICS } from '@skep/cli/process-metrics.ts'
import { Counter, Gauge, Registry } from 'prom-client'
import { CONTROL_COUNTERS } from '../../admin/control/server.ts'
import { HTTP_COUNTERS } from '../../frontend/http/common/counters.ts'
import { UDP_COUNTERS } from '../../frontend/udp/socket/counters.ts'
import { WEB_COUNTERS } from '../../frontend/ws/connection/counters.ts'
import { COUNTERS } from '../../swarm/table/layout.ts'
import type { BackupStats } from '../backups/periodic.ts'

/** The replica's state, as last reported by its thread. */
export type ReplicaStats = {
  readonly role: string
  readonly term: number
  readonly members: number
  /** The replica's short ID (`--id`). */
  readonly number: number
  readonly commit: number
  readonly applied: number
  readonly lastIndex: number
  readonly snapshotIndex: number
  readonly logBytes: number
  /** Bytes exchanged with other members since startup, excluding TLS overhead. */
  readonly linkBytes: { readonly sent: number; readonly received: number }
  /** Number of replica loop iterations that wrote something, since startup. */
  readonly busyIterations: number
  /** Number of synced writes since startup. `syncSeconds` is the time spent in them. */
  readonly syncs: number
  readonly rejectedIncarnations: number
  readonly syncSeconds: number
  readonly diskFull: boolean
  /** True while the replica holds a lease and serves announces. */
  readonly serving: boolean
}

export type TableStats = {
  readonly torrents: number
  /** Number of torrents that had leechers but no seeder in the last table scan. */
  readonly unseededTorrents: number
  readonly torrentsCapacity: number
  readonly peers4: number
  readonly peers4Capacity: number
  readonly peers6: number
  readonly peers6Capacity: number
  /** Number of WebTorrent peers. They use the IPv6 peer capacity. */
  readonly peersWeb: number
  readonly bytes: number
  /** How often each swarm table event has occurred, keyed by the event names in `COUNTERS`. */
  readonly events: Record<string, number>
}

/**
 * State of an active certificate: its expiry in Unix milliseconds, and why its current files could not be
 * loaded ('' if they were).
 */
export type CertificateState = { readonly expiresAt: number; readonly error: string }

export type MetricSources = {
  readonly version: string
  readonly intervalSeconds: () => number
  readonly table: () => TableStats
  readonly udp: () => Record<string, number>
  readonly http: () => Record<string, number>
  readonly web: () => Record<string, number>
  readonly controlApi: () => Record<string, number>
  readonly certificates: () => Readonly<Record<string, CertificateState>>
  /** Returns the number of log lines that could not be written since startup. */
  readonly lostLines: () => number
  /** Returns the load error of each access list file (allow, deny, networks), or '' for one that loaded. */
  readonly listErrors: () => Readonly<Record<string, string>>
  /** Returns statistics of the periodic backups (`--backup-dir`), or null if they are disabled. */
  readonly backups: () => BackupStats | null
  /**
   * Returns the replica thread's statistics. Rejects if the thread does not respond; its metrics are then
   * omitted.
   */
  readonly replica: () => Promise<ReplicaStats>
}

type MetricValues = {
  readonly version: string
  readonly intervalSeconds: number
  readonly uptimeSeconds: number
  readonly table: TableStats
  readonly udp: Record<string, number>
  readonly http: Record<string, number>
  readonly web: Record<string, number>
  readonly controlApi: Record<string, number>
  readonly certificates: Readonly<Record<string, CertificateState>>
  readonly lostLines: number
  readonly listErrors: Readonly<Record<string, string>>
  readonly backups: BackupStats | null
  readonly replica: ReplicaStats | null
  readonly memory: NodeJS.MemoryUsage
  /**
   * The main thread's event loop delay since the last scrape, in seconds: median, 99th percentile and
   * maximum.
   */
  readonly delay: { readonly p50: number; readonly p99: number; readonly max: number }
}

export type MetricKind = 'counter' | 'gauge'

export type Metric = {
  readonly name: string
  readonly kind: MetricKind
  readonly help: string
  /** Name of the metric's only label, if it has one. */
  readonly label?: string
  /** Returns the value, or the values by label. Null omits the metric. */
  readonly read: (values: MetricValues) => number | Readonly<Record<string, number>> | null
}

const ROLES = ['leader', 'follower', 'candidate', 'pre-candidate'] as const

export const snakeCase = (name: string): string => name.replace(/[A-Z]/g, (c) => `_${c.toLowerCase()}`)

/** False for names that end in `Now`, which are gauges and not event counters. */
const isEventCounter = (name: string) => !name.endsWith('Now')

/** Values of the `event` label, by metric. */
export const EVENTS = {
  skep_table_events_total: [...COUNTERS],
  skep_udp_events_total: UDP_COUNTERS.filter(isEventCounter).map(snakeCase),
  skep_http_events_total: Object.keys(HTTP_COUNTERS).map(snakeCase),
  skep_websocket_events_total: Object.keys(WEB_COUNTERS).map(snakeCase),
  skep_control_events_total: Object.keys(CONTROL_COUNTERS).map(snakeCase),
} as const

const eventCountsOf = (counts: Record<string, number>): Record<string, number> =>
  Object.fromEntries(
    Object.entries(counts)
      .filter(([name]) => isEventCounter(name))
      .map(([name, value]) => [snakeCase(name), value]),
  )

const byProtocol = ({ udp, http, web }: MetricValues, counterName: string): Record<string, number> => ({
  udp: udp[counterName] ?? 0,
  http: http[counterName] ?? 0,
  websocket: web[counterName] ?? 0,
})

const gauge = (name: string, help: string, read: Metric['read'], label?: string): Metric =>
  label === undefined ? { name, kind: 'gauge', help, read } : { name, kind: 'gauge', help, read, label }
const counter = (name: string, help: string, read: Metric['read'], label?: string): Metric => ({
  ...gauge(name, help, read, label),
  kind: 'counter',
})
const fromReplicaStats =
  (read: (replica: ReplicaStats) => number): Metric['read'] =>
  ({ replica }) =>
    replica === null ? null : read(replica)

const perCertificate =
  (read: (certificate: CertificateState) => number): Metric['read'] =>
  ({ certificates }) =>
    Object.fromEntries(Object.entries(certificates).map(([use, certificate]) => [use, read(certificate)]))

export const METRICS: readonly Metric[] = [
  gauge('skep_info', 'Always 1; the label holds the version', (f) => ({ [f.version]: 1 }), 'version'),
  gauge('skep_uptime_seconds', 'Seconds since the process started', (f) => f.uptimeSeconds),
  gauge(
    'skep_announce_interval_seconds',
    'Current announce interval, before jitter',
    (f) => f.intervalSeconds,
  ),
  gauge('skep_torrents', 'Torrents in the swarm table', (f) => f.table.torrents),
  gauge(
    'skep_torrents_unseeded',
    'Torrents that have leechers but no seeder',
    (f) => f.table.unseededTorrents,
  ),
  gauge(
    'skep_torrents_capacity',
    'Maximum number of torrents in the swarm table',
    (f) => f.table.torrentsCapacity,
  ),
  gauge(
    'skep_peers',
    'Peers in the swarm table; a dual-stack client counts in both families, and webrtc peers use IPv6 capacity',
    (f) => ({ ipv4: f.table.peers4, ipv6: f.table.peers6, webrtc: f.table.peersWeb }),
    'family',
  ),
  gauge(
    'skep_peers_capacity',
    'Maximum number of peers in the swarm table',
    (f) => ({ ipv4: f.table.peers4Capacity, ipv6: f.table.peers6Capacity }),
    'family',
  ),
  gauge('skep_table_bytes', 'Bytes of the swarm table in use', (f) => f.table.bytes),
  counter(
    'skep_table_events_total',
    'Swarm table events since bootstrap; identical on every member',
    (f) => f.table.events,
    'event',
  ),
  counter(
    'skep_refused_copies_total',
    'Connections rejected because they came from a stale or duplicate copy of a data directory',
    fromReplicaStats((r) => r.rejectedIncarnations),
  ),
  counter('skep_udp_events_total', 'UDP front end events', (f) => eventCountsOf(f.udp), 'event'),
  counter('skep_http_events_total', 'HTTP front end events', (f) => eventCountsOf(f.http), 'event'),
  counter('skep_websocket_events_total', 'WebSocket front end events', (f) => eventCountsOf(f.web), 'event'),
  counter(
    'skep_control_events_total',
    'Control API listener events',
    (f) => eventCountsOf(f.controlApi),
    'event',
  ),
  gauge(
    'skep_tls_certificate_expiry_seconds',
    'Unix time at which the active certificate expires; use is public (HTTP and control API) or replica',
    perCertificate(({ expiresAt }) => expiresAt / 1000),
    'use',
  ),
  gauge(
    'skep_tls_certificate_error',
    '1 while the certificate files are unusable and the previous certificate stays active',
    perCertificate(({ error }) => (error === '' ? 0 : 1)),
    'use',
  ),
  gauge(
    'skep_pending_requests',
    'Announces whose change waits to be committed',
    (f) => byProtocol(f, 'pendingNow'),
    'protocol',
  ),
  gauge(
    'skep_waiting_requests',
    'Requests that wait for a leader',
    (f) => byProtocol(f, 'waitingNow'),
    'protocol',
  ),
  gauge(
    'skep_udp_xdp_queues',
    'Interface queues served by AF_XDP; 0 when ordinary sockets are used',
    (f) => f.udp.xdpQueuesNow ?? 0,
  ),
  gauge(
    'skep_http_connections',
    'Open HTTP connections, including WebSockets',
    (f) => f.http.connectionsNow ?? 0,
  ),
  gauge('skep_websockets', 'Open WebSockets of browsers', (f) => f.web.socketsNow ?? 0),
  gauge('skep_relayed_agents', 'Agents that use this replica as a relay', (f) => f.web.agentsNow ?? 0),
  gauge(
    'skep_relayed_web_uis',
    'Web UIs connected to an agent through this replica',
    (f) => f.web.agentPagesNow ?? 0,
  ),
  gauge(
    'skep_serving',
    '1 while the replica has a valid lease and serves announces',
    fromReplicaStats((r) => Number(r.serving)),
  ),
  gauge(
    'skep_replica_id',
    'Short ID of this replica (--id); the highest is preferred as leader',
    fromReplicaStats((r) => r.number),
  ),
  gauge(
    'skep_role',
    '1 for the role this replica has in Raft, 0 for the others',
    ({ replica }) =>
      replica === null
        ? null
        : Object.fromEntries(ROLES.map((role) => [role, Number(role === replica.role)])),
    'role',
  ),
  gauge(
    'skep_raft_members',
    'Members of the Raft group',
    fromReplicaStats((r) => r.members),
  ),
  gauge(
    'skep_raft_term',
    'Raft term',
    fromReplicaStats((r) => r.term),
  ),
  gauge(
    'skep_raft_commit_index',
    'Highest log index known to be committed',
    fromReplicaStats((r) => r.commit),
  ),
  gauge(
    'skep_raft_applied_index',
    'Highest log index applied to the swarm table',
    fromReplicaStats((r) => r.applied),
  ),
  gauge(
    'skep_log_last_index',
    'Highest index in the log on disk',
    fromReplicaStats((r) => r.lastIndex),
  ),
  gauge(
    'skep_log_snapshot_index',
    'Index of the newest snapshot on disk',
    fromReplicaStats((r) => r.snapshotIndex),
  ),
  gauge(
    'skep_log_bytes',
    'Bytes of entries in the log on disk',
    fromReplicaStats((r) => r.logBytes),
  ),
  counter(
    'skep_link_bytes_total',
    'Bytes exchanged with other members, before encryption',
    ({ replica }) => replica && { ...replica.linkBytes },
    'direction',
  ),
  counter(
    'skep_replica_loop_iterations_total',
    'Iterations of the replica loop that did work',
    fromReplicaStats((r) => r.busyIterations),
  ),
  counter(
    'skep_log_syncs_total',
    'Synced writes of the log',
    fromReplicaStats((r) => r.syncs),
  ),
  counter(
    'skep_log_sync_seconds_total',
    'Seconds spent in synced writes of the log',
    fromReplicaStats((r) => r.syncSeconds),
  ),
  gauge(
    'skep_disk_full',
    '1 while the log cannot be written and changes are rejected',
    fromReplicaStats((r) => Number(r.diskFull)),
  ),
  gauge(
    'skep_access_list_error',
    '1 while a list file is unusable and the previous list stays active',
    (f) =>
      Object.fromEntries(Object.entries(f.listErrors).map(([list, error]) => [list, Number(error !== '')])),
    'list',
  ),
  gauge(
    'skep_backup_age_seconds',
    'Age of the newest backup in --backup-dir; absent if there is none',
    (f) => f.backups?.ageSeconds ?? null,
  ),
  gauge('skep_backup_bytes', 'Size of the newest backup', (f) => f.backups?.bytes ?? null),
  counter('skep_backup_failures_total', 'Periodic backups that failed', (f) => f.backups?.failures ?? null),
  counter(
    'skep_lost_log_lines_total',
    'Log lines dropped because the reader was gone or slow, or the disk was full',
    (f) => f.lostLines,
  ),
  gauge(
    'skep_event_loop_delay_seconds',
    'Event loop delay of the main thread since the last scrape',
    (f) => ({ '0.5': f.delay.p50, '0.99': f.delay.p99, '1': f.delay.max }),
    'quantile',
  ),
  gauge('nodejs_heap_size_used_bytes', 'JavaScript heap in use by the main thread', (f) => f.memory.heapUsed),
  ...PROCESS_METRICS,
]

/** Creates the metrics. `text` renders /metrics, and `stop` ends the event loop monitoring. */
export function createMetrics(sources: MetricSources): { text(): Promise<string>; stop(): void } {
  const registry = new Registry()
  const delay = monitorEventLoopDelay({ resolution: 20 })
  delay.enable()
  const instruments = METRICS.map((metric) => {
    const configuration = {
      name: metric.name,
      help: metric.help,
      labelNames: metric.label === undefined ? [] : [metric.label],
      registers: [registry],
    }
    return {
      metric,
      instrument: metric.kind === 'counter' ? new Counter(configuration) : new Gauge(configuration),
    }
  })
  return {
    async text() {
      const replica = await sources.replica().catch(() => null)
      const values: MetricValues = {
        version: sources.version,
        intervalSeconds: sources.intervalSeconds(),
        uptimeSeconds: Math.round(process.uptime()),
        table: sources.table(),
        udp: sources.udp(),
        http: sources.http(),
        web: sources.web(),
        controlApi: sources.controlApi(),
        certificates: sources.certificates(),
        lostLines: sources.lostLines(),
        listErrors: sources.listErrors(),
        backups: sources.backups(),
        replica,
        memory: process.memoryUsage(),
        delay: {
          p50: nanosecondsToSeconds(delay.percentile(50)),
          p99: nanosecondsToSeconds(delay.percentile(99)),
          max: nanosecondsToSeconds(delay.max),
        },
      }
      delay.reset()
      for (const { metric, instrument } of instruments) updateInstrument(metric, instrument, values)
      return registry.metrics()
    },
    stop() {
      delay.disable()
    },
  }
}

/** Converts a delay sample from nanoseconds to seconds and subtracts the 20 ms sampling interval. */
const nanosecondsToSeconds = (nanoseconds: number): number =>
  Number.isFinite(nanoseconds) ? Math.max(0, nanoseconds / 1e9 - 0.02) : 0

function updateInstrument(metric: Metric, instrument: Counter | Gauge, values: MetricValues): void {
  const value = metric.read(values)
  instrument.reset()
  if (value === null) {
    if (metric.label === undefined) instrument.remove()
    return
  }
  if (typeof value === 'number') instrument.inc(value)
  else for (const [label, n] of Object.entries(value)) instrument.inc({ [metric.label!]: label }, n)
}
