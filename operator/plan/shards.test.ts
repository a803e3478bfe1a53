// Tests the planner of shard 0 with other shards, and the objects of those shards.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { healthOf, type ReplicaState } from '@skep/wire/tracker/health.ts'
import type { ListedShard, ObservedCluster, ObservedShard, ObservedSharding } from '../api/observed.ts'
import type { TrackerCluster, TrackerClusterSpec } from '../api/types.ts'
import { validateCluster } from '../api/validate.ts'
import { buildShardCluster, shardSpecOf } from '../resources/shard.ts'
import {
  CASE_START_EPOCH_MS,
  observedClusterFromCase,
  parseCaseLinesByKeyword,
} from './fixtures/case-format.ts'
import { planReconcile } from './plan.ts'

const HEALTHY = 'spec replicas=3\npods 0:ready 1:ready 2:ready\nraft 0:voter,leader 1:voter 2:voter'

function observe(lines = ''): ObservedCluster {
  return observedClusterFromCase(
    parseCaseLinesByKeyword(`${HEALTHY}\n${lines}`.trim()),
    CASE_START_EPOCH_MS,
    null,
  )
}

type ShardOptions = {
  reason?: string
  isOutdated?: boolean
  spec?: TrackerClusterSpec
  degraded?: true
  degradedReason?: string
  /** The status and reason of QuorumAtRisk. */
  risk?: string[]
}

function shard(
  id: number,
  {
    reason = 'Reconciled',
    isOutdated = false,
    spec = {},
    degraded,
    degradedReason = 'QuorumLost',
    risk = ['False', 'FaultTolerant'],
  }: ShardOptions = {},
): ObservedShard {
  const object = buildShardCluster(observe().trackerCluster, id, spec)
  const conditions = [
    { type: 'Progressing', reason, message: reason },
    { type: 'Degraded', status: degraded ? 'True' : 'False', reason: degradedReason, message: 'no quorum' },
    { type: 'QuorumAtRisk', status: risk[0], reason: risk[1], message: risk[1] },
  ]
  const metadata = { ...object.metadata, uid: `uid${id}`, generation: 1 }
  const status = { observedGeneration: 1, clusterID: `c${id}`, conditions }
  return {
    id,
    isOutdated,
    cluster: { ...object, metadata, status } as unknown as TrackerCluster,
  }
}

const SERVING = { voter: true, reachable: true, serving: true }

/** Returns the health of two shards, of which shard 1 has this replica. */
function healthWith(replica: ReplicaState, configBehind = false) {
  return healthOf([
    { slots: 512, replicas: [SERVING] },
    { id: 1, slots: 512, replicas: [replica], configBehind },
  ])
}

/** Plans with the other shards in these phases, starting with shard 1. */
function plan(
  desiredCount: number,
  shards: ObservedShard[],
  phases: ListedShard['phase'][],
  more: Partial<ObservedSharding> = {},
  lines = '',
  health = healthWith(SERVING),
) {
  const listed = ['Active' as const, ...phases].map((phase, id) => ({
    id,
    clusterID: `c${id}`,
    phase,
    slots: phase === 'Active' ? 512 : 0,
    lastError: '',
  }))
  const list = { shards: listed, pendingSlots: 0, pauseReason: '', health }
  const sharding = {
    desiredCount,
    shards,
    stoppedShardIds: [],
    replicaKeyIds: [],
    list,
    listError: '',
    ...more,
  }
  return planReconcile({ ...observe(lines), sharding }, CASE_START_EPOCH_MS)
}

function assertPlan({ step, message }: ReturnType<typeof plan>, expected: RegExp) {
  return assert.match(`${step.kind}: ${message}`, expected)
}

