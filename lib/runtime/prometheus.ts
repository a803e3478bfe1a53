// The parts of prom-client that the tracker and the agent use. The package's entry point would load 80 more
// modules, for default metrics, summaries and OpenTelemetry.

import { createRequire } from 'node:module'
import type * as prometheus from 'prom-client'

export const Counter: typeof prometheus.Counter = createRequire(import.meta.url)('prom-client/lib/counter.js')
export type Counter = prometheus.Counter
export const Gauge: typeof prometheus.Gauge = createRequire(import.meta.url)('prom-client/lib/gauge.js')
export type Gauge = prometheus.Gauge
export const Registry: typeof prometheus.Registry = createRequire(import.meta.url)(
  'prom-client/lib/registry.js',
)
export type Registry = prometheus.Registry
