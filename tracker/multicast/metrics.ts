// The sidecar's Prometheus metrics, which docs/reference/metrics.md also lists. Labels never contain values
// from the network.

import { addProcessMetrics } from '@skep/runtime/process-metrics.ts'
import { Counter, Gauge, Registry } from '@skep/runtime/prometheus.ts'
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

/** Creates the registry. `stats` is called on each scrape. */
export function createSidecarMetrics(stats: () => MulticastStats): Registry {
  const registry = new Registry()
  const registers = [registry]
  new Counter({
    name: 'skep_multicast_events_total',
    help: 'Multicast sidecar events',
    labelNames: ['event'],
    registers,
    collect() {
      this.reset()
      for (const [name, n] of Object.entries(stats().eventCounts)) this.inc({ event: snakeCase(name) }, n)
    },
  })
  new Gauge({
    name: 'skep_multicast_ready',
    help: '1 while requests to the group reach the replica',
    registers,
    collect() {
      this.set(Number(stats().ready))
    },
  })
  new Gauge({
    name: 'skep_multicast_links',
    help: 'Interfaces on which the groups are joined',
    registers,
    collect() {
      this.set(stats().joinedInterfaceCount)
    },
  })
  new Gauge({
    name: 'skep_multicast_neighbors',
    help: 'Other replicas whose sidecars are visible, across all interfaces',
    registers,
    collect() {
      this.set(stats().visibleSidecarCount)
    },
  })
  addProcessMetrics(registry)
  return registry
}
