// Tests when the cluster version is raised, and the reasons reported while it is not.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Peers } from '../peers.ts'
import { admitClusterVersion, nextVersionUpgrade, type UpgradeReadiness } from './cluster-version.ts'

const DIRECTORY = {
  members: ['r0', 'r1', 'r2'].map((name, id) => ({ id, name, address: `${name}:1` })),
  removed: [],
}
const OWN_VERSIONS = { supportedVersion: 2, agreedVersion: 2 }
const DEAD_AFTER_MS = 2000

const describeUpgrade = (
  clusterVersion: number,
  own: typeof OWN_VERSIONS,
  ...others: Partial<UpgradeReadiness>[]
): string => {
  const known = others.map((m, i) => ({
    id: i + 1,
    supportedVersion: 2,
    agreedVersion: 2,
    msSinceContact: 100,
    ...m,
  }))
  const { to, pendingReason } = nextVersionUpgrade(clusterVersion, own, known, DIRECTORY, DEAD_AFTER_MS)
  return to > 0 ? `to ${to}` : pendingReason
}

test('the cluster version is raised only if every member was heard recently, supports it and agrees', () => {
  assert.equal(describeUpgrade(1, OWN_VERSIONS, {}, {}), 'to 2')
  assert.equal(describeUpgrade(1, OWN_VERSIONS), 'to 2', 'a single replica')
  assert.equal(describeUpgrade(1, OWN_VERSIONS, { msSinceContact: null }, {}), 'no contact with r1')
  assert.equal(
    describeUpgrade(1, OWN_VERSIONS, { msSinceContact: 2001 }, { msSinceContact: null }),
    'no contact with r1, r2',
  )
  assert.equal(
    describeUpgrade(1, OWN_VERSIONS, { supportedVersion: 1, agreedVersion: 0 }, {}),
    'r1 runs an older version',
  )
  assert.equal(
    describeUpgrade(1, OWN_VERSIONS, { supportedVersion: 1 }, { supportedVersion: 0 }),
    'r1, r2 run an older version',
  )
  assert.match(
    describeUpgrade(1, OWN_VERSIONS, {}, { agreedVersion: 0 }),
    /run for the duration of --raise-cluster-version-after: r2$/,
  )
  assert.match(
    describeUpgrade(1, { supportedVersion: 2, agreedVersion: 0 }, {}, {}),
    /run for the duration of --raise-cluster-version-after$/,
  )
})

test('the cluster version is not raised twice, before bootstrap, or above what the oldest member supports', () => {
  assert.equal(describeUpgrade(2, OWN_VERSIONS, {}, {}), '')
  assert.equal(describeUpgrade(0, OWN_VERSIONS, {}, {}), '')
  assert.equal(
    describeUpgrade(
      1,
      { supportedVersion: 4, agreedVersion: 4 },
      { supportedVersion: 3, agreedVersion: 3 },
      { supportedVersion: 9, agreedVersion: 9 },
    ),
    'to 3',
  )
})

test('a member that does not support the cluster version is rejected with an explanation', () => {
  const hello = { from: 5, name: 'r5', level: 1 }
  const peers = new Peers()
  assert.equal(admitClusterVersion(peers, 1, hello), null)
  assert.match(
    admitClusterVersion(peers, 2, hello)!.message,
    /cluster version is 2, but "r5" supports cluster versions up to 1/,
  )
  assert.deepEqual([peers.maxClusterVersionOf(5), peers.isTooOld(5, 2)], [1, true])
})
