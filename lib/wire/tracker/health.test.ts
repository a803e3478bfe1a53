// Tests the health of a deployment.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { describeHealth, healthOf, type ReplicaState, type ShardState } from './health.ts'

const UP = { voter: true, reachable: true, serving: true }
/**
 * Replicas by letter: up, dead, waiting for a lease, full disk, learner, dead learner, leader, stalled,
 * flooded, draining.
 */
const REPLICAS: Record<string, ReplicaState> = {
  U: UP,
  d: { voter: true },
  w: { ...UP, serving: false },
  f: { ...UP, diskFailing: true },
  L: { ...UP, voter: false },
  l: {},
  P: { ...UP, isLeader: true },
  s: { ...UP, fault: 'commits_stalled' },
  r: { ...UP, draining: true },
  o: { ...UP, fault: 'overloaded' },
}

function shard(letters: string, slots = 1024, id = 0): ShardState {
  return {
    id,
    slots,
    replicas: [...letters].map((letter, i) => ({ ...REPLICAS[letter], name: `r${i}` })),
  }
}

function summaryOf(...shards: ShardState[]): string {
  const { state, unavailableSlots, problems } = healthOf(shards)
  return [state, unavailableSlots, ...problems.map(({ kind }) => kind)].join(' ')
}

for (const [letters, expected] of Object.entries({
  U: 'healthy 0',
  UL: 'healthy 0',
  UUU: 'healthy 0',
  UU: 'degraded 0 not_fault_tolerant',
  UUd: 'degraded 0 replica_down not_fault_tolerant',
  UUw: 'degraded 0 replica_down not_fault_tolerant',
  UUf: 'degraded 0 disk_failing not_fault_tolerant',
  UUUl: 'degraded 0 replica_down',
  UUUUd: 'degraded 0 replica_down',
  UUr: 'degraded 0 draining',
  rrr: 'degraded 0 all_draining',
  rrd: 'degraded 0 replica_down all_draining not_fault_tolerant',
  wwd: 'outage 1024 no_leader',
  wdd: 'outage 1024 no_quorum',
  // A leader keeps its lease for a moment after it has lost its majority.
  Udd: 'outage 1024 no_quorum',
  UddLL: 'outage 1024 no_quorum',
  UUdd: 'outage 1024 no_quorum',
  f: 'outage 1024 disk_full',
  Uff: 'outage 1024 disk_full',
  Ufd: 'outage 1024 disk_full',
  lll: 'outage 1024 unreachable',
  s: 'outage 1024 commits_stalled',
  ssd: 'outage 1024 commits_stalled',
  UUs: 'degraded 0 commits_stalled',
  ooo: 'degraded 0 overloaded',
  sdd: 'outage 1024 no_quorum',
  // The view of a follower that reaches only the leader.
  UPddd: 'degraded 0 replica_down not_fault_tolerant',
  Pdd: 'outage 1024 no_quorum',
  Pfd: 'outage 1024 disk_full',
}))
  test(`a shard with the replicas ${letters} is ${expected}`, () =>
    assert.equal(summaryOf(shard(letters)), expected))

test('counts the slots of all unavailable shards, and names the problem of each', () => {
  const unreachable = { id: 2, slots: 341, replicas: [{ name: '', address: '10.0.2.1:5560' }] }
  assert.deepEqual(describeHealth(healthOf([shard('U', 342), shard('wdd', 341, 1), unreachable])), [
    'outage: 682 of 1,024 slots are unavailable',
    'shard 1: no quorum without r1, r2',
    'shard 2: no replica responds (10.0.2.1:5560)',
  ])
})

test('does not say that all torrents are served while requests fail', () => {
  assert.deepEqual(describeHealth(healthOf([shard('UUo')])), [
    'degraded: some requests fail',
    'requests are dropped because of a flood or overload on r2',
  ])
})

test('a shard without slots causes no outage, and a removed one counts only if it still owns slots', () => {
  assert.equal(summaryOf(shard('U'), shard('lll', 0, 1)), 'degraded 0 unreachable')
  assert.equal(summaryOf(shard('U'), shard('', 0, 1)), 'healthy 0')
  assert.equal(summaryOf(shard('U', 853), shard('', 171, 1)), 'outage 171 unreachable')
})

test('a shard that is behind on the configuration is not healthy', () => {
  const behind = { ...shard('U', 512, 1), configBehind: true }
  assert.equal(summaryOf(shard('U', 512), behind), 'degraded 0 config_behind')
  // A shard that is cut off may still serve a revoked passkey.
  const cutOff = { ...shard('l', 512, 1), configBehind: true }
  assert.equal(summaryOf(shard('U', 512), cutOff), 'outage 512 unreachable config_behind')
})

