// The invariants of a sharded deployment. Each function throws an AssertionError if one is violated.

import assert from 'node:assert/strict'
import { listCredentials } from '../../swarm/credentials/credentials.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import { wordsOf } from '../../swarm/records/record.ts'
import { configProgressOf } from '../../swarm/slots/config.ts'
import { ALL_SLOTS, SLOT_COUNT } from '../../swarm/slots/ring/ring.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import { tableChecksum } from '../../swarm/snapshot/fixtures/snapshot.ts'
import { DENY_LIST, infoHashesOf, listedRecords } from '../../swarm/table/access.ts'
import { KIND_PUT_PEER } from '../../swarm/table/change.ts'
import type { SimDeployment, SimReplica, SimShard } from './deployment.ts'
import { changeRecordOf, USERS, type Workload } from './workload.ts'

/** Returns the committed state of each shard that shard 0 lists as not removed. */
export function currentLearners({ shards }: SimDeployment): SimReplica[] {
  const current = shards[0]!.learner.routes.shards().map(({ clusterId }) => clusterId)
  return shards
    .filter(({ id, clusterId }) => id === 0 || current.includes(clusterId))
    .map(({ learner }) => learner)
}

/** Holds until a shard loses data: no other shard's log lets it serve a slot that `changed` serves. */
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

/** Holds always: a shard that has registered stays in the deployment, unless it is one of `removable`. */
export function checkNoShardIsExpelled(deployment: SimDeployment, removable: ReadonlySet<SimShard>): void {
  const current = currentLearners(deployment)
  for (const shard of deployment.shards) {
    const { learner } = shard
    if (shard.isLost || removable.has(shard) || learner.routes.topology() === null) continue
    assert.ok(current.includes(learner), `shard ${shard.id} was removed without a request`)
  }
}

function owns(routes: ShardRoutes, slot: number): boolean {
  return routes.ownerOf(slot) === routes.localShard
}

export function hasSettled(deployment: SimDeployment): boolean {
  return unsettledReason(deployment) === null
}

/** Returns what the deployment must still achieve by itself, even after a shard has lost data, or null. */
export function unsettledReason(deployment: SimDeployment): string | null {
  const { routes: first, store } = deployment.shards[0]!.learner
  const [topology, slotWords] = [first.topology(), first.slotWords()]
  const learners = currentLearners(deployment)
  if (topology === null || learners.some(({ shard }) => shard.isLost)) return 'the list of shards is wrong'
  for (const { learner, replicas, isLost, id } of deployment.shards) {
    if (isLost || replicas.every((replica) => replica.isCutFromOtherShards)) continue
    const { topology: own, isRemoved } = learner.routes.state()
    if (own !== null && isRemoved === learners.includes(learner))
      return `shard ${id} and shard 0 disagree about its removal`
  }
  if (new Set(topology.shards.map(({ serial }) => serial)).size < topology.shards.length)
    return 'two shards have the same serial'
  for (const { routes, shard } of learners) {
    const { outgoing, incoming, purgeCursor, heardShards } = routes.state()
    if (heardShards) return `shard ${shard.id} has not heard from all shards since its recovery`
    if ((outgoing ?? incoming ?? purgeCursor) !== null)
      return `a migration of shard ${shard.id} is unfinished`
  }
  for (const { store: other, shard } of learners)
    if (JSON.stringify(configProgressOf(other)) !== JSON.stringify(configProgressOf(store)))
      return `shard ${shard.id} lacks the configuration of shard 0`
  for (const { store: other, shard } of learners)
    if (findShard(topology, shard.id)!.hybridCapacity !== other.hybridPairs.capacity)
      return `shard 0 does not know the capacity of shard ${shard.id}`
  for (const slot of ALL_SLOTS) {
    const owners = learners.filter(({ routes }) => routes.serves(slot)).length
    if (owners !== 1) return `slot ${slot} has ${owners} owners`
  }
  if (
    topology.plan.length > 0 ||
    topology.hybridMove !== undefined ||
    topology.shards.some(({ phase }) => ['draining', 'retiring'].includes(phase))
  )
    return 'the plan is unfinished'
  if (topology.shards.some(({ id, phase }) => phase === 'standby' && first.owners().includes(id)))
    return 'a standby shard has slots'
  const differing = learners.find(
    ({ routes }) =>
      JSON.stringify(routes.topology()) !== JSON.stringify(topology) ||
      routes.slotWords().some((word, slot) => word !== slotWords[slot]),
  )
  return differing ? `the routing table of shard ${differing.shard.id} differs` : null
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
  checkRing(learners, workload)
  if (deployment.hasLostData) return await checkFeedAfterLoss(learners, workload)
  checkPeers(learners, workload)
  await checkAccounting(learners, workload)
}

function configurationOf({ store, applier }: SimReplica) {
  return {
    settings: store.settings,
    passkeys: listCredentials(store, 'passkey').map(({ name, number }) => `${name} ${number}`),
    denied: infoHashesOf(store, listedRecords(store, DENY_LIST)),
    hybrids: applier.tableWriter.store.hybridPairs.state.count,
    connectionIdKey: store.control.connectionIdKey[0],
  }
}

function checkRing(learners: readonly SimReplica[], { clients }: Workload): void {
  for (const infoHash of clients.flatMap(({ infoHashes }) => infoHashes)) {
    const owners = learners.filter(({ routes }) => routes.servesInfoHash(infoHash, 0)).length
    assert.equal(owners, 1, `a torrent has ${owners} owners`)
  }
}

/**
 * Holds even after a shard has lost data: the feed reports a gap as an error. It delivers no byte twice,
 * unless a recovered shard had forgotten the very shard that owns the client's slot.
 */
async function checkFeedAfterLoss(learners: readonly SimReplica[], workload: Workload): Promise<void> {
  while (await workload.readFeed(learners.at(-1)!));
  for (const user of USERS) {
    const [delivered, uploaded] = [workload.bytesInFeed.get(user) ?? 0, workload.uploadedBytesOf(user)]
    assert.ok(
      delivered <= uploaded || workload.usersOfStaleOwners.has(user),
      `the feed delivered bytes of ${user} twice`,
    )
    assert.ok(delivered >= uploaded || workload.feedGaps > 0, `the feed silently lacks bytes of ${user}`)
  }
}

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
    const stored = applier.tableWriter.store.runs.recordsInUse()
    const runs = Array.from(stored, (run) => wordsOf(run).subarray(1).join())
    assert.equal(new Set(runs).size, runs.length, 'a run is stored twice')
  }
  const reader = learners.at(-1)!
  while (await workload.readFeed(reader));
  assert.equal(workload.feedGaps, 0, 'the feed reported a gap although no data was lost')
  const totals = await reader.services.accounting.withTotals(listCredentials(reader.store, 'passkey'))
  for (const user of USERS) {
    const clients = workload.clients.filter((client) => client.user === user)
    const uploaded = workload.uploadedBytesOf(user)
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
