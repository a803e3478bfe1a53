// Process metrics under their standard Prometheus names, so that stock dashboards find them.

import { Counter, Gauge, type Registry } from './prometheus.ts'

export const PROCESS_METRICS = [
  {
    name: 'process_cpu_seconds_total',
    kind: 'counter',
    help: 'User and system CPU time of the process',
    read(): number {
      const { user, system } = process.cpuUsage()
      return (user + system) / 1e6
    },
  },
  {
    name: 'process_resident_memory_bytes',
    kind: 'gauge',
    help: 'Resident memory of the process',
    read: () => process.memoryUsage.rss(),
  },
  {
    name: 'process_start_time_seconds',
    kind: 'gauge',
    help: 'Unix time at which the process started',
    read: () => Math.round(performance.timeOrigin / 1000),
  },
] as const

/** Registers `PROCESS_METRICS`, which are read at each scrape. */
export function addProcessMetrics(registry: Registry): void {
  for (const { name, kind, help, read } of PROCESS_METRICS) {
    const metric: Counter | Gauge = new (kind === 'counter' ? Counter : Gauge)({
      name,
      help,
      registers: [registry],
      collect() {
        metric.reset()
        metric.inc(read())
      },
    })
  }
}
