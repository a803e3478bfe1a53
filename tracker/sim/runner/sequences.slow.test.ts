// Sequences of faults that once left a healthy majority unserved, or caused needless elections.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MSG_APP } from '@skep/raft/message.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { APPENDS_CHANNEL } from '../../consensus/transport/frames/types.ts'
import { startCluster } from '../fixtures/cluster.ts'
import { STREAM_TRACE_TYPE } from '../transport.ts'
import { runUntil } from './run.ts'
import { type FaultKind, SequenceScenario } from './sequences.ts'

const SEED_COUNT = 3

/** Declares a test that runs `script`. The scenario checks the bounds meanwhile. */
function testSequence(name: string, script: (scenario: SequenceScenario) => Promise<void>): void {
  test(name, async (t) => {
    const cluster = await startCluster(3, 3)
    t.after(() => cluster.destroyRaftGroups())
    const scenario = new SequenceScenario(cluster, new Random(1), (done) => runUntil(cluster, done))
    await scenario.begin()
    await script(scenario)
    await scenario.runUntilServed()
    assert.equal(cluster.checkers.firstViolation, null, scenario.faultDescriptions.join('; '))
    t.diagnostic(`the majority waited for up to ${Math.round(scenario.longestJoinGapMs)} ms`)
  })
}

function moveFaultToLeader(scenario: SequenceScenario, kind: FaultKind): void {
  scenario.endFaults()
  scenario.startFault(scenario.leader, kind)
}

testSequence(
  'the majority serves when slow links move from each leader to its successor',
  async (scenario) => {
    for (let round = 0; round < 4; round++) {
      const { leader } = scenario
      moveFaultToLeader(scenario, (faults) => faults.delay(900))
      await scenario.runCheckingBounds(Number.POSITIVE_INFINITY, () => scenario.leader !== leader)
    }
  },
)

testSequence(
  "the majority serves when all links lose large packets, and then only the leader's",
  async (scenario) => {
    const kind: FaultKind = (faults) => faults.largePacketLoss(1400)
    await scenario.faultAll(kind, 200_000)
    moveFaultToLeader(scenario, kind)
  },
)

testSequence(
  "the majority serves when all links lose packets, and then the leader's are slow",
  async (scenario) => {
    await scenario.faultAll((faults) => faults.packetLoss(0.25), 60_000)
    moveFaultToLeader(scenario, (faults) => faults.delay(600))
  },
)

testSequence(
  "the majority serves when the leader's appends are stuck, but its heartbeats arrive",
  async (scenario) => moveFaultToLeader(scenario, (faults) => faults.stuckConnection(APPENDS_CHANNEL, 'to')),
)

test("a follower is served when the leader's snapshot keeps breaking, although probes arrive", async (t) => {
  const cluster = await startCluster(3, 3, { snapshotLogBytes: 1024 })
  t.after(() => cluster.destroyRaftGroups())
  const scenario = new SequenceScenario(cluster, new Random(1), (done) => runUntil(cluster, done))
  await scenario.begin()
  const { leader } = scenario
  const follower = leader === 1 ? 2 : 1
  const { clock, connections, trace } = cluster
  const appendsResumeAtMs = clock.now() + 1000
  scenario.startFault(leader, () => ({
    description: `cannot send a snapshot to m${follower}`,
    start: () =>
      connections.addLinkFault([[leader, follower]], {
        loses: (type) => type === STREAM_TRACE_TYPE || (type === MSG_APP && clock.now() < appendsResumeAtMs),
      }),
  }))
  await scenario.runUntilServed()
  assert.equal(cluster.checkers.firstViolation, null)
  assert.ok(trace.eventCountsByKind.has('installed'))
})

test('leadership does not circulate when the snapshot of every leader breaks at one follower', async (t) => {
  const cluster = await startCluster(3, 1, {
    snapshotLogBytes: 1024,
    meanClientPauseMs: 500,
    preferHighest: true,
  })
  t.after(() => cluster.destroyRaftGroups())
  const { clock, connections } = cluster
  const scenario = new SequenceScenario(cluster, new Random(1), (done) => runUntil(cluster, done))
  await runUntil(cluster, () => clock.now() > 15_000)
  const leaders = [scenario.leader]
  const follower = scenario.leader === 1 ? 2 : 1
  connections.addLinkFault(
    scenario.nodes.map((from) => [from, follower] as const),
    { loses: (type) => type === STREAM_TRACE_TYPE || (type === MSG_APP && clock.now() < 30_000) },
  )
  await runUntil(cluster, () => {
    if (scenario.leader !== leaders.at(-1)) leaders.push(scenario.leader)
    return clock.now() > 200_000
  })
  assert.equal(leaders.length, 3, `the other voter and then the highest ID must lead, but not ${leaders}`)
})

test('the highest ID leads again after one clean restart, but waits after the second', async (t) => {
  const cluster = await startCluster(3, 1, { preferHighest: true, meanClientPauseMs: 500 })
  t.after(() => cluster.destroyRaftGroups())
  const leaderAfter = async (ms: number): Promise<number> => {
    const endMs = cluster.clock.now() + ms
    await runUntil(cluster, () => cluster.clock.now() > endMs)
    return cluster.leaderNodeNumber()
  }
  const highest = await leaderAfter(15_000)
  for (const returns of [true, false]) {
    cluster.stopGracefully(highest)
    assert.equal((await leaderAfter(15_000)) === highest, returns)
  }
  assert.equal(cluster.checkers.firstViolation, null)
})

test('followers stop ignoring their leader while all links lose a tenth of their packets', async (t) => {
  let ignoredCount = 0
  for (let seed = 1; seed <= SEED_COUNT; seed++) {
    const cluster = await startCluster(3, 3, { seed })
    t.after(() => cluster.destroyRaftGroups())
    const scenario = new SequenceScenario(cluster, new Random(seed), (done) => runUntil(cluster, done))
    await scenario.begin()
    for (const { member } of cluster.nodes)
      member!.onClusterEvent((kind) => (ignoredCount += Number(kind === 'leader ignored')))
    await scenario.faultAll((faults) => faults.packetLoss(0.1), 180_000)
  }
  t.diagnostic(`a follower ignored its leader ${ignoredCount} times`)
  assert.ok(ignoredCount <= 2 * SEED_COUNT, `a follower ignored its leader ${ignoredCount} times`)
})
