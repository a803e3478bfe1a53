// Tests that the fault of a former leader does not delay the repair of its link to the next leader.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LinkFault } from '../connections.ts'
import { startCluster } from '../fixtures/cluster.ts'
import { runUntil } from './run.ts'

const CUT: LinkFault = { loses: () => true }
const SLOW: LinkFault = { delayMs: () => 1500 }

for (const [name, fault, healthyMs] of [
  ['is cut off', CUT, 0],
  ['has slow links', SLOW, 6000],
] as const)
  test(`a leader that ${name} causes one election, and a later bad link to its successor is avoided`, async (t) => {
    const cluster = await startCluster(3, 3)
    t.after(() => cluster.destroyRaftGroups())
    const { clock, connections, clients, trace } = cluster
    const runFor = (ms: number) => {
      const endMs = clock.now() + ms
      return runUntil(cluster, () => clock.now() > endMs)
    }
    await runFor(5000)
    const first = cluster.leaderNodeNumber()
    const linksTo = (other: number) => [[first, other] as const, [other, first] as const]
    const allLinks = cluster
      .memberNodeNumbers()
      .filter((node) => node !== first)
      .flatMap(linksTo)
    for (const [i, client] of clients.entries()) client.joinRepeatedlyAt(i + 1)
    const electionsBefore = trace.eventCountsByKind.get('elected')!
    const endFault = connections.addLinkFault(allLinks, fault)
    await runFor(15_000)
    endFault()
    await runFor(healthyMs)
    assert.equal(trace.eventCountsByKind.get('elected'), electionsBefore + 1)

    const second = cluster.leaderNodeNumber()
    connections.addLinkFault([[first, second]], CUT)
    await runFor(1000)
    const { lastJoinAtMs } = clients[first - 1]!
    await runFor(9000)
    assert.equal(cluster.checkers.firstViolation, null)
    assert.ok(clients[first - 1]!.lastJoinAtMs > lastJoinAtMs, 'no join has succeeded at the former leader')
  })
