// Steady state: a known population re-announces at an even rate, which is a tracker's normal workload.
//
// RATE: announces per second.

import execution from 'k6/execution'
import { arrivals, BATCHES_PER_SECOND, rateOr, SPREAD_MILLISECONDS, TARGET, thresholds } from '../settings.ts'
import { Tracker } from '../tracker.ts'

const PEERS = 20_000
const MIX = { torrents: 500, seeders: 0.5, numwant: 50 }
const batchSize = Math.max(1, Math.round(rateOr(2000) / BATCHES_PER_SECOND))

export const options = {
  scenarios: { steady: arrivals(BATCHES_PER_SECOND) },
  thresholds: thresholds({ tracker_peers_per_announce: ['value>0'] }),
}

const tracker = new Tracker(TARGET)

export async function setup(): Promise<void> {
  await tracker.check()
  await tracker.fill(PEERS, MIX)
}

export async function run(): Promise<void> {
  const firstPeer = (execution.scenario.iterationInTest * batchSize) % PEERS
  await tracker.many(batchSize, { ...MIX, firstPeer, spreadMilliseconds: SPREAD_MILLISECONDS })
}

export function teardown(): void {
  tracker.report()
}