test('a new shard gets slots only after it matches its spec and has registered', () => {
  assertPlan(plan(2, [], []), /^apply-shard: creating shard 1 as TrackerCluster t-s1/)
  assertPlan(
    plan(2, [shard(1, { reason: 'ScalingUp' })], ['Standby']),
    /^none: waiting for shard 1: ScalingUp/,
  )
  assertPlan(plan(2, [shard(1)], []), /^none: .*has not registered/)
  assertPlan(plan(2, [shard(1)], ['Standby']), /^change-shards: moving slots to shard 1/)
  assert.equal(plan(2, [shard(1)], ['Active']).reason, 'Reconciled')
})

test('a surplus shard is drained before it is stopped', () => {
  assertPlan(plan(1, [shard(1)], ['Active']), /^change-shards: draining shard 1/)
  for (const phase of ['Draining', 'Retiring'] as const) assertPlan(plan(1, [shard(1)], [phase]), /^none/)
  assertPlan(plan(1, [shard(1)], [], { list: null }), /^none: cannot read the list/)
  assertPlan(plan(1, [shard(1)], ['Removed']), /^stop-shard/)
  assertPlan(plan(2, [], ['Removed'], { stoppedShardIds: [1] }), /^none: delete TrackerCluster t-s1/)
  assertPlan(plan(1, [], ['Active']), /^apply-shard: creating shard 1/)
  assertPlan(plan(1, [], ['Standby']), /^change-shards: discarding/)
  assertPlan(plan(2, [shard(1)], ['Draining']), /^change-shards: moving slots to shard 1/)
})

test('a new shard is not stopped because an earlier one with its number was removed', () => {
  const { cluster, ...rest } = shard(1)
  const successor = { ...rest, cluster: { ...cluster, status: { ...cluster.status, clusterID: 'new' } } }
  assertPlan(plan(2, [successor], ['Removed']), /^none: .*has not registered/)
})

test('a change of the spec reaches one shard at a time, but a pause reaches all at once', () => {
  const phases: ListedShard['phase'][] = ['Active', 'Active']
  const [first, second] = [shard(1, { isOutdated: true }), shard(2, { isOutdated: true })]
  assert.notEqual(plan(3, [first, second], phases, {}, 'pods 0:ready 1:ready').step.kind, 'apply-shard')
  assertPlan(plan(3, [first, second], phases), /^apply-shard: updating shard 1/)
  const rolling = shard(1, { reason: 'RollingOut' })
  assertPlan(plan(3, [rolling, second], phases), /^none: waiting for shard 1: RollingOut/)
  assertPlan(plan(3, [shard(1), second], phases), /^apply-shard: updating shard 2/)
  assertPlan(plan(3, [rolling, second], phases, {}, 'spec paused=true'), /^apply-shard: passing spec.paused/)
})

test('a new network key is activated only when the replicas of all shards have it', () => {
  const lines =
    'meta rotate-key=june\nkey names=(a b) phase=Adding rotation=june\nreports 0:keys=a/b 1:keys=a/b 2:keys=a/b'
  assertPlan(plan(2, [shard(1)], ['Active'], { replicaKeyIds: [['a']] }, lines), /^none: rotating/)
  assertPlan(plan(2, [shard(1)], ['Active'], { replicaKeyIds: [['a', 'b']] }, lines), /^rotate-key/)
})

test('shard 0 reports the problems of a shard with slots', () => {
  const degradedOf = (phase: ListedShard['phase']) =>
    plan(2, [shard(1, { degraded: true })], [phase]).conditions.find(({ type }) => type === 'Degraded')!
      .message
  assert.equal(degradedOf('Active'), 'shard 1: no quorum')
  assert.equal(degradedOf('Standby'), 'no problems detected')
})

