// Tests the time series and invariant checks that are derived from successive status polls.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { instancesFromStatuses, type Status } from './cluster.ts'
import { leaderTermsOf } from './elections.ts'
import { appendSample, markedPeriodsOf, type Sample } from './history.ts'
import { checkInvariants, INITIAL_INVARIANT_STATE } from './invariants.ts'

type StatusFields = {
  readonly up?: number
  readonly commit?: number
  readonly applied?: number
  readonly peers?: number
  readonly announces?: number
  readonly waited?: readonly [batches: number, seconds: number]
  readonly isLeader?: boolean
  readonly state?: Status['state']
}

const MEMBERS = [0, 1].map((i) => ({ id: `${i}00`, name: `r${i}`, number: i + 1, voter: true, lag: '5' }))

function makeStatus(name: string, fields: StatusFields): Status {
  return {
    name,
    uptimeSeconds: fields.up ?? 10,
    state: fields.state ?? 'STATE_SERVING',
    raft: {
      role: fields.isLeader ? 'ROLE_LEADER' : 'ROLE_FOLLOWER',
      term: '7',
      members: MEMBERS,
      commitIndex: String(fields.commit ?? 1),
      appliedIndex: String(fields.applied ?? 1),
    },
    table: { torrents: '1', peers: String(fields.peers ?? 3) },
    load: {
      announces: String(fields.announces ?? 0),
      committedBatches: String(fields.waited?.[0] ?? 0),
      commitWaitSeconds: fields.waited?.[1] ?? 0,
    },
  }
}

function makePoll(r0: StatusFields, r1: StatusFields | null) {
  return instancesFromStatuses(
    new Map([
      ['r0', makeStatus('r0', r0)],
      ['r1', r1 === null ? null : makeStatus('r1', r1)],
    ]),
  )
}

test('computes rates from counter differences and leaves a gap after a restart', () => {
  const first = makePoll({ isLeader: true, announces: 100 }, { announces: 50 })
  const next = makePoll(
    { isLeader: true, up: 12, announces: 140, waited: [4, 0.02] },
    { up: 1, announces: 3, waited: [1, 9] },
  )
  const initial: Sample[] = appendSample([], null, { atMs: 1000, instances: first })
  const samples = appendSample(initial, { atMs: 1000, instances: first }, { atMs: 3000, instances: next })
  assert.deepEqual(samples.at(-1)!.points.get('r0'), { announces: 20, responseMs: 5, lag: 0 })
  assert.deepEqual(samples.at(-1)!.points.get('r1'), { announces: null, responseMs: null, lag: 5 })
  assert.equal(samples[0]!.points.get('r0')!.announces, null)
})

test('marks leaderless periods and injected faults', () => {
  const at = (second: number) => new Date(second * 1000).toISOString()
  const events = [
    { number: '1', at: at(1), kind: 'leader', term: '2', memberName: 'r0' },
    { number: '2', at: at(5), kind: 'audit', detail: 'ada from 127.0.0.1: InjectFault own=pause' },
    { number: '3', at: at(6), kind: 'audit', detail: 'ada from 127.0.0.1: Drain for_ms=5' },
    { number: '4', at: at(8), kind: 'leader lost', detail: 'silent for 2000 ms' },
    { number: '5', at: at(9), kind: 'leader', term: '3', memberName: 'r1' },
  ]
  assert.deepEqual(markedPeriodsOf(leaderTermsOf(events), events), [
    { fromMs: 6000, toMs: 9000 },
    { fromMs: 5000, toMs: 5000 },
  ])
})

test('detects two leaders in a term, a decreasing commit index and diverging tables, and keeps the verdict', () => {
  const healthy = checkInvariants(
    INITIAL_INVARIANT_STATE,
    makePoll({ isLeader: true, commit: 9 }, { commit: 9 }),
    [],
  )
  assert.deepEqual(healthy.verdicts, {
    oneLeader: 'passed',
    monotonicCommit: 'unknown',
    sameTable: 'unknown',
  })
  const stillHealthy = checkInvariants(
    healthy,
    makePoll({ isLeader: true, commit: 9, up: 11 }, { commit: 9, up: 11 }),
    [],
  )
  assert.deepEqual(stillHealthy.verdicts, {
    oneLeader: 'passed',
    monotonicCommit: 'passed',
    sameTable: 'passed',
  })
  // After a restart, a replica replays its log and may report a lower commit index.
  const restarted = checkInvariants(
    stillHealthy,
    makePoll({ isLeader: true, commit: 9, up: 12 }, { commit: 2, up: 1 }),
    [],
  )
  assert.equal(restarted.verdicts.monotonicCommit, 'passed')

  const twoLeaders = checkInvariants(
    stillHealthy,
    makePoll({ isLeader: true, up: 12 }, { isLeader: true, up: 12 }),
    [],
  )
  assert.equal(twoLeaders.verdicts.oneLeader, 'failed')
  const regressed = checkInvariants(
    stillHealthy,
    makePoll({ isLeader: true, commit: 9, up: 12 }, { commit: 8, up: 12 }),
    [],
  )
  assert.equal(regressed.verdicts.monotonicCommit, 'failed')
  const other = checkInvariants(
    stillHealthy,
    makePoll({ isLeader: true, commit: 9, up: 12 }, { commit: 9, up: 12, peers: 4 }),
    [],
  )
  assert.equal(other.verdicts.sameTable, 'failed')
  const after = checkInvariants(
    other,
    makePoll({ isLeader: true, commit: 9, up: 13 }, { commit: 9, up: 13 }),
    [],
  )
  assert.equal(after.verdicts.sameTable, 'failed')
})

test('shows a stopped replica as stopped, even if it is the only one', () => {
  const all = makePoll({ isLeader: true }, { state: 'STATE_STOPPED' })
  assert.deepEqual(
    all.map(({ role }) => role),
    ['leader', 'stopped'],
  )
  const single = instancesFromStatuses(new Map([['r0', { name: 'r0', state: 'STATE_STOPPED' }]]))
  assert.deepEqual(
    single.map(({ name, role }) => [name, role]),
    [['r0', 'stopped']],
  )
})
