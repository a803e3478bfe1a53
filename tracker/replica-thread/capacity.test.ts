// Tests when the table grows.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import { nextGrowth } from './capacity.ts'

/** Returns the target or the pending reason for a table of 16 MiB. */
function decide(offers: number[], { silent = -1 } = {}): number | string {
  const members = offers.map((offeredMiB, i) => ({ name: `r${i}`, offeredMiB, reachable: i !== silent }))
  const { targetMiB, pendingReason } = nextGrowth(16, MAX_CLUSTER_VERSION, members)
  return targetMiB || pendingReason
}

test('grows to the smallest offer once all members offer more, and otherwise says what is missing', () => {
  assert.equal(decide([64]), 64)
  assert.equal(decide([64, 32, 48]), 32)
  assert.equal(decide([16, 0, 16], { silent: 1 }), '')
  assert.equal(decide([64, 16, 0]), 'restart r1, r2 with a larger --memory that fits the machine')
  assert.equal(decide([64, 64, 64], { silent: 2 }), 'no contact with r2')
})
