// Finds the leaders of all shards, for the commands that read or replace all swarms.

import { Code, ConnectError } from '@connectrpc/connect'
import { ShardPhase, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { ClusterClient } from '../../admin/client/client.ts'
import type { CtlContext } from './subcommand.ts'

/** A cluster to call. It has no IDs if it is the only one. */
export type ShardLeader = {
  readonly id?: number
  readonly clusterId?: string
  readonly client: ClusterClient
}

/** True if a replica's table is not the whole deployment. */
export function hasOtherShards({ shard }: StatusResponse): boolean {
  return shard !== undefined && (shard.id !== 0 || shard.shardCount > 1)
}

function unavailable(message: string): ConnectError {
  return new ConnectError(message, Code.Unavailable)
}

/**
 * Returns the leader of each shard that has data, shard 0 first. Rejects with the code Unavailable if slots
 * are moving or a shard has no reachable leader.
 */
export async function findShardLeaders({ client, clientAt }: CtlContext) {
  const listSettledShards = async (source: ClusterClient, advice: string) => {
    const list = await source.listShards({})
    const isRemoving = list.shards.some(({ phase }) =>
      [ShardPhase.DRAINING, ShardPhase.RETIRING].includes(phase),
    )
    if (isRemoving || list.pendingSlots > 0 || list.migrations.length > 0)
      throw unavailable(`slots are moving between shards; ${advice}`)
    return list
  }
  const before = await listSettledShards(client, 'try again afterwards, or run skep ctl shards cancel')
  // A standby shard has no slots, but may have passkey totals from a canceled migration.
  const withData = before.shards.filter(
    ({ phase, leader }) => phase === ShardPhase.ACTIVE || (phase === ShardPhase.STANDBY && leader !== ''),
  )
  const leaders = withData.map(({ id, clusterId, replicas }) => {
    const leader = replicas.find(({ isLeader }) => isLeader)
    if (leader === undefined)
      throw unavailable(`shard ${id} has no reachable leader; try again when it has one`)
    if (leader.controlAddress === '')
      throw unavailable(
        `${leader.name}, the leader of shard ${id}, advertises no control API; set its --control-host`,
      )
    return { id, clusterId, client: clientAt(leader.controlAddress) }
  })
  return {
    leaders,
    /** Rejects if a slot has moved since the leaders were found. `advice` ends the error message. */
    async assertNoSlotMoved(advice: string) {
      // The selected replica may be cut off, and would then repeat an outdated list.
      const after = await listSettledShards(leaders[0]!.client, advice)
      if (`${after.slotOwners}` !== `${before.slotOwners}`)
        throw unavailable(`slots moved between shards meanwhile; ${advice}`)
    },
  }
}

/**
 * Rejects if hybrid torrents are moving between shards. Returns a function that rejects if any have moved
 * since. `client` must call the leader of shard 0, because other replicas may lag.
 */
export async function watchHybridMoves(client: ClusterClient) {
  const before = (await client.listShards({})).hybridMoveCount
  if (before === undefined)
    throw unavailable('hybrid torrents are moving between shards; try again afterwards')
  return async (advice: string) => {
    if ((await client.listShards({})).hybridMoveCount !== before)
      throw unavailable(`hybrid torrents moved between shards meanwhile; ${advice}`)
  }
}

/**
 * Runs a call at one shard, and names the shard in its error if it has an `id`. `note` ends the error
 * message.
 */
export function atShard<T>(id: number | undefined, call: Promise<T>, note = ''): Promise<T> {
  return call.catch((error: unknown) => {
    if (id === undefined || !(error instanceof ConnectError)) throw error
    // A network error is reworded, because `skep ctl` would attribute it to the replica that it was given.
    const reason = error.cause === undefined ? error.rawMessage : 'the connection to its leader failed'
    throw new ConnectError(`shard ${id}: ${reason}${note}`, error.code)
  })
}
