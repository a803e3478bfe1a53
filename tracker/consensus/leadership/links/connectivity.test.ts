// Tests when a follower begins and ends to ignore its leader. sim/runner/testdata/leadership.txt has the
// sequences of whole clusters.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LinkQuality } from '../links/link-monitor.ts'
import { type Connectivity, IgnoredVoters } from './connectivity.ts'

const VOTER_IDS = [1, 2, 3]
const LEADER_ID = 3
const NO_HISTORY = { delaysRequests: false, badMs: 0, goodMs: 0, faultAgesMs: [], transferCount: 0 }

/** Returns voters whose links are good, except those of the leader, which serves none of them. */
function withLeaderLinks(leaderState: LinkQuality['state']): Connectivity {
  const linkBetween = (a: number, b: number): LinkQuality => {
    const state = a === LEADER_ID || b === LEADER_ID ? leaderState : 'good'
    return { ...NO_HISTORY, state, usability: state }
  }
  return { voterSets: [VOTER_IDS], voterIds: VOTER_IDS, linkBetween, rankOf: Number, isServed: () => false }
}

test('an ignored leader is heard again only when a link is usable for more than a moment', () => {
  const ignoredVoters = new IgnoredVoters(2000)
  const isIgnoredWith = (state: LinkQuality['state'], step: number): boolean => {
    ignoredVoters.update(withLeaderLinks(state), LEADER_ID, Number.NEGATIVE_INFINITY, 500 * step)
    return ignoredVoters.has(LEADER_ID)
  }
  const states = ['unsteady', 'bad', 'unsteady', 'good', 'unsteady'] as const
  assert.deepEqual(states.map(isIgnoredWith), [false, true, true, false, false])
})

test('earlier faults delay the election only while the leader serves every follower', () => {
  const isIgnoredWith = (servedIds: number[], goodMs: number): boolean => {
    const linkBetween = (a: number, b: number): LinkQuality =>
      a === LEADER_ID || b === LEADER_ID
        ? { ...NO_HISTORY, state: 'bad', usability: 'bad' }
        : { ...NO_HISTORY, state: 'good', usability: 'good', goodMs, faultAgesMs: [70_000, 80_000, 90_000] }
    const isServed = (id: number): boolean => servedIds.includes(id)
    const connectivity = {
      voterSets: [VOTER_IDS],
      voterIds: VOTER_IDS,
      linkBetween,
      rankOf: Number,
      isServed,
    }
    const ignoredVoters = new IgnoredVoters(2000)
    ignoredVoters.update(connectivity, LEADER_ID, 0, 0)
    return ignoredVoters.has(LEADER_ID)
  }
  assert.deepEqual(
    [4000, 59_000, 60_000].map((ms) => isIgnoredWith([1, 2], ms)),
    [false, false, true],
  )
  assert.deepEqual(
    [3000, 4000].map((ms) => isIgnoredWith([1], ms)),
    [false, true],
  )
})

test('a follower listens to an ignored leader again from time to time if no election follows', () => {
  const ignoredVoters = new IgnoredVoters(2000)
  const isIgnoredAt = (nowMs: number): boolean => {
    ignoredVoters.update(withLeaderLinks('bad'), LEADER_ID, Number.NEGATIVE_INFINITY, nowMs)
    return ignoredVoters.has(LEADER_ID)
  }
  assert.deepEqual([0, 7999, 8000, 9999, 10_000].map(isIgnoredAt), [true, true, false, false, true])
})