test('shard 0 reports the worst problem of all shards', () => {
  const lostFollower = 'pods 0:ready 1:ready 2:lost(1m)\nraft 0:voter,leader 1:voter 2:voter,unreachable'
  const degradedWith = (...reasons: string[]) => {
    const shards = reasons.map((degradedReason, i) => shard(i + 1, { degraded: true, degradedReason }))
    const { conditions } = plan(3, shards, ['Active', 'Active'], {}, lostFollower)
    const { reason, message } = conditions.find(({ type }) => type === 'Degraded')!
    return `${reason}: ${message}`
  }
  assert.match(degradedWith('MemberLost', 'QuorumLost'), /^QuorumLost: shard 2/)
  assert.match(degradedWith('NoLeader', 'DiskWriteFailed'), /^NoLeader: shard 1/)
  assert.match(degradedWith('TableNearlyFull', 'MemberLost'), /^MemberLost: t-2/)
})

test('a read replica that cannot be scheduled does not delay the update of any shard', () => {
  const planWith = (pods: string, readReplicas: number, spec = 'replicas=3') => {
    const observed = observe(`spec ${spec}\npods ${pods} 3:pending,waiting=Unschedulable`)
    const members = observed.members.map((m) =>
      m.report ? { ...m, report: { ...m.report, shard: { shardCount: 2, readReplicas } } } : m,
    )
    return planReconcile({ ...observed, members }, CASE_START_EPOCH_MS)
  }
  const outdated = '0:ready,old 1:ready,old 2:ready,old'
  assertPlan(planWith(outdated, 1), /^delete-pod: updating t-2/)
  assertPlan(planWith(outdated, 2), /^set-size/)
  assertPlan(planWith(outdated, 0, 'replicas=4'), /^delete-pod: updating t-2/)
  // The next shard is updated only after this one is reconciled.
  const updated = planWith('0:ready 1:ready 2:ready', 1)
  assert.equal(updated.reason, 'Reconciled')
  assert.equal(updated.conditions.find(({ type }) => type === 'Degraded')!.reason, 'PodCannotStart')
})

test('shard 0 is FaultTolerant only if every shard is', () => {
  const riskWith = (...risks: string[]) => {
    const shards = risks.map((risk, i) => shard(i + 1, { risk: risk.split(' ') }))
    const found = plan(3, shards, ['Active', 'Active']).conditions.find(
      ({ type }) => type === 'QuorumAtRisk',
    )!
    return `${found.status} ${found.message}`
  }
  assert.match(riskWith('False FaultTolerant', 'False FaultTolerant'), /^False the cluster tolerates/)
  assert.equal(riskWith('False FaultTolerant', 'False SharedNode'), 'False shard 2: SharedNode')
  assert.equal(riskWith('Unknown NoLeader', 'False FaultTolerant'), 'Unknown shard 1: NoLeader')
  assert.equal(riskWith('Unknown NoLeader', 'True SharedNode'), 'True shard 2: SharedNode')
  assert.equal(riskWith('True SharedNode', 'True NoFaultTolerance'), 'True shard 2: NoFaultTolerance')
  assert.equal(riskWith('True QuorumLost', 'True NoFaultTolerance'), 'True shard 1: QuorumLost')
})

test('read replicas join as learners, and are kept while there is no leader', () => {
  const observed = observe()
  const members = observed.members.map((m) => ({
    ...m,
    report: { ...m.report!, shard: { shardCount: 2, readReplicas: 2 } },
  }))
  const { step, status } = planReconcile({ ...observed, members }, CASE_START_EPOCH_MS)
  assert.deepEqual([step.kind, status.desiredReplicas], ['set-size', 5])
  const electing = { ...observed, members: [], trackerCluster: { ...observed.trackerCluster, status } }
  assert.equal(planReconcile(electing, CASE_START_EPOCH_MS).status.desiredReplicas, 5)
  const grown = observe(
    'pods 0:ready 1:ready 2:ready 3:ready 4:ready\nraft 0:voter,leader 1:voter 2:voter 3:learner 4:learner',
  )
  const hot = grown.members.map((m) => ({
    ...m,
    report: { ...m.report!, shard: { shardCount: 2, readReplicas: 2 } },
  }))
  assert.equal(planReconcile({ ...grown, members: hot }, CASE_START_EPOCH_MS).reason, 'Reconciled')
})

