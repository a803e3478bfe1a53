// Tests the expiry and rate limiting of peers heard by BEP 14.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LsdPeerCache } from './peer-cache.ts'

const MINUTE_MS = 60_000
const peer = { address: '192.168.1.5', port: 6881 }
const [A, B] = ['a'.repeat(40), 'b'.repeat(40)]

test('an LSD peer is reported as expired once, 11 minutes after its last announcement for a swarm', () => {
  const peerCache = new LsdPeerCache()
  peerCache.recordAcceptedByTracker(peer, A, 0)
  peerCache.recordAcceptedByTracker(peer, B, 0)
  peerCache.refreshPeerLastSeen({ ...peer, infoHashes: [B, 'c'.repeat(40)] }, 5 * MINUTE_MS)
  assert.deepEqual(peerCache.takeExpiredPeers(10 * MINUTE_MS, 9), [])
  assert.deepEqual(peerCache.takeExpiredPeers(11 * MINUTE_MS, 9), [{ ...peer, infoHashes: [A] }])
  assert.deepEqual(peerCache.takeExpiredPeers(15 * MINUTE_MS, 9), [])
  assert.deepEqual(peerCache.takeExpiredPeers(16 * MINUTE_MS, 9), [{ ...peer, infoHashes: [B] }])
  assert.deepEqual(
    peerCache.takeExpiredPeers(99 * MINUTE_MS, 9),
    [],
    'swarms that the tracker never accepted are not reported',
  )
})

test('expired peers are returned in limited batches, each peer with all its swarms', () => {
  const peerCache = new LsdPeerCache()
  for (let port = 1; port <= 5; port++)
    for (const infoHash of [A, B]) peerCache.recordAcceptedByTracker({ ...peer, port }, infoHash, port)
  const batches = [1, 2, 3, 4].map(() => peerCache.takeExpiredPeers(20 * MINUTE_MS, 2))
  assert.deepEqual(
    batches.map((some) => some.map(({ port, infoHashes }) => [port, infoHashes.length])),
    [
      [
        [1, 2],
        [2, 2],
      ],
      [
        [3, 2],
        [4, 2],
      ],
      [[5, 2]],
      [],
    ],
  )
})

test('forwarding of LSD messages is rate-limited per address and in total', () => {
  const peerCache = new LsdPeerCache()
  const count = (address: (i: number) => string): number =>
    Array.from({ length: 1000 }, (_, i) =>
      peerCache.isWithinForwardRateLimit({ address: address(i), port: 1 }, 0),
    ).filter(Boolean).length
  assert.equal(
    count(() => '10.0.0.1'),
    32,
  )
  assert.ok(count((i) => `10.0.${i >> 8}.${i & 255}`) <= 96)
  assert.ok(peerCache.isWithinForwardRateLimit({ address: '10.0.0.1', port: 1 }, 1000))
})
