// Peer sessions made of individual announces. Each peer joins, re-announces every second and leaves. The 20
// peers of a torrent announce together.
//
// RATE: peers that join per second.

import { check } from 'k6'
import execution from 'k6/execution'
import { arrivals, rateOr, TARGET, thresholds } from '../settings.ts'
import { Tracker } from '../tracker.ts'

const PEERS_PER_TORRENT = 20
/**
 * Torrent numbers are reused long after their peers have left. The numbers below this belong to other
 * scenarios.
 */
const FIRST_TORRENT = 1000
const TORRENTS = 9000
/** Number of announces between joining and leaving. */
const REANNOUNCES = 3
const PAUSE_MILLISECONDS = 1000

export const options = {
  scenarios: { sessions: arrivals(Math.max(1, Math.round(rateOr(200) / PEERS_PER_TORRENT))) },
  thresholds: thresholds({ checks: ['rate==1'] }),
}

const tracker = new Tracker(TARGET)

export async function setup(): Promise<void> {
  await tracker.check()
  tracker.begin()
}

export async function run(): Promise<void> {
  const session = execution.scenario.iterationInTest
  const torrent = FIRST_TORRENT + (session % TORRENTS)
  const peers = Array.from({ length: PEERS_PER_TORRENT }, (_, i) => ({
    torrent,
    peer: session * PEERS_PER_TORRENT + i,
  }))
  await Promise.all(peers.map((peer) => tracker.announce({ ...peer, event: 'started' })))
  for (let i = 0; i < REANNOUNCES; i++) {
    await new Promise<void>((fulfill) => setTimeout(fulfill, PAUSE_MILLISECONDS))
    const responses = await Promise.all(peers.map((peer) => tracker.announce(peer)))
    check(responses, { 'each peer gets the others': (all) => all.every((response) => response.peers > 0) })
  }
  await Promise.all(peers.map((peer) => tracker.announce({ ...peer, event: 'stopped' })))
  check(await tracker.scrape(torrent), {
    'a stopped peer is removed': ({ seeders, leechers }) => seeders + leechers === 0,
  })
}

export function teardown(): void {
  tracker.report()
}
