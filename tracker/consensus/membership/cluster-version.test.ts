// Tests when the cluster version is raised, and the reasons reported while it is not.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MemberContacts } from '../member/peers.ts'
import { nextVersionUpgrade, recordVersionAndRejectIfOld, type UpgradeReadiness } from './cluster-version.ts'

const DIRECTORY = {
  members: ['r0', 'r1', 'r2'].map((name, id) => ({ id, name, address: `${name}:1` })),
  removed: [],
}
const OWN_VERSIONS = { maxSupportedVersion: 2, agreedUpgradeVersion: 2 }
const DEAD_AFTER_MS = 2000

function describeUpgrade(
  clusterVersion: number,
  own: typeof OWN_VERSIONS,
  ...others: Partial<UpgradeReadiness>[]
): string {
  const known = others.map((m, i) => ({
    id: i + 1,
    maxSupportedVersion: 2,
    agreedUpgradeVersion: 2,
    msSinceContact: 100,
    ...m,
  }))
  const { targetVersion, pendingReason } = nextVersionUpgrade(
    clusterVersion,
    own,
    known,
    DIRECTORY,
    DEAD_AFTER_MS,
  )
  return targetVersion > 0 ? `to ${targetVersion}` : pendingReason
}

test('the cluster version is raised only if every member was heard recently, supports it and agreedUpgradeVersion', () => {
  assert.equal(describeUpgrade(1, OWN_VERSIONS, {}, {}), 'to 2')
  assert.equal(describeUpgrade(1, OWN_VERSIONS), 'to 2', 'a single replica')
  assert.equal(describeUpgrade(1, OWN_VERSIONS, { msSinceContact: null }, {}), 'no contact with r1')
  assert.equal(
    describeUpgrade(1, OWN_VERSIONS, { msSinceContact: 2001 }, { msSinceContact: null }),
    'no contact with r1, r2',
  )
  assert.equal(
    describeUpgrade(1, OWN_VERSIONS, { maxSupportedVersion: 1, agreedUpgradeVersion: 0 }, {}),
    'r1 runs an older version',
  )
  assert.equal(
    describeUpgrade(1, OWN_VERSIONS, { maxSupportedVersion: 1 }, { maxSupportedVersion: 0 }),
    'r1, r2 run an older version',
  )
  assert.match(
    describeUpgrade(1, OWN_VERSIONS, {}, { agreedUpgradeVersion: 0 }),
    /run for the duration of --raise-cluster-version-after: r2$/,
  )
  assert.match(
    describeUpgrade(1, { maxSupportedVersion: 2, agreedUpgradeVersion: 0 }, {}, {}),
    /run for the duration of --raise-cluster-version-after$/,
  )
})

test('the cluster version is not raised twice, before bootstrap, or above what the oldest member supports', () => {
  assert.equal(describeUpgrade(2, OWN_VERSIONS, {}, {}), '')
  assert.equal(describeUpgrade(0, OWN_VERSIONS, {}, {}), '')
  assert.equal(
    describeUpgrade(
      1,
      { maxSupportedVersion: 4, agreedUpgradeVersion: 4 },
      { maxSupportedVersion: 3, agreedUpgradeVersion: 3 },
      { maxSupportedVersion: 9, agreedUpgradeVersion: 9 },
    ),
    'to 3',
  )
})

test('a member that does not support the cluster version is rejected with an explanation', () => {
  const hello = { from: 5, name: 'r5', maxClusterVersion: 1 }
  const peers = new MemberContacts()
  assert.equal(recordVersionAndRejectIfOld(peers, 1, hello), null)
  assert.match(
    recordVersionAndRejectIfOld(peers, 2, hello)!.message,
    /cluster version is 2, but "r5" supports cluster versions up to 1/,
  )
  assert.deepEqual([peers.maxClusterVersionOf(5), peers.isMemberVersionTooOld(5, 2)], [1, true])
})
