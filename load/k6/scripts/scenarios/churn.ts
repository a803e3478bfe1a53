// Peers join and leave at the same rate, so the total stays constant. Every announce changes the tracker's
// state.
//
// RATE: peers that join per second. As many peers leave.

import { check } from 'k6'
import execution from 'k6/execution'
import { arrivals, BATCHES_PER_SECOND, rateOr, SPREAD_MILLISECONDS, TARGET, thresholds } from '../settings.ts'
import { Tracker } from '../tracker.ts'

const PEERS = 10_000
const MIX = { torrents: 100, seeders: 0.3, numwant: 50 }
const batchSize = Math.max(1, Math.round(rateOr(500) / BATCHES_PER_SECOND))

export const options = {
  scenarios: { churn: arrivals(BATCHES_PER_SECOND) },
  thresholds: thresholds({ checks: ['rate==1'], tracker_peers_per_announce: ['value>0'] }),
}

const tracker = new Tracker(TARGET)

export async function setup(): Promise<void> {
  await tracker.check()
  await tracker.fill(PEERS, MIX)
}

export async function run(): Promise<void> {
  const firstPeer = execution.scenario.iterationInTest * batchSize
  const mix = { ...MIX, spreadMilliseconds: SPREAD_MILLISECONDS }
  await Promise.all([
    tracker.many(batchSize, { ...mix, firstPeer: firstPeer + PEERS, event: 'started' }),
    tracker.many(batchSize, { ...mix, firstPeer, event: 'stopped' }),
  ])
}

export async function teardown(): Promise<void> {
  const torrents = Array.from({ length: MIX.torrents }, (_, torrent) => tracker.scrape(torrent))
  const all = (await Promise.all(torrents)).reduce(
    (sum, { leechers, seeders }) => sum + leechers + seeders,
    0,
  )
  check(all, { 'the peer count is unchanged': (now) => Math.abs(now - PEERS) <= 0.01 * PEERS })
  tracker.report()
}
