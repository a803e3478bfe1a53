// A flash crowd: one torrent starts empty, and peers join throughout the test. At the end, a scrape checks
// the tracker's count.
//
// RATE: new peers per second. By default, 100,000 peers join in total.

import { check } from 'k6'
import execution from 'k6/execution'
import {
  arrivals,
  BATCHES_PER_SECOND,
  rateOr,
  SECONDS,
  SPREAD_MILLISECONDS,
  TARGET,
  thresholds,
} from '../settings.ts'
import { Tracker } from '../tracker.ts'

/** Maximum number of distinct peers on one address, because each needs its own port. */
const MAX_PEERS_PER_ADDRESS = 64_000
const batchSize = Math.max(1, Math.round(rateOr(100_000 / SECONDS) / BATCHES_PER_SECOND))

export const options = {
  scenarios: { 'flash-crowd': arrivals(BATCHES_PER_SECOND) },
  thresholds: thresholds({ checks: ['rate==1'], tracker_peers_per_announce: ['value>0'] }),
}

const tracker = new Tracker(TARGET)

export async function setup(): Promise<void> {
  await tracker.check()
  tracker.begin()
}

export async function run(): Promise<void> {
  await tracker.many(batchSize, {
    firstPeer: execution.scenario.iterationInTest * batchSize,
    event: 'started',
    numwant: 50,
    seeders: 0.05,
    spreadMilliseconds: SPREAD_MILLISECONDS,
  })
}

export async function teardown(): Promise<void> {
  const { leechers, seeders } = await tracker.scrape()
  const joined = batchSize * BATCHES_PER_SECOND * SECONDS
  check(leechers + seeders, {
    'the tracker counts all peers of the flash crowd': (all) =>
      all >= 0.99 * Math.min(joined, MAX_PEERS_PER_ADDRESS),
  })
  tracker.report()
}
