// Tests when the cluster version is raised, and the reasons reported while it is not.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Peers } from '../peers.ts'
import { admitClusterVersion, nextVersionUpgrade, type Readiness } from './cluster-version.ts'

const DIRECTORY = {
  members: ['r0', 'r1', 'r2'].map((name, id) => ({ id, name, address: `${name}:1` })),
  removed: [],
}
const OWN = { supports: 2, agrees: 2 }
const DEAD_AFTER_MS = 2000

const raise = (level: number, own: typeof OWN, ...others: Partial<Readiness>[]): string => {
  const known = others.map((m, i) => ({ id: i + 1, supports: 2, agrees: 2, heardMsAgo: 100, ...m }))
  const { to, waits } = nextVersionUpgrade(level, own, known, DIRECTORY, DEAD_AFTER_MS)
  return to > 0 ? `to ${to}` : waits
}

test('the version is raised only if every member was heard recently, supports it and agrees', () => {
  assert.equal(raise(1, OWN, {}, {}), 'to 2')
  assert.equal(raise(1, OWN), 'to 2', 'a single replica')
  assert.equal(raise(1, OWN, { heardMsAgo: null }, {}), 'no contact with r1')
  assert.equal(raise(1, OWN, { heardMsAgo: 2001 }, { heardMsAgo: null }), 'no contact with r1, r2')
  assert.equal(raise(1, OWN, { supports: 1, agrees: 0 }, {}), 'r1 runs an older version')
  assert.equal(raise(1, OWN, { supports: 1 }, { supports: 0 }), 'r1, r2 run an older version')
  assert.match(raise(1, OWN, {}, { agrees: 0 }), /run for the duration of --raise-cluster-version-after: r2$/)
  assert.match(raise(1, { supports: 2, agrees: 0 }, {}, {}), /run for the duration of --raise-cluster-version-after$/)
})

test('the version is not raised twice, before bootstrap, or above what the oldest member supports', () => {
  assert.equal(raise(2, OWN, {}, {}), '')
  assert.equal(raise(0, OWN, {}, {}), '')
  assert.equal(
    raise(1, { supports: 4, agrees: 4 }, { supports: 3, agrees: 3 }, { supports: 9, agrees: 9 }),
    'to 3',
  )
})

test('a member that does not support the cluster version is rejected with an explanation', () => {
  const hello = { from: 5, name: 'r5', level: 1 }
  const peers = new Peers()
  assert.equal(admitClusterVersion(peers, 1, hello), null)
  assert.match(
    admitClusterVersion(peers, 2, hello)!.sentence,
    /cluster version is 2, but "r5" supports cluster versions up to 1/,
  )
  assert.deepEqual([peers.levelOf(5), peers.tooOld(5, 2)], [1, true])
})
