// A member that stops cleanly must not leave in the middle of an election that needs it.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { startCluster } from '../fixtures/cluster.ts'
import { runUntil } from './run.ts'

/** Starts three members that are 50 ms apart. Returns the leader first. */
async function startMembers(t: TestContext) {
  const cluster = await startCluster(3, 0, { diskLatency: { syncMs: 8, syncJitterMs: 0 } })
  t.after(() => cluster.destroyRaftGroups())
  const { network } = cluster.connections
  network.conditions = { ...network.conditions, delayMs: 50 }
  await runUntil(cluster, () => cluster.clock.now() > 10_000)
  const nodes = cluster.nodes.toSorted((a, b) => Number(b.member!.isLeader) - Number(a.member!.isLeader))
  return { cluster, nodes, term: nodes[0]!.member!.term }
}

test('a leader that stops votes for its successor, because a member that has just restarted does not', async (t) => {
  const { cluster, nodes, term } = await startMembers(t)
  const [leader, successor, restarted] = nodes
  cluster.crashNode(restarted!.nodeNumber, 'process')
  cluster.startNode(restarted!.nodeNumber)
  await runUntil(cluster, () => restarted!.member!.hasLease)
  cluster.stopGracefully(leader!.nodeNumber)
  await runUntil(cluster, () => cluster.leaderNodeNumber() !== 0 && leader!.member?.isLeader !== true)
  assert.deepEqual([cluster.leaderNodeNumber(), successor!.member!.term], [successor!.nodeNumber, term + 1])
})

test('a member that is stopped during its own election hands the leadership on', async (t) => {
  const { cluster, nodes, term } = await startMembers(t)
  const target = nodes[1]!
  cluster.requestMembershipChange({ kind: 'transfer', to: target.name })
  await runUntil(cluster, () => target.member!.term > term)
  cluster.stopGracefully(target.nodeNumber)
  await runUntil(cluster, () => target.member === null)
  assert.equal(cluster.node(cluster.leaderNodeNumber() || nodes[0]!.nodeNumber).member!.term, term + 2)
})
