// Tests top-talker sampling: rates and shares are approximately right, and stale data is dropped.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createTopTalkersBuffer, readTopTalkers, TopTalkersSampler } from './top-talkers.ts'

test('estimates rates and shares of networks and torrents across all front ends', () => {
  const buffers = [createTopTalkersBuffer(), createTopTalkersBuffer()]
  const frontEnds = buffers.map((buffer) => new TopTalkersSampler(buffer))
  const hash = new Int32Array([1, 2, 3, 4, 5])
  let nowMs = 5e9
  // Each front end gets 30,000 requests per second. A third come from one network and are for one torrent.
  for (const end = nowMs + 20_000; nowMs < end; nowMs += 1)
    for (const talkers of frontEnds) {
      talkers.halveCountsIfDue(nowMs)
      for (let i = 0; i < 3; i++) {
        const weight = talkers.nextSampleWeight(10)
        if (weight === 0) continue
        const heavy = (nowMs + i) % 3 === 0
        const other = (nowMs * 7 + i * 131) & 0xffffff
        talkers.recordNetworkSample(
          heavy ? 0x0a02c0 | (nowMs << 24) : other,
          0,
          false,
          weight,
          heavy ? 'rate limited' : 'served',
        )
        if (heavy) talkers.recordTorrentSample(hash, 0, weight)
      }
    }
  const { networks, torrents } = readTopTalkers(buffers, nowMs)
  assert.deepEqual([...networks[0]!.prefixOrInfoHash.subarray(0, 4)], [0xc0, 2, 10, 0])
  assert.equal(networks[0]!.action, 'rate limited')
  assert.ok(Math.abs(networks[0]!.requestsPerSecond / 20_000 - 1) < 0.2, `${networks[0]!.requestsPerSecond}`)
  assert.ok(Math.abs(networks[0]!.trafficShare * 3 - 1) < 0.2, `${networks[0]!.trafficShare}`)
  assert.equal(networks.length, 20)
  assert.deepEqual([...new Int32Array(torrents[0]!.prefixOrInfoHash.slice().buffer)], [...hash])
  assert.equal(torrents[0]!.trafficShare, 1)
  assert.deepEqual(readTopTalkers(buffers, nowMs + 60_000), { networks: [], torrents: [] })
})
