// Tests the count of announces from private addresses that several clients share.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { monotonicMs } from '../threads/state.ts'
import { RequestCounts, sumRequestCounts } from './counts.ts'

/** Returns the reported counts after 100 rounds of announces from these `address:port` endpoints. */
function countsOf(endpoints: readonly string[], ageMs = 0, prefix = '-qB5140-') {
  const counts = new RequestCounts()
  const peerId = new Int32Array(new TextEncoder().encode(prefix).buffer)
  for (let round = 0; round < 100; round++)
    for (const [address, port] of endpoints.map((endpoint) => endpoint.split(':'))) {
      const word = Buffer.from(address!.split('.').map(Number)).readInt32LE()
      counts.addPrivateAnnounce(word, Number(port), peerId[0]!, peerId[1]!, monotonicMs() - ageMs)
    }
  return sumRequestCounts([counts])
}

function sharedAnnouncesOf(endpoints: readonly string[], ageMs = 0): number {
  return countsOf(endpoints, ageMs).sharedAnnounces
}

test('clients with their own private addresses do not count as sharing one', () => {
  assert.equal(sharedAnnouncesOf(['10.244.1.5:6881', '10.244.1.6:51413', '10.244.2.200:6882']), 0)
  assert.equal(sharedAnnouncesOf(['10.244.1.5:6881', '10.1.1.5:51413', '192.168.1.5:65535']), 0)
})

test('clients behind one address are counted until they have been silent for two minutes', () => {
  const masked = ['10.244.1.1:6881', '10.244.1.5:6881', '10.244.1.1:51413']
  assert.equal(sharedAnnouncesOf(masked), 199)
  assert.equal(sharedAnnouncesOf(masked, 120_001), 0)
})

test("the peers of Skep's load generators do not count as sharing an address, but its agents do", () => {
  const endpoints = ['10.244.1.1:6881', '10.244.1.1:51413']
  assert.partialDeepStrictEqual(countsOf(endpoints, 0, '-SK0100-'), {
    sharedAnnounces: 0,
    loadTestAnnounces: 200,
  })
  for (const prefix of ['-SK0600-', '-KP0100-'])
    assert.partialDeepStrictEqual(countsOf(endpoints, 0, prefix), {
      sharedAnnounces: 199,
      loadTestAnnounces: 0,
    })
})
