// Legitimate peers alongside abusive ones on separate addresses. The abusers create new torrents, scrape
// constantly and repeat the same joins. The thresholds require that the legitimate peers are unaffected,
// however the tracker treats the abusers.
//
// RATE: abusive requests per second. The legitimate rate is a tenth of it.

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

const PEERS = 5000
const MIX = { torrents: 100, seeders: 0.5, numwant: 50 }
const batchSize = Math.max(1, Math.round(rateOr(5000) / BATCHES_PER_SECOND / 10))
const abuseMix = { firstTorrent: 1000, latencies: 'none', spreadMilliseconds: SPREAD_MILLISECONDS } as const

export const options = {
  scenarios: {
    honest: arrivals(BATCHES_PER_SECOND),
    abuse: { ...arrivals(BATCHES_PER_SECOND), exec: 'flood' },
  },
  thresholds: {
    ...thresholds(),
    tracker_errors: [],
    tracker_held: [],
    'tracker_errors{scenario:honest}': ['count==0'],
    'tracker_held{scenario:honest}': ['count==0'],
    'tracker_announce_duration{scenario:honest}': [`p(99)<${P99}`],
  },
}

const tracker = new Tracker(TARGET)
/** The abusers. The bridge gives this population its own source addresses. */
const abusers = new Tracker(TARGET, 1)

export async function setup(): Promise<void> {
  await tracker.check()
  await tracker.fill(PEERS, MIX)
}

export async function run(): Promise<void> {
  const firstPeer = (execution.scenario.iterationInTest * batchSize) % PEERS
  await tracker.many(batchSize, { ...MIX, firstPeer, spreadMilliseconds: SPREAD_MILLISECONDS })
}

export async function flood(): Promise<void> {
  const iteration = execution.scenario.iterationInTest
  const firstPeer = iteration * batchSize * 3
  await Promise.all([
    abusers.many(batchSize * 3, { ...abuseMix, firstPeer, event: 'started', torrents: 100_000 }),
    abusers.many(batchSize * 3, { ...abuseMix, firstPeer, scrape: 15, torrents: 100_000 }),
    abusers.many(batchSize * 4, { ...abuseMix, event: 'started', numwant: 1000 }),
  ])
}

export function teardown(): void {
  tracker.report()
}
