// The list of shards, from which the cluster screen takes the health and the replicas of all shards.

import type { ReplicaState, ShardState } from '@skep/wire/tracker/health.ts'

/** The JSON form of ListShardsResponse. Fields with default values may be absent. */
export type ShardList = {
  readonly shards: readonly Shard[]
  readonly slotOwners: readonly number[]
  readonly pendingMoves?: readonly {
    readonly from?: number
    readonly to?: number
    readonly slots: readonly number[]
  }[]
  readonly pauseReason?: string
}

export type Shard = ShardState & {
  readonly phase: string
  readonly leader?: string
  readonly peers?: string
  readonly requestsPerSecond?: number
}

/** Returns the role of a replica of a shard whose status the web UI does not poll. */
export function listedRoleOf({ name, voter, reachable, serving }: ReplicaState, leader = '') {
  return !reachable
    ? 'lost'
    : !serving
      ? 'waiting'
      : name === leader
        ? 'leader'
        : voter
          ? 'follower'
          : 'learner'
}