/**
 * Returns a shard whose replicas measure these links. A row is one replica's view, and is '' if it has sent
 * no report. Links by letter: good, unsteady, and the bad ones: silent, slow, connection, MTU, disk, and
 * repaired, which has no cause.
 */
function linkedShard(letters: string, rows: readonly string[], slots = 1024, id = 0): ShardState {
  const causes: Record<string, string> = {
    x: 'silent',
    s: 'slow',
    c: 'connection',
    m: 'large packets',
    d: 'disk',
    r: '',
  }
  const linkOf = (letter: string) =>
    letter in causes
      ? { state: 'bad', cause: causes[letter]! }
      : { state: letter === 'g' ? 'good' : 'unsteady' }
  const replicas = shard(letters).replicas!.map((replica, i) => ({
    ...replica,
    id: `${i + 1}`,
    links: [...rows[i]!].flatMap((letter, j) => (i === j ? [] : { id: `${j + 1}`, ...linkOf(letter) })),
  }))
  return { id, slots, replicas }
}

for (const [name, letters, rows, expected] of [
  ['all links are good or unsteady', 'UUP', ['-ug', 'u-g', 'gg-'], []],
  ['two followers cannot reach each other', 'UUP', ['-xg', 'x-g', 'gg-'], ['r0 and r1 is silent']],
  ['this follower cannot reach the other', 'UdP', ['-xg', '', 'gg-'], ['r0 and r1 is silent']],
  ['only one end has noticed', 'UUP', ['-ug', 'c-g', 'gg-'], ['r0 and r1 has a stuck connection']],
  ['the ends disagree on the cause', 'UUP', ['-mg', 's-g', 'gg-'], ['r0 and r1 is slow']],
  ['a replica has no lease behind it', 'UwP', ['-gg', 'g-s', 'gs-'], ['r1 and r2 is slow']],
  [
    'a replica sends, but receives nothing',
    'UwP',
    ['-xg', 'x-x', 'gx-'],
    ['r0 and r1 is silent', 'r1 and r2 is silent'],
  ],
  ['there is no leader', 'ww', ['-m', ''], ['r0 and r1 loses large packets; check the MTU']],
  ['a replica is down', 'UdP', ['-xg', '', 'gx-'], []],
  ['a replica has just frozen', 'UUP', ['-xg', 'g-g', 'gx-'], []],
  ['a replica has just started', 'UwP', ['-ug', 'u-u', 'gx-'], []],
  ['one member has noticed that a replica is back', 'UwP', ['-rg', 'u-u', 'gx-'], []],
  ['a replica that is back has connected only to its neighbor', 'UUP', ['-gg', 'g-u', 'gx-'], []],
  ['a distant learner serves', 'UPL', ['-g', 'g-', 'ss-'], []],
  ['this replica is cut off', 'wdd', ['-xx', '', ''], []],
  ['a disk fails', 'UfP', ['-dg', 'd-d', 'gs-'], []],
] as const)
  test(`names ${expected.length} bad link(s) when ${name}`, () => {
    const lines = describeHealth(healthOf([linkedShard(letters, rows)]))
    assert.deepEqual(
      lines.flatMap((line) => /^the link between (.*)/.exec(line)?.[1] ?? []),
      expected,
    )
  })

test('a bad link between followers degrades the health of a shard, but fails no requests', () => {
  assert.deepEqual(
    describeHealth(healthOf([shard('U', 512), linkedShard('UUP', ['-sg', 's-g', 'gg-'], 512, 1)])),
    ['degraded, but all torrents are served', 'shard 1: the link between r0 and r1 is slow'],
  )
})

test('does not take the links to a lost replica for those of its replacement', () => {
  const { replicas } = linkedShard('UdPL', ['-xgg', '', 'gx-', 'gxg'])
  const renamed = replicas!.with(3, { ...replicas![3], name: 'r1' })
  assert.equal(summaryOf({ slots: 1024, replicas: renamed }), 'degraded 0 replica_down not_fault_tolerant')
})

test('missing knowledge is not healthy', () => {
  assert.equal(summaryOf(), 'unknown 0')
  assert.equal(summaryOf(shard('UUU', 512)), 'outage 512')
  assert.equal(summaryOf({ slots: 1024, replicas: [{ name: 'r0' }] }), 'outage 1024 unreachable')
})

test('a deployment with any faulty replica is not healthy', async () => {
  const letters = fc.string({ unit: fc.constantFrom(...Object.keys(REPLICAS)), minLength: 1, maxLength: 5 })
  await fc.assert(
    fc.property(letters, letters, (first, second) => {
      const { state } = healthOf([shard(first, 512), shard(second, 512, 1)])
      assert.ok(state !== 'healthy' || /^[ULP]+$/.test(first + second))
    }),
  )
})
