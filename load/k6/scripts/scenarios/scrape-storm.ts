// Many scrapes of several torrents each, as index sites and clients send them.
//
// RATE: scrapes per second, with ten torrents each.

import execution from 'k6/execution'
import {
  arrivals,
  BATCHES_PER_SECOND,
  P99,
  rateOr,
  SPREAD_MILLISECONDS,
  TARGET,
  thresholds,
} from '../settings.ts'
import { Tracker } from '../tracker.ts'

const MIX = { torrents: 500, seeders: 0.5 }
const batchSize = Math.max(1, Math.round(rateOr(2000) / BATCHES_PER_SECOND))

export const options = {
  scenarios: { 'scrape-storm': arrivals(BATCHES_PER_SECOND) },
  thresholds: thresholds({ tracker_scrape_duration: [`p(99)<${P99}`] }),
}

const tracker = new Tracker(TARGET)

export async function setup(): Promise<void> {
  await tracker.check()
  await tracker.fill(5000, MIX)
}

export async function run(): Promise<void> {
  const firstPeer = execution.scenario.iterationInTest * batchSize
  await tracker.many(batchSize, { ...MIX, firstPeer, scrape: 10, spreadMilliseconds: SPREAD_MILLISECONDS })
}

export function teardown(): void {
  tracker.report()
}
