// Tests that a lease never lasts until another leader could be elected.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { ClusterClock } from '../../batches/cluster-clock.ts'
import {
  currentTenure,
  followerLeaseExpiryMs,
  leaderLeaseExpiryMs,
  leaseDurationMs,
  NO_TENURE,
} from './expiry.ts'

function confStateOf(voters: number[], votersOutgoing: number[] = []) {
  return {
    voters,
    votersOutgoing,
    learners: [],
    learnersNext: [],
    autoLeave: false,
  }
}

const BASE_LEASE_INPUT = {
  selfId: 1,
  nowMs: 1000,
  confState: confStateOf([1, 2, 3]),
  echoedTimeMsByMember: new Map([
    [2, 900],
    [3, 400],
  ]),
  leaseDurationMs: leaseDurationMs(20, 100),
  hasAppliedEntryOfOwnTerm: true,
  timeoutNowSent: false,
}

test("a leader's lease starts at its latest timestamp that a majority has echoed", () => {
  assert.equal(BASE_LEASE_INPUT.leaseDurationMs, 1710)
  assert.equal(leaderLeaseExpiryMs(BASE_LEASE_INPUT), 900 + 1710)
  assert.equal(
    leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, confState: confStateOf([1, 2, 3, 4, 5]) }),
    400 + 1710,
  )
  assert.equal(
    leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, confState: confStateOf([1, 4, 5]) }),
    Number.NEGATIVE_INFINITY,
  )
})

test('a joint configuration needs echoes from a majority of both halves', () => {
  assert.equal(
    leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, confState: confStateOf([1, 2, 4], [1, 3, 5]) }),
    400 + 1710,
  )
  assert.equal(
    leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, confState: confStateOf([1], [1, 4, 5]) }),
    Number.NEGATIVE_INFINITY,
  )
})

test("a leader has no lease before it applies an entry of its term or after it sends TimeoutNow; a sole voter's lease never ends", () => {
  assert.equal(
    leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, hasAppliedEntryOfOwnTerm: false }),
    Number.NEGATIVE_INFINITY,
  )
  assert.equal(leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, timeoutNowSent: true }), Number.NEGATIVE_INFINITY)
  assert.equal(
    leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, confState: confStateOf([1]) }),
    Number.POSITIVE_INFINITY,
  )
})

test('a leader that is not a voter does not count itself toward the majority for its lease', () => {
  assert.equal(leaderLeaseExpiryMs({ ...BASE_LEASE_INPUT, confState: confStateOf([2, 3]) }), 400 + 1710)
})

test("a follower's lease starts at its echoed timestamp minus the lease age, once the commit index is applied", () => {
  const grant = { echoedLocalTimeMs: 5000, leaderLeaseAgeMs: 300, leaderCommitIndex: 77 }
  assert.equal(followerLeaseExpiryMs(grant, 77, 1710), 6410)
  assert.equal(followerLeaseExpiryMs(grant, 76, 1710), Number.NEGATIVE_INFINITY)
})

/**
 * A voter that echoed a timestamp does not vote for another member until an election timeout has passed on
 * its own clock. With clock rates that are off by up to 5 %, the lease must end before a majority could vote.
 */
test('with drifting clocks no lease outlives the earliest possible election', async () => {
  const rate = fc.double({ min: 0.95, max: 1.05, noNaN: true })
  const election = 1900
  await fc.assert(
    fc.property(
      rate,
      fc.array(fc.tuple(rate, fc.nat(3000)), { minLength: 2, maxLength: 4 }),
      (own, others) => {
        // Real time 0 is now. Each other voter last heard the leader `ago` ms before that. `own` is the rate
        // of the leader's clock.
        const voters = [1, ...others.map((_, i) => i + 2)]
        const echoedTimeMsByMember = new Map(others.map(([, ago], i) => [i + 2, -ago * own]))
        const until = leaderLeaseExpiryMs({
          ...BASE_LEASE_INPUT,
          nowMs: 0,
          confState: confStateOf(voters),
          echoedTimeMsByMember,
          leaseDurationMs: leaseDurationMs(20, 100),
        })
        const untilTrue = until / own
        // A voter times out `election` ms of its own clock after it was heard. An election needs a majority
        // that excludes the leader.
        const free = others.map(([r, ago]) => -ago + election / r).sort((a, b) => a - b)
        const needed = Math.floor(voters.length / 2) + 1
        const elected = free[needed - 1]
        if (elected !== undefined)
          assert.ok(
            untilTrue < elected,
            `the lease ends at ${untilTrue}, but a new leader can be elected at ${elected}`,
          )
      },
    ),
  )
})

test("cluster time follows the leader's clock, never goes back, and advances by a limited amount per entry", () => {
  const clock = new ClusterClock(10_000, 50.5)
  assert.equal(clock.advanceClusterTime(50.5), 10_000)
  assert.equal(clock.advanceClusterTime(51.4), 10_000)
  assert.equal(clock.advanceClusterTime(51.6), 10_001)
  assert.equal(clock.advanceClusterTime(40), 10_001)
  assert.equal(clock.advanceClusterTime(1051.5), 11_001)
  // After a one-hour stall, the cluster time advances by only 2 s and does not catch up later.
  assert.equal(clock.advanceClusterTime(3_600_000), 13_001)
  assert.equal(clock.advanceClusterTime(3_600_100), 13_101)
})

test('a leadership period starts shortly after the election and ends with the term or the role', () => {
  const leader = { role: 'leader', term: 7 } as const
  const period = currentTenure(NO_TENURE, leader, 5000)
  assert.ok(period.leadingSinceMs > 5000, 'echoes of one broadcast may arrive at slightly different times')
  assert.equal(currentTenure(period, leader, 9000), period)
  const over = currentTenure(period, { role: 'follower', term: 7 }, 9000)
  assert.equal(over.leadingSinceMs, Number.POSITIVE_INFINITY)
  assert.ok(currentTenure(over, { role: 'leader', term: 9 }, 9500).leadingSinceMs > 9500)
  // Leadership was lost and regained between two checks.
  assert.ok(currentTenure(period, { role: 'leader', term: 8 }, 9500).leadingSinceMs > 9500)
})
