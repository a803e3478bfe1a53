// The invariants of a sharded deployment. Each function throws an AssertionError if one is violated.

import assert from 'node:assert/strict'
import { listCredentials } from '../../swarm/credentials/credentials.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import { configProgressOf } from '../../swarm/slots/config.ts'
import { ALL_SLOTS, SLOT_COUNT } from '../../swarm/slots/ring/ring.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { tableChecksum } from '../../swarm/snapshot/snapshot.ts'
import { KIND_PUT_PEER } from '../../swarm/table/change.ts'
import { CTRL_CONNECTION_ID_KEYS_OFFSET } from '../../swarm/table/layout.ts'
import type { SimDeployment, SimReplica, SimShard } from './deployment.ts'
import { changeRecordOf, USERS, type Workload } from './workload.ts'

/** Returns the committed state of each shard that shard 0 lists as not removed. */
function currentLearners({ shards }: SimDeployment): SimReplica[] {
  const current = shards[0]!.learner.routes.shards().map(({ clusterId }) => clusterId)
  return shards.filter(({ clusterId }) => current.includes(clusterId)).map(({ learner }) => learner)
}

/** Holds at all times: no other shard's log lets it serve a slot that `changed` serves. */
export function checkSingleOwner({ shards }: SimDeployment, changed: SimShard): void {
  const { routes } = changed.learner
  for (const { learner } of shards)
    for (let slot = 0; learner.routes !== routes && slot < SLOT_COUNT; slot++)
      if (
        owns(routes, slot) &&
        owns(learner.routes, slot) &&
        routes.serves(slot) &&
        learner.routes.serves(slot)
      )
        assert.fail(`two shards serve slot ${slot}`)
}

const owns = (routes: ShardRoutes, slot: number): boolean => routes.ownerOf(slot) === routes.localShard

/** True once the plan is done, and all shards agree on the routing table and the configuration. */
export function hasSettled(deployment: SimDeployment): boolean {
  const { routes: first, store } = deployment.shards[0]!.learner
  const [topology, slotWords] = [first.topology(), first.slotWords()]
  if (
    topology?.plan.length !== 0 ||
    topology.shards.some(({ phase }) => ['draining', 'retiring'].includes(phase))
  )
    return false
  return currentLearners(deployment).every((learner) => {
    const state = learner.routes.state()
    return (
      state.topology?.version === topology.version &&
      (state.outgoing ?? state.incoming ?? state.purgeCursor) === null &&
      JSON.stringify(configProgressOf(learner.store)) === JSON.stringify(configProgressOf(store)) &&
      learner.routes.slotWords().every((word, slot) => word === slotWords[slot])
    )
  })
}

/** Holds once the deployment has settled. `active` lists the shards that should share the slots. */
export async function checkSettledState(
  deployment: SimDeployment,
  workload: Workload,
  active: readonly number[],
): Promise<void> {
  const learners = currentLearners(deployment)
  for (const { routes } of learners) {
    const served = ALL_SLOTS.filter((slot) => routes.serves(slot)).length
    const share = active.includes(routes.localShard) ? SLOT_COUNT / active.length : 0
    assert.ok(
      Math.abs(served - share) < 1,
      `shard ${routes.localShard} serves ${served} slots instead of ${share}`,
    )
    assert.deepEqual(
      configurationOf(learners.find((each) => each.routes === routes)!),
      configurationOf(learners[0]!),
      'the configuration differs from shard 0',
    )
  }
  for (const { shard } of learners) for (const replica of shard.replicas) replica.catchUp()
  const { replicas, learner } = deployment.random.pick(learners).shard
  const voter = replicas[deployment.random.below(2)]!
  assert.equal(tableChecksum(voter.store), tableChecksum(learner.store), 'the replicas of a shard differ')
  checkPeers(learners, workload)
  await checkAccounting(learners, workload)
}

const configurationOf = ({ store, applier }: SimReplica) => ({
  settings: store.settings,
  passkeys: listCredentials(store, 'passkey').map(({ name, number }) => `${name} ${number}`),
  hybrids: applier.tableWriter.accounting.hybridPairs.table.count,
  connectionIdKey: store.controlWords[CTRL_CONNECTION_ID_KEYS_OFFSET],
})

function checkPeers(learners: readonly SimReplica[], { clients }: Workload): void {
  const response = new Uint16Array(0)
  for (const client of clients)
    for (const infoHash of client.infoHashes) {
      const announcer = new Announcer(
        learners.find(({ routes }) => routes.servesInfoHash(infoHash, 0))!.store,
        1,
      )
      announcer.buildResponse(changeRecordOf(client, infoHash, KIND_PUT_PEER, 0), 0, 0, 3, response, 0)
      const problem = client.isInSwarm ? 'an acknowledged peer is lost' : 'a stopped peer is back'
      assert.equal(announcer.isClientInSwarm, client.isInSwarm, `${problem}: client ${client.number}`)
    }
  const stored = learners.reduce((sum, { store }) => sum + store.peerCount, 0)
  const expected = clients.reduce(
    (sum, { isInSwarm, infoHashes }) => sum + (isInSwarm ? infoHashes.length : 0),
    0,
  )
  assert.equal(stored, expected, 'a shard keeps peers of slots that it does not own')
}

async function checkAccounting(learners: readonly SimReplica[], workload: Workload): Promise<void> {
  for (const { applier } of learners) {
    const { table } = applier.tableWriter.accounting.ledger
    const sessions = Array.from({ length: table.highWaterMark }, (_, number) => table.offsetOf(number))
      .filter((at) => table.words[at + 1] !== 0)
      .map((at) => table.words.subarray(at + 1, at + table.layout.recordWords).join())
    assert.equal(new Set(sessions).size, sessions.length, 'a session is stored twice')
  }
  const reader = learners.at(-1)!
  while ((await workload.readFeed(reader)) > 0);
  const totals = await workload.accountingOf(reader).withTotals(listCredentials(reader.store, 'passkey'))
  for (const user of USERS) {
    const clients = workload.clients.filter((client) => client.user === user)
    const uploaded = clients.reduce((sum, { uploadedBytes }) => sum + uploadedBytes, 0)
    const peers = clients.reduce(
      (sum, { isInSwarm, infoHashes }) => sum + (isInSwarm ? infoHashes.length : 0),
      0,
    )
    const credited = totals.find(({ name }) => name === user)!
    assert.equal(credited.uploadedBytes, uploaded, `the totals of ${user} are wrong`)
    assert.equal(credited.peers, peers, `the peer count of ${user} is wrong`)
    assert.equal(workload.bytesInFeed.get(user) ?? 0, uploaded, `the feed of ${user} is wrong`)
  }
}
