// Tests the tracking of disk failures.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DiskHealth } from './health.ts'

test('disk failure reports expire and count in both halves of a joint configuration', () => {
  const votes = new DiskHealth(2000)
  const conf = (voters: number[], votersOutgoing: number[] = []) => ({
    voters,
    votersOutgoing,
    learners: [],
    learnersNext: [],
    autoLeave: false,
  })
  assert.equal(votes.recordDiskState(1, true, 0), true)
  assert.equal(votes.recordDiskState(1, true, 10), false)
  assert.equal(votes.lacksWritableMajority(conf([1, 2, 3]), 10), false)
  votes.recordDiskState(2, true, 20)
  assert.equal(votes.lacksWritableMajority(conf([1, 2, 3]), 20), true)
  assert.equal(votes.lacksWritableMajority(conf([1, 2, 3, 4, 5]), 20), false)
  assert.equal(votes.lacksWritableMajority(conf([3, 4, 5], [1, 2, 3]), 20), true)
  assert.equal(
    votes.lacksWritableMajority(conf([1, 2, 3]), 2015),
    false,
    'the failure report of the first member has expired',
  )
  assert.equal(votes.recordDiskState(2, false, 2016), true)
  assert.ok(votes.canWriteToDisk(2, 2016))
})
