// Tests the expiry and rate limiting of peers heard by BEP 14.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LsdPeerCache } from './peer-cache.ts'

const MINUTE = 60_000
const peer = { address: '192.168.1.5', port: 6881 }
const [A, B] = ['a'.repeat(40), 'b'.repeat(40)]

test('an LSD peer expires from a swarm once, after 11 minutes without announcing it', () => {
  const peerCache = new LsdPeerCache()
  peerCache.recordAccepted(peer, A, 0)
  peerCache.recordAccepted(peer, B, 0)
  peerCache.refresh({ ...peer, infoHashes: [B, 'c'.repeat(40)] }, 5 * MINUTE)
  assert.deepEqual(peerCache.takeExpired(10 * MINUTE, 9), [])
  assert.deepEqual(peerCache.takeExpired(11 * MINUTE, 9), [{ ...peer, infoHashes: [A] }])
  assert.deepEqual(peerCache.takeExpired(15 * MINUTE, 9), [])
  assert.deepEqual(peerCache.takeExpired(16 * MINUTE, 9), [{ ...peer, infoHashes: [B] }])
  assert.deepEqual(
    peerCache.takeExpired(99 * MINUTE, 9),
    [],
    'swarms that the tracker never accepted are not reported',
  )
})

test('expired peers are returned in limited batches, each peer with all its swarms', () => {
  const peerCache = new LsdPeerCache()
  for (let port = 1; port <= 5; port++)
    for (const infoHash of [A, B]) peerCache.recordAccepted({ ...peer, port }, infoHash, port)
  const batches = [1, 2, 3, 4].map(() => peerCache.takeExpired(20 * MINUTE, 2))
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

test('messages are rate-limited per address and in total', () => {
  const peerCache = new LsdPeerCache()
  const count = (address: (i: number) => string): number =>
    Array.from({ length: 1000 }, (_, i) =>
      peerCache.allowForward({ address: address(i), port: 1 }, 0),
    ).filter(Boolean).length
  assert.equal(
    count(() => '10.0.0.1'),
    32,
  )
  assert.ok(count((i) => `10.0.${i >> 8}.${i & 255}`) <= 96)
  assert.ok(peerCache.allowForward({ address: '10.0.0.1', port: 1 }, 1000))
})
