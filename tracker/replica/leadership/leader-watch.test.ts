// Tests the cases of the leader watch that the simulator's liveness mode reaches rarely or never.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MSG_HEARTBEAT, MSG_PRE_VOTE } from '@skep/raft/message.ts'
import { LeaderWatch, type LeaderWatchInput } from './leader-watch.ts'
import type { LeaderVerdict } from './verdicts.ts'

const [SELF, FOLLOWER, LEADER] = [1, 2, 3]
const SERVED: LeaderVerdict = { leaderRequest: '', trustedIds: [SELF, FOLLOWER, LEADER] }
const UNSERVED: LeaderVerdict = { leaderRequest: 'unserved', trustedIds: [SELF] }

function inputAt(nowMs: number): LeaderWatchInput {
  return {
    nowMs,
    term: 1,
    leaderId: LEADER,
    isLeaderHeard: true,
    voterIds: [SELF, FOLLOWER, LEADER],
    appliedIndex: 0,
    leaseUntilMs: Number.NEGATIVE_INFINITY,
    oldestChangeAtMs: nowMs,
    writeTimeMs: 1,
    isReceivingSnapshot: false,
    echoedByLeaderMs: nowMs,
    isDraining: false,
  }
}

/** Runs a follower that has no lease until `endMs`, while the leader has applied 1,000 entries. */
function runWithoutLease(
  other: LeaderVerdict | null,
  changes: (nowMs: number) => Partial<LeaderWatchInput> = () => ({}),
  stepMs = 200,
  endMs = 5000,
  offerBackoffMs = 0,
): LeaderWatch {
  const watch = new LeaderWatch(SELF, 1000, { offerBackoffMs: () => offerBackoffMs })
  for (let nowMs = 0; nowMs <= endMs; nowMs += stepMs) {
    watch.others.recordReport(LEADER, 1, { ...SERVED, applied: 1000 }, nowMs)
    if (other !== null) watch.others.recordReport(FOLLOWER, 1, { ...other, applied: 0 }, nowMs)
    watch.update({ ...inputAt(nowMs), ...changes(nowMs) })
  }
  return watch
}

test('a follower ignores the leader only together with a majority, and only in that term', () => {
  const ignores = (watch: LeaderWatch, term: number) => watch.ignores(MSG_HEARTBEAT, LEADER, term, 0, 5000)
  const alone = runWithoutLease(SERVED)
  assert.deepEqual(alone.verdict, { leaderRequest: 'unserved', trustedIds: [FOLLOWER] })
  assert.equal(ignores(alone, 1), false)
  assert.equal(ignores(runWithoutLease(UNSERVED), 1), true)
  assert.equal(ignores(runWithoutLease(UNSERVED), 2), false)
})

test('a follower listens to the leader again from time to time if ignoring it brings no election', () => {
  const ignoresAt = (nowMs: number) =>
    runWithoutLease(UNSERVED, undefined, 200, nowMs).ignores(MSG_HEARTBEAT, LEADER, 1, 0, nowMs)
  assert.deepEqual([9000, 10_000, 11_000, 12_000, 20_000].map(ignoresAt), [true, false, false, true, false])
})

for (const [reason, run] of Object.entries({
  'receives a snapshot': () => runWithoutLease(SERVED, () => ({ isReceivingSnapshot: true })),
  'is catching up': () => runWithoutLease(SERVED, (nowMs) => ({ appliedIndex: nowMs / 100 })),
  'has a slow disk': () => runWithoutLease(SERVED, () => ({ writeTimeMs: 1000 })),
  'is starved of CPU': () => runWithoutLease(SERVED, undefined, 1000),
  'is a learner': () => runWithoutLease(SERVED, () => ({ voterIds: [FOLLOWER, LEADER] })),
  'hears no other follower': () => runWithoutLease(null),
}))
  test(`a follower that ${reason} does not blame the leader`, () =>
    assert.equal(run().verdict.leaderRequest, ''))

test('a follower that receives a snapshot blames a leader whose round trip is too slow for a lease', () => {
  const changes = (nowMs: number) => ({ isReceivingSnapshot: true, echoedByLeaderMs: nowMs - 2000 })
  assert.equal(runWithoutLease(SERVED, changes).verdict.leaderRequest, 'unserved')
})

test('a follower keeps ignoring the leader when the others have moved on to a later term', () => {
  const watch = runWithoutLease(UNSERVED)
  watch.others.recordReport(FOLLOWER, 2, { ...SERVED, applied: 0 }, 5000)
  watch.update(inputAt(5200))
  assert.ok(watch.ignores(MSG_HEARTBEAT, LEADER, 1, 0, 5200))
})