test('every shard scales by its own load, above its read replicas and up to the same maximum', () => {
  const sizeWith = (lines: string, readReplicas: number) => {
    const observed = observe(`spec autoscaling.max=6 autoscaling.upAfterSeconds=0\n${lines}`)
    const spec = shardSpecOf(observed.trackerCluster)
    const trackerCluster = buildShardCluster(observed.trackerCluster, 1, spec) as unknown as TrackerCluster
    const members = observed.members.map((m) => ({
      ...m,
      report: { ...m.report!, shard: { shardCount: 2, readReplicas } },
    }))
    return planReconcile({ ...observed, trackerCluster, members }, CASE_START_EPOCH_MS).status.desiredReplicas
  }
  const saturated = 'load 0:serving=1 1:serving=1 2:serving=1'
  const withFivePods = `${saturated}\npods 0:ready 1:ready 2:ready 3:ready 4:ready`
  assert.deepEqual(
    [
      sizeWith('', 0),
      sizeWith(saturated, 0),
      sizeWith('', 2),
      sizeWith(saturated, 2),
      sizeWith(withFivePods, 2),
    ],
    [3, 5, 5, 5, 6],
  )
})

test("another shard has a valid spec with shard 0's Secrets", () => {
  const { trackerCluster } = observe()
  const own = {
    shards: 2,
    tls: { mode: 'required', dnsNames: ['a.example'] },
    restoreFrom: { backup: 'b' },
    backup: { schedule: '0 3 * * *' },
  } as const
  const root = { ...trackerCluster, spec: { ...trackerCluster.spec, ...own } } as TrackerCluster
  const spec = shardSpecOf(root)
  assert.deepEqual(validateCluster(buildShardCluster(root, 1, spec) as unknown as TrackerCluster), [])
  assert.deepEqual(
    [spec.networkKey?.secretName, spec.tls?.secretName, spec.shards, spec.restoreFrom, spec.backup],
    ['t-network-key', 't-tls', undefined, undefined, undefined],
  )
})

function healthConditionsOf({ conditions }: ReturnType<typeof plan>): string[] {
  return conditions
    .filter(({ type }) => /^(Ready|Degraded|QuorumAtRisk)$/.test(type))
    .map(({ status, reason, message }) => `${status} ${reason}: ${message}`)
}

test('no condition is green during an outage, even if the status of the failed shard still is', () => {
  const conditionsWith = (replica: ReplicaState) =>
    healthConditionsOf(plan(2, [shard(1)], ['Active'], {}, '', healthWith(replica)))
  for (const [replica, reason, problem] of [
    [{ address: 'a:1' }, 'QuorumLost', 'no replica responds (a:1)'],
    [{ ...SERVING, serving: false }, 'NoLeader', 'no leader'],
    [
      { ...SERVING, name: 'a', fault: 'disk_stalled' },
      'CommitsStalled',
      'writes to the disk are stalled on a',
    ],
    [
      { ...SERVING, name: 'a', diskFailing: true },
      'DiskWriteFailed',
      'new peers are rejected: the disk is full or failing on a',
    ],
  ] as const) {
    const text = `${reason}: outage: 512 of 1,024 slots are unavailable; shard 1: ${problem}`
    assert.deepEqual(conditionsWith(replica), [`False ${text}`, `True ${text}`, `True ${text}`])
  }
})

test("another shard's outage is a restart only until that shard reports a fault", () => {
  const readyReasonWith = (reason: string) => {
    const { cluster, ...rest } = shard(1)
    const members = [{ name: 't-s1-2', plannedSince: '2026-01-03T12:00:00Z' }]
    const status = { ...cluster.status, members, conditions: [{ type: 'Ready', status: 'False', reason }] }
    const restarting = { ...rest, cluster: { ...cluster, status } as unknown as TrackerCluster }
    const { conditions } = plan(2, [restarting], ['Active'], {}, '', healthWith({ address: 'a:1' }))
    return conditions.find(({ type }) => type === 'Ready')!.reason
  }
  assert.deepEqual(['Restarting', 'QuorumLost'].map(readyReasonWith), ['Restarting', 'QuorumLost'])
})

