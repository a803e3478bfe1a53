// Tests what happens to a backup when its replica loses the lease, restarts or is a learner.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { startCluster } from './fixtures/cluster.ts'
import type { ClusterOptions } from './node.ts'
import { runUntil } from './runner/run.ts'

/** Starts three members. Returns the leader's node number, and that of a follower. */
async function startServingCluster(t: TestContext, options: Partial<ClusterOptions> = {}) {
  const cluster = await startCluster(3, 1, options)
  t.after(() => cluster.destroyRaftGroups())
  const runFor = (ms: number) => {
    const endMs = cluster.clock.now() + ms
    return runUntil(cluster, () => cluster.clock.now() > endMs)
  }
  await runFor(5000)
  const leader = cluster.leaderNodeNumber()
  const follower = (leader % 3) + 1
  return {
    cluster,
    runFor,
    leader,
    follower,
    backupsOfFollower: () => cluster.node(follower).member!.backups,
  }
}

test('a backup continues through an election', async (t) => {
  const { cluster, runFor, leader, follower, backupsOfFollower } = await startServingCluster(t)
  const backups = backupsOfFollower()!
  const { id } = backups.startBackup({})!
  cluster.crashNode(leader, 'power')
  await runUntil(cluster, () => !cluster.node(follower).member!.hasLease)
  assert.equal(backups.startBackup({}), null)
  for (let i = 0; i < 5; i++) {
    assert.notEqual(await backups.readNextChunk(id), null)
    await runFor(1000)
  }
})

test('a backup fails if its replica is cut off meanwhile, unless it was forced', async (t) => {
  const { cluster, runFor, follower, backupsOfFollower } = await startServingCluster(t)
  const backups = backupsOfFollower()!
  const [normal, forced] = [false, true].map((force) => backups.startBackup({ force })!.id)
  for (const other of [1, 2, 3]) if (other !== follower) cluster.cutLink(other, follower)
  await runFor(7000)
  await assert.rejects(backups.readNextChunk(normal!), /stopped serving during the backup/)
  assert.notEqual(await backups.readNextChunk(forced!), null)
})

test('a replica that has restarted takes no backup until it has caught up', async (t) => {
  const { cluster, runFor, leader, follower, backupsOfFollower } = await startServingCluster(t)
  cluster.crashNode(follower, 'process')
  await runFor(3000)
  const missedIndex = cluster.node(leader).member!.appliedLogIndex
  cluster.startNode(follower)
  await runUntil(cluster, () => Boolean(backupsOfFollower()?.startBackup({})))
  assert.ok(cluster.node(follower).member!.appliedLogIndex >= missedIndex)
})

test('a learner takes backups only after it has caught up, and while its leader has a majority', async (t) => {
  // The log is compacted so often that the learner needs a snapshot.
  const { cluster, runFor, leader } = await startServingCluster(t, { snapshotLogBytes: 1024 })
  const missedIndex = cluster.node(leader).member!.appliedLogIndex
  cluster.startJoiningReplica('learner')
  const learner = cluster.node(4)
  await runUntil(cluster, () => Boolean(learner.member?.backups?.startBackup({})))
  assert.ok(learner.member!.appliedLogIndex >= missedIndex)
  assert.ok(cluster.trace.eventCountsByKind.has('installed'))

  for (const other of [1, 2, 3].filter((number) => number !== leader))
    for (const cut of [leader, learner.nodeNumber]) {
      cluster.cutLink(other, cut)
      cluster.cutLink(cut, other)
    }
  await runUntil(cluster, () => cluster.nodes.some((n) => n.nodeNumber !== leader && n.member!.isLeader))
  await runFor(1000)
  assert.equal(learner.member!.backups!.startBackup({}), null)
})
