// Settings that every scenario reads from k6's environment, and the shared thresholds.

import type { Threshold } from 'k6/options'

type Thresholds = Record<string, Threshold[]>

/** Returns the tracker URL from `TARGET`, or the scenario's default. */
export function targetOr(fallback: string): string {
  return __ENV.TARGET ?? fallback
}

export const TARGET = targetOr('udp://127.0.0.1:6969/announce')
/** Test duration in seconds. */
export const SECONDS = Number(__ENV.SECONDS ?? 30)

/**
 * Returns the per-second rate from `RATE`, or the scenario's default. Each scenario documents what it counts.
 */
export function rateOr(fallback: number): number {
  return Number(__ENV.RATE ?? fallback)
}

/** Threshold for the 99th percentile of announce latency, in milliseconds. */
export const P99 = Number(__ENV.P99 ?? 250)

/** Requires every iteration to start on time. Otherwise the generator, not the tracker, is the bottleneck. */
export const IN_TIME: Thresholds = { dropped_iterations: ['count==0'] }

/** Returns the thresholds of a UDP run: almost no loss, low latency, and no errors or BEP 15 violations. */
export function thresholds(more: Thresholds = {}): Thresholds {
  return {
    ...IN_TIME,
    tracker_answered: ['count>0'],
    tracker_loss: ['value<0.001'],
    tracker_announce_p99: [`value<${P99}`],
    tracker_errors: ['count==0'],
    tracker_violations: ['count==0'],
    tracker_held: ['count==0'],
    tracker_bridge_errors: [{ threshold: 'count==0', abortOnFail: true }],
    ...more,
  }
}

/** Batch rate. The requests of each batch are spread evenly until the next batch. */
export const BATCHES_PER_SECOND = 10
export const SPREAD_MILLISECONDS = 1000 / BATCHES_PER_SECOND

/** The time for which a client that has its own connection waits for the response. */
export const CLIENT_TIMEOUT_SECONDS = 10
/** Each virtual user (VU) takes about 140 kB. */
const MAX_VUS = 2000

/**
 * Returns an open-loop scenario for clients that have their own connections. Up to `MAX_VUS`, all can wait
 * until their timeout, so a slow tracker does not reduce the load.
 */
export function clientArrivals(rate: number) {
  return { ...arrivals(rate), preAllocatedVUs: Math.min(MAX_VUS, rate * (CLIENT_TIMEOUT_SECONDS + 1)) }
}

/**
 * Returns an open-loop scenario that calls `run` `rate` times per second. k6 drops a call if all of its
 * virtual users are busy.
 */
export function arrivals(rate: number) {
  return {
    executor: 'constant-arrival-rate',
    exec: 'run',
    rate,
    duration: `${SECONDS}s`,
    preAllocatedVUs: 100,
    gracefulStop: '15s',
  } as const
}