test('a bad link between followers appears in the Ready message, and changes no condition or step', () => {
  const replicas = [
    { ...SERVING, id: '1', name: 'a', links: [{ id: '2', state: 'bad', cause: 'slow' }] },
    { ...SERVING, id: '2', name: 'b' },
    { ...SERVING, id: '3', name: 'c', links: [{ id: '1', state: 'good' }] },
  ]
  const health = healthOf([
    { slots: 512, replicas: [SERVING] },
    { id: 1, slots: 512, replicas },
  ])
  for (const shardCount of [1, 2, 3]) {
    const planned = plan(shardCount, [shard(1)], ['Active'], {}, '', health)
    const healthy = plan(shardCount, [shard(1)], ['Active'])
    assert.deepEqual([planned.step, planned.reason], [healthy.step, healthy.reason])
    const [ready, ...others] = healthConditionsOf(planned)
    assert.match(ready!, /^True .*shard 1: the link between a and b is slow$/)
    assert.deepEqual(others, healthConditionsOf(healthy).slice(1))
  }
})

test('counts the unavailable slots from the statuses while shard 0 is down', () => {
  const lost = observe('status voters=3\npods 0:lost(1m) 1:lost(1m) 2:lost(1m)\nraft')
  const slots = [342, 341, 341].map((slots, id) => ({ id, slots }))
  const trackerCluster = { ...lost.trackerCluster, status: { ...lost.trackerCluster.status, shards: slots } }
  const withRoles = (id: number, ...roles: string[]) => {
    const { cluster, ...rest } = shard(id)
    const members = roles.map((role, i) => ({ name: `s${id}-${i}`, role, ready: role === 'Leader' }))
    return { ...rest, cluster: { ...cluster, status: { ...cluster.status, voters: 3, members } } }
  }
  const shards = [
    withRoles(1, 'Leader', 'Voter', 'Unreachable', 'Unreachable', 'Unreachable'),
    withRoles(2, 'Learner', 'Unreachable', 'Voter', 'Unreachable'),
  ]
  const sharding = {
    desiredCount: 3,
    shards,
    stoppedShardIds: [],
    replicaKeyIds: [],
    list: null,
    listError: '',
  }
  const observed = { ...lost, trackerCluster, sharding } as unknown as ObservedCluster
  const conditions = healthConditionsOf(planReconcile(observed, CASE_START_EPOCH_MS))
  for (const text of conditions) assert.match(text, /QuorumLost: outage: 683 of 1,024 slots are unavailable/)
  assert.match(conditions[0]!, /shard 0: no replica responds .*; shard 2: no quorum without s2-1, s2-3$/)
})

test('a shard that lacks the latest configuration sets Degraded', () => {
  const [, degraded] = healthConditionsOf(plan(2, [shard(1)], ['Active'], {}, '', healthWith(SERVING, true)))
  assert.match(degraded!, /^True ConfigBehind: degraded.*shard 1: the latest config/)
})

test('shard 0 is Ready only while all slots are known to be available', () => {
  const readyOf = (more: Partial<ObservedSharding>, health = healthWith(SERVING)) =>
    healthConditionsOf(plan(2, [shard(1)], ['Active'], more, '', health))[0]!
  assert.match(readyOf({}), /^True Serving: t-0 is the leader/)
  assert.match(readyOf({}, healthWith(SERVING, true)), /^True Serving: degraded.*shard 1: the latest config/)
  assert.match(readyOf({ list: null }), /^Unknown HealthUnknown/)
})
