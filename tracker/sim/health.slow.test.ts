// Runs the check of the displayed health (health.ts) with faults that last longer than the random ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Cluster } from './cluster.ts'
import { startCluster } from './fixtures/cluster.ts'
import { runUntil } from './runner/run.ts'

const FAULT_STARTS_AT_MS = 5000
const FAULT_ENDS_AT_MS = 28_000

/** The size of the cluster, and a function that starts the fault. A sync normally takes 1 ms. */
const FAULTS: Record<string, [number, (cluster: Cluster) => void]> = {
  "a single tracker's disk hangs": [1, (cluster) => cluster.setDiskSlowdown(1, 100_000)],
  "a single tracker's syncs take 2 s": [1, (cluster) => cluster.setDiskSlowdown(1, 2000)],
  "a single tracker's syncs take 5 s": [1, (cluster) => cluster.setDiskSlowdown(1, 5000)],
  'all syncs take 0.7 s': [3, (cluster) => slowDownAllDisks(cluster, 700)],
  'all syncs take 1.5 s': [3, (cluster) => slowDownAllDisks(cluster, 1500)],
  'a follower reaches only the leader': [5, cutFollowerFromFollowers],
}

function slowDownAllDisks(cluster: Cluster, factor: number): void {
  for (const { nodeNumber } of cluster.nodes) cluster.setDiskSlowdown(nodeNumber, factor)
}

function cutFollowerFromFollowers(cluster: Cluster): void {
  const [first, ...others] = cluster.memberNodeNumbers().filter((n) => n !== cluster.leaderNodeNumber())
  for (const other of others) {
    cluster.cutLink(first!, other)
    cluster.cutLink(other, first!)
  }
}

for (const [fault, [memberCount, start]] of Object.entries(FAULTS))
  test(`the health agrees with the clients if ${fault}`, async () => {
    const cluster = await startCluster(memberCount, 8 * memberCount)
    await runUntil(cluster, () => cluster.clock.now() > FAULT_STARTS_AT_MS)
    assert.equal(cluster.healthDisplays.lastText, 'healthy')
    start(cluster)
    await runUntil(cluster, () => cluster.clock.now() > FAULT_ENDS_AT_MS)
    cluster.destroyRaftGroups()
    assert.equal(cluster.checkers.firstViolation, null)
  })
