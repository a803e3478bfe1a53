// The roles of the replicas in the list of shards.

import type { ReplicaState } from '@skep/wire/tracker/health.ts'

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
