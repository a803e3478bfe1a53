// The full lifecycle of two peers in their own torrent. A seeder joins, a leecher finds it and completes, and
// both leave. The responses are checked against the expected state at each step.
//
// RATE: lifecycles per second.

import { check } from 'k6'
import execution from 'k6/execution'
import { arrivals, rateOr, TARGET, thresholds } from '../settings.ts'
import { Tracker } from '../tracker.ts'

/**
 * Torrent numbers are reused long after their peers have left. The numbers below this belong to other
 * scenarios.
 */
const FIRST_TORRENT = 1000
const TORRENTS = 9000
const LEECHER_LEFT_BYTES = 1 << 30

export const options = {
  scenarios: { life: arrivals(rateOr(20)) },
  thresholds: thresholds({ checks: ['rate==1'] }),
}

const tracker = new Tracker(TARGET)

export async function setup(): Promise<void> {
  await tracker.check()
  tracker.begin()
}

export async function run(): Promise<void> {
  const iteration = execution.scenario.iterationInTest
  const torrent = FIRST_TORRENT + (iteration % TORRENTS)
  const seeder = { torrent, peer: 2 * iteration }
  const leecher = { torrent, peer: 2 * iteration + 1 }
  await tracker.announce({ ...seeder, event: 'started', left: 0 })
  const joined = await tracker.announce({ ...leecher, event: 'started', left: LEECHER_LEFT_BYTES })
  check(joined, {
    'a joining peer gets the seeder': ({ peers, seeders }) => peers > 0 && seeders === 1,
    'the response has an interval': ({ interval }) => interval > 0,
  })
  await tracker.announce({ ...leecher, left: LEECHER_LEFT_BYTES / 2 })
  await tracker.announce({ ...leecher, event: 'completed', left: 0 })
  check(await tracker.scrape(torrent), {
    'a completed peer counts as a seeder': ({ seeders, leechers }) => seeders === 2 && leechers === 0,
  })
  await Promise.all([
    tracker.announce({ ...leecher, event: 'stopped', left: 0 }),
    tracker.announce({ ...seeder, event: 'stopped', left: 0 }),
  ])
  check(await tracker.scrape(torrent), {
    'a stopped peer is removed': ({ seeders, leechers }) => seeders + leechers === 0,
  })
}

export function teardown(): void {
  tracker.report()
}