test('a follower retries a leader that gave it no lease only after it has held leases again', () => {
  // The first leader fails until 4 s. The second one commits nothing.
  const trustedIds = (leaseUntilMs: number) =>
    runWithoutLease(
      SERVED,
      (nowMs) => (nowMs < 4000 ? { leaderId: FOLLOWER } : { term: 2, leaseUntilMs, oldestChangeAtMs: 4000 }),
      200,
      9000,
    ).verdict.trustedIds
  assert.deepEqual([trustedIds(Infinity), trustedIds(5800)], [[FOLLOWER], []])
})

test('a failed leader that its successor cannot serve asks for no other, until that fault has ended', () => {
  // This member leads until 4 s, and holds a lease only between the two times.
  const trustedIds = (fromMs: number, toMs: number) =>
    runWithoutLease(
      SERVED,
      (nowMs) => ({
        ...(nowMs < 4000 ? { leaderId: SELF } : { term: 2 }),
        leaseUntilMs: nowMs < fromMs ? 0 : toMs,
      }),
      200,
      12_000,
    ).verdict.trustedIds
  assert.deepEqual(trustedIds(0, 0), [])
  assert.deepEqual(trustedIds(0, 4000), [FOLLOWER])
  assert.deepEqual(trustedIds(5000, 9000), [FOLLOWER])
})

test('a served follower offers to lead for an unserved one, unless it is draining', () => {
  const request = (isDraining: boolean) =>
    runWithoutLease(UNSERVED, () => ({ leaseUntilMs: Infinity, isDraining })).verdict.leaderRequest
  assert.deepEqual([request(false), request(true)], ['offer', ''])
})

test('an offer waits for the back-off, but a majority that the probe shows to be unserved does not', () => {
  const watchAt = (endMs: number, changes = {}) =>
    runWithoutLease(UNSERVED, () => ({ leaseUntilMs: Infinity, ...changes }), 200, endMs, 60_000)
  assert.deepEqual([watchAt(60_000).state, watchAt(62_000).state], ['served', 'offering'])
  assert.ok(watchAt(400).needsProbe)
  assert.equal(watchAt(2000, { oldestChangeAtMs: 400 }).state, 'ignoring')
})

test('a follower offers to lead when another one is briefly unserved for the third time', () => {
  const watch = new LeaderWatch(SELF, 1000, { offerBackoffMs: () => 0 })
  let nowMs = 0
  for (; watch.state !== 'offering' && nowMs < 60_000; nowMs += 200) {
    watch.others.recordReport(
      FOLLOWER,
      1,
      { ...(nowMs % 10_000 === 1000 ? UNSERVED : SERVED), applied: 0 },
      nowMs,
    )
    watch.update({ ...inputAt(nowMs), leaseUntilMs: Infinity })
  }
  assert.equal(nowMs, 22_200)
})

test('a failed leader is trusted again after ten minutes or a restart, and a silent one at once', () => {
  const watch = runWithoutLease(SERVED)
  assert.deepEqual([watch.isTrusted(LEADER, 600_000), watch.isTrusted(LEADER, 606_000)], [false, true])
  watch.failedLeaders.delete(LEADER)
  assert.ok(watch.isTrusted(LEADER, 10_000))
  assert.ok(runWithoutLease(SERVED, () => ({ isLeaderHeard: false })).isTrusted(LEADER, 10_000))
})

test('a follower that has offered to lead lets the others campaign before that leader', () => {
  const watch = runWithoutLease(UNSERVED, () => ({ leaseUntilMs: Infinity }))
  watch.others.recordReport(FOLLOWER, 2, { ...SERVED, applied: 0 }, 5000)
  watch.update({ ...inputAt(5200), term: 2, leaderId: 0 })
  const ignores = (from: number, nowMs: number) => watch.ignores(MSG_PRE_VOTE, from, 2, 7000, nowMs)
  assert.deepEqual(
    [ignores(LEADER, 7100), ignores(FOLLOWER, 7100), ignores(LEADER, 8000)],
    [true, false, false],
  )
  watch.update({ ...inputAt(5400), term: 2, leaderId: FOLLOWER })
  assert.equal(ignores(LEADER, 7100), false)
})

test('a failed member that has missed a term gets a response to its pre-vote', () => {
  const watch = runWithoutLease(SERVED, () => ({ term: 5, leaseUntilMs: Infinity }))
  watch.failedLeaders.add(FOLLOWER, 3, 5000)
  const ignoresInTerm = (term: number) => watch.ignores(MSG_PRE_VOTE, FOLLOWER, term, 7000, 5000)
  assert.deepEqual([4, 5, 6].map(ignoresInTerm), [false, true, true])
})
