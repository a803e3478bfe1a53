// Renders tables of metrics in Prometheus's text format, for the tracker, the sidecar and the agent.

import { residentBytes } from './system-state.ts'

export type Metric<Source> = {
  readonly name: string
  readonly kind: 'counter' | 'gauge'
  readonly help: string
  readonly labelNames: readonly string[]
  /** Returns the current samples. Null means that there are none. */
  readonly read: (source: Source) => Samples | null
}

/** A value, or the samples for each value of the next label. */
type Samples = number | { readonly [labelValue: string]: Samples }

/** The media type of the text that `renderMetrics` returns. */
export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

function definitionOf(kind: Metric<unknown>['kind']) {
  return <Source>(
    name: string,
    help: string,
    read: Metric<Source>['read'],
    ...labelNames: string[]
  ): Metric<Source> => ({ name, kind, help, read, labelNames })
}

export const defineCounter = definitionOf('counter')
export const defineGauge = definitionOf('gauge')

/** Process metrics under their standard names, so that stock dashboards find them. */
export const PROCESS_METRICS = [
  defineCounter('process_cpu_seconds_total', 'User and system CPU time of the process', () => {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1e6
  }),
  defineGauge('process_resident_memory_bytes', 'Resident memory of the process', residentBytes),
  defineGauge('process_start_time_seconds', 'Unix time at which the process started', () =>
    Math.round(performance.timeOrigin / 1000),
  ),
]

/** Reads each metric from `source`, and returns the body of a response to a scrape. */
export async function renderMetrics<Source>(
  metrics: readonly Metric<Source>[],
  source: Source,
): Promise<string> {
  // The package has about 80 modules, and many processes are never scraped.
  const { Counter, Gauge, Registry } = (await import('@prometheus-io/client')).default
  const registry = new Registry()
  for (const { name, kind, help, labelNames, read } of metrics) {
    const instrument = new (kind === 'counter' ? Counter : Gauge)({
      name,
      help,
      labelNames,
      registers: [registry],
    })
    const add = (samples: Samples, labelValues: string[]): void => {
      if (typeof samples === 'number') instrument.labels(...labelValues).inc(samples)
      else for (const [value, inner] of Object.entries(samples)) add(inner, [...labelValues, value])
    }
    // A metric without labels starts with a sample of 0.
    if (labelNames.length === 0) instrument.remove()
    add(read(source) ?? {}, [])
  }
  return registry.metrics()
}
