// Tests the time series and invariant checks that are derived from successive status polls.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { instancesOf, type Status } from './cluster.ts'
import { leaderTermsOf } from './elections.ts'
import { marksOf, type Sample, withSample } from './history.ts'
import { checkInvariants, INITIAL_INVARIANT_STATE } from './invariants.ts'

type StatusFields = {
  readonly up?: number
  readonly commit?: number
  readonly applied?: number
  readonly peers?: number
  readonly announces?: number
  readonly waited?: readonly [batches: number, seconds: number]
  readonly leads?: boolean
  readonly state?: string
}

const MEMBERS = [0, 1].map((i) => ({ id: `${i}00`, name: `r${i}`, number: i + 1, voter: true, lag: '5' }))

const statusOf = (name: string, fields: StatusFields): Status => ({
  ...{ name, uptimeSeconds: fields.up ?? 10, state: fields.state ?? 'STATE_SERVING' },
  raft: {
    ...{ role: fields.leads ? 'ROLE_LEADER' : 'ROLE_FOLLOWER', term: '7', members: MEMBERS },
    commitIndex: String(fields.commit ?? 1),
    appliedIndex: String(fields.applied ?? 1),
  },
  table: { torrents: '1', peers: String(fields.peers ?? 3) },
  load: {
    announces: String(fields.announces ?? 0),
    committedBatches: String(fields.waited?.[0] ?? 0),
    commitWaitSeconds: fields.waited?.[1] ?? 0,
  },
})

const poll = (r0: StatusFields, r1: StatusFields | null) =>
  instancesOf(
    new Map([
      ['r0', statusOf('r0', r0)],
      ['r1', r1 === null ? null : statusOf('r1', r1)],
    ]),
  )

test('computes rates from counter differences and leaves a gap after a restart', () => {
  const first = poll({ leads: true, announces: 100 }, { announces: 50 })
  const next = poll(
    { leads: true, up: 12, announces: 140, waited: [4, 0.02] },
    { up: 1, announces: 3, waited: [1, 9] },
  )
  const initial: Sample[] = withSample([], null, { atMs: 1000, instances: first })
  const samples = withSample(initial, { atMs: 1000, instances: first }, { atMs: 3000, instances: next })
  assert.deepEqual(samples.at(-1)!.points.get('r0'), { announces: 20, answerMs: 5, lag: 0 })
  assert.deepEqual(samples.at(-1)!.points.get('r1'), { announces: null, answerMs: null, lag: 5 })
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
  assert.deepEqual(marksOf(leaderTermsOf(events), events), [
    { fromMs: 6000, toMs: 9000 },
    { fromMs: 5000, toMs: 5000 },
  ])
})

test('detects two leaders in a term, a decreasing commit index and diverging tables, and keeps the verdict', () => {
  const well = checkInvariants(INITIAL_INVARIANT_STATE, poll({ leads: true, commit: 9 }, { commit: 9 }), [])
  assert.deepEqual(well.verdicts, { oneLeader: 'kept', forward: 'unknown', sameTable: 'unknown' })
  const still = checkInvariants(well, poll({ leads: true, commit: 9, up: 11 }, { commit: 9, up: 11 }), [])
  assert.deepEqual(still.verdicts, { oneLeader: 'kept', forward: 'kept', sameTable: 'kept' })
  // After a restart, a replica replays its log and may report a lower commit index.
  const restarted = checkInvariants(still, poll({ leads: true, commit: 9, up: 12 }, { commit: 2, up: 1 }), [])
  assert.equal(restarted.verdicts.forward, 'kept')

  const both = checkInvariants(still, poll({ leads: true, up: 12 }, { leads: true, up: 12 }), [])
  assert.equal(both.verdicts.oneLeader, 'broken')
  const fell = checkInvariants(still, poll({ leads: true, commit: 9, up: 12 }, { commit: 8, up: 12 }), [])
  assert.equal(fell.verdicts.forward, 'broken')
  const other = checkInvariants(
    still,
    poll({ leads: true, commit: 9, up: 12 }, { commit: 9, up: 12, peers: 4 }),
    [],
  )
  assert.equal(other.verdicts.sameTable, 'broken')
  const after = checkInvariants(other, poll({ leads: true, commit: 9, up: 13 }, { commit: 9, up: 13 }), [])
  assert.equal(after.verdicts.sameTable, 'broken')
})

test('shows a stopped replica as stopped, even if it is the only one', () => {
  const all = poll({ leads: true }, { state: 'STATE_STOPPED' })
  assert.deepEqual(
    all.map(({ role }) => role),
    ['leader', 'stopped'],
  )
  const alone = instancesOf(new Map([['r0', { name: 'r0', state: 'STATE_STOPPED' }]]))
  assert.deepEqual(
    alone.map(({ name, role }) => [name, role]),
    [['r0', 'stopped']],
  )
})
