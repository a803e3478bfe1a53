// The sidecar's Prometheus metrics, which docs/reference/metrics.md also lists. Labels never contain values
// from the network.

import { defineCounter, defineGauge, type Metric, PROCESS_METRICS } from '@skep/runtime/prometheus.ts'
import { snakeCase } from '../main-thread/stats/metrics.ts'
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
  defineCounter(
    'skep_multicast_events_total',
    'Multicast sidecar events',
    ({ eventCounts }) =>
      Object.fromEntries(Object.entries(eventCounts).map(([name, count]) => [snakeCase(name), count])),
    'event',
  ),
  defineGauge('skep_multicast_ready', '1 while requests to the group reach the replica', (stats) =>
    Number(stats.ready),
  ),
  defineGauge(
    'skep_multicast_links',
    'Interfaces on which the groups are joined',
    (stats) => stats.joinedInterfaceCount,
  ),
  defineGauge(
    'skep_multicast_neighbors',
    'Other replicas whose sidecars are visible, across all interfaces',
    (stats) => stats.visibleSidecarCount,
  ),
  ...PROCESS_METRICS,
]
