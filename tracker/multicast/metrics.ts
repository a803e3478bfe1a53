// The sidecar's Prometheus metrics, which docs/reference/metrics.md also lists. Labels never contain values
// from the network.

import { type Metric, PROCESS_METRICS } from '@skep/runtime/prometheus.ts'
import { snakeCase } from '../server/stats/metrics.ts'
import type { SidecarEventCounts } from './counters.ts'

export type MulticastStats = {
  readonly eventCounts: SidecarEventCounts
  readonly ready: boolean
  /** Number of interfaces on which the groups are joined. */
  readonly joinedInterfaceCount: number
  /** Number of other replicas whose sidecars are visible. */
  readonly visibleSidecarCount: number
}

export const SIDECAR_METRICS: readonly Metric<MulticastStats>[] = [
  {
    name: 'skep_multicast_events_total',
    kind: 'counter',
    help: 'Multicast sidecar events',
    labelNames: ['event'],
    read: ({ eventCounts }) =>
      Object.fromEntries(Object.entries(eventCounts).map(([name, count]) => [snakeCase(name), count])),
  },
  {
    name: 'skep_multicast_ready',
    kind: 'gauge',
    help: '1 while requests to the group reach the replica',
    read: (stats) => Number(stats.ready),
  },
  {
    name: 'skep_multicast_links',
    kind: 'gauge',
    help: 'Interfaces on which the groups are joined',
    read: (stats) => stats.joinedInterfaceCount,
  },
  {
    name: 'skep_multicast_neighbors',
    kind: 'gauge',
    help: 'Other replicas whose sidecars are visible, across all interfaces',
    read: (stats) => stats.visibleSidecarCount,
  },
  ...PROCESS_METRICS,
]
