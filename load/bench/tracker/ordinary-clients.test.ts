// Tests that the ordinary load has the mix and the arrival times that the documentation states.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Churn } from './ordinary-clients.ts'

test('a quarter of the announces change a swarm, and the others refresh a live peer', () => {
  const churn = new Churn({ torrents: 1000, peers: 2000, skew: 3, seeders: 0.75, seed: 1 })
  const torrentByPeer = new Map(churn.preload().map(({ peer, torrent }) => [peer, torrent]))
  const announces = churn.arrivals(5000, 4)
  for (const { peer, torrent, event } of announces) {
    assert.equal(torrentByPeer.get(peer), event === 'started' ? undefined : torrent)
    if (event === 'stopped') torrentByPeer.delete(peer)
    else torrentByPeer.set(peer, torrent)
    assert.ok([2000, 2001].includes(torrentByPeer.size))
  }
  const percentOf = (count: number): number => Math.round((100 * count) / announces.length)
  assert.equal(percentOf(announces.filter(({ event }) => event !== '').length), 25)
  // In a Poisson process, the fraction 1/e of the gaps is longer than their mean.
  const longGaps = announces.filter(({ dueMs }, i) => dueMs! - (announces[i - 1]?.dueMs ?? 0) > 0.2)
  assert.equal(percentOf(longGaps.length), 37)
})
