// An administrator who adds and revokes passkeys as the control API does, and then checks at every replica
// that the acknowledged change is in effect (docs/decisions/configuration-across-shards.md).

import assert from 'node:assert/strict'
import { ADMITTED, UNAUTHORIZED } from '../../announce/outcomes.ts'
import { AnnounceRequest } from '../../announce/request.ts'
import { ShardCaller } from '../../shard/control/calls.ts'
import { awaitConfig } from '../../shard/control/config-sync.ts'
import { revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName } from '../../swarm/credentials/credentials.ts'
import { CHANGE_INFO_HASH_OFFSET, KIND_PUT_PEER } from '../../swarm/table/change.ts'
import type { SimDeployment, SimReplica, SimShard } from './deployment.ts'
import { addPasskeyEntry, changeRecordOf } from './workload.ts'

export class ConfigChanges {
  acknowledgedCount = 0
  isStopping = false
  private readonly deployment: SimDeployment

  constructor(deployment: SimDeployment) {
    this.deployment = deployment
  }

  /** Runs until `isStopping` is set. Rejects with an AssertionError if a change is not in effect. */
  async run(): Promise<void> {
    const { deployment } = this
    const name = 'carol'
    while (!this.isStopping) {
      await deployment.sleep(deployment.random.below(2000))
      const first = deployment.shards[0]!
      if (first.leader === null || this.isStopping) continue
      const find = () => findCredentialByName(first.learner.store, 'passkey', name)
      const revoked = find()
      first.commit(revoked ? revokeCredentialEntry({ kind: 'passkey', name }) : addPasskeyEntry(name))
      await this.checkChange(first.leader, (revoked ?? find()!).number, revoked !== null)
    }
  }

  private async checkChange(replica: SimReplica, passkey: number, isRevocation: boolean): Promise<void> {
    const { deployment } = this
    const { controller } = replica
    const recoveriesBefore = new Map(deployment.shards.map((shard) => [shard, shard.recoveries]))
    const wasRecovered = (shard: SimShard): boolean => shard.recoveries > (recoveriesBefore.get(shard) ?? 0)
    replica.catchUp()
    const caller = new ShardCaller(replica.routes, (address, call) => deployment.call(replica, address, call))
    const awaited = replica.routes.shards()
    const behind = await awaitConfig(caller, replica.store, {
      nowMs: () => deployment.clock.now(),
      pause: (ms) => deployment.sleep(Math.max(ms, 100)),
    })
    // A process that has ended acknowledges nothing.
    if (replica.controller !== controller) return
    this.acknowledgedCount++
    deployment.trace(`${isRevocation ? 'revoked' : 'added'} passkey ${passkey}, shards behind: ${behind}`)
    for (const shard of deployment.shards) {
      const { id } = shard
      const isAwaited = awaited.some(({ clusterId }) => clusterId === shard.clusterId)
      const outcomes = shard.replicas.map((each) => admissionAt(each, passkey))
      // After a recovery of shard 0, two clusters may have one ID. The one that loses it keeps its lease.
      if (!isAwaited && awaited.some((other) => other.id === id)) continue
      if (!isRevocation)
        assert.ok(!outcomes.includes(UNAUTHORIZED), `shard ${id} permanently rejects a new passkey`)
      else if (isAwaited && !behind.includes(id) && !wasRecovered(shard))
        assert.ok(!outcomes.includes(ADMITTED), `shard ${id} still admits a revoked passkey`)
    }
  }
}

/**
 * Returns how a replica admits a passkey, or null if it does not serve. It catches up first, because a
 * follower may lag by one lease in any cluster.
 */
function admissionAt(replica: SimReplica, passkey: number): number | null {
  if (!replica.isConnected) return null
  replica.catchUp()
  if (replica.routes.unavailableReason !== '') return null
  const client = { number: 1, isSeeder: false, uploadedBytes: 0 }
  const words = changeRecordOf(client, new Int32Array(5), KIND_PUT_PEER, passkey)
  const request = new AnnounceRequest(words, new Uint16Array(0), 0)
  request.arrivedMs = replica.shard.deployment.clock.now()
  return replica.beginRequest().admit(request, words, CHANGE_INFO_HASH_OFFSET, 1)
}
