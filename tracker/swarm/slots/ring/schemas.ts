// The schemas of the replicated state that shards send to each other. Their field names are also part of the
// stored format. topology.ts imports only their types, so that the UDP workers do not load the validator.

import { arrayOfLength, count, flag, integer, relayedObject, text, word } from '@skep/wire/json.ts'
import * as v from 'valibot'
import { MAX_SHARDS, SLOT_COUNT } from './ring.ts'

export const shardId = integer(0, MAX_SHARDS - 1)
export const slotList = v.pipe(v.array(integer(0, SLOT_COUNT - 1)), v.maxLength(SLOT_COUNT))

/** What a shard says about itself when it registers. */
export const registrationFields = {
  id: shardId,
  /** The ID of the shard's Raft group. */
  clusterId: text,
  /** The replica addresses (`host:port`) of its members, including learners. */
  addresses: v.array(text),
  /** Number of hybrid torrents that the shard's table can hold. */
  hybridCapacity: count,
  /** Number of access list entries that it can hold. */
  accessCapacity: count,
  /** Its `--peer-details`. */
  peerDetails: flag,
}

const shardInfoSchema = relayedObject({
  ...registrationFields,
  /** Rises with each registration, from 0 for shard 0. It tells apart shards that had the same number. */
  serial: count,
  /** Is higher than that of the shard that had the number before. */
  generation: count,
  phase: v.picklist(['standby', 'active', 'draining', 'retiring', 'removed']),
  /** Number of learners that the coordinator requests for the shard because it has a hot torrent. */
  readReplicas: count,
  /** Set when it begins to drain: true if it has ever been active. */
  wasActive: v.exactOptional(flag),
})

export const topologySchema = relayedObject({
  /** The cluster ID of shard 0. */
  deploymentId: text,
  version: word,
  /** The secret key of the hash that maps an info_hash to a position on the circle. */
  ringKey: arrayOfLength(word, 4),
  shards: v.array(shardInfoSchema),
  plan: v.array(relayedObject({ to: shardId, slots: slotList })),
  /** Why automatic rebalancing is paused, or '' if it is not. */
  pauseReason: text,
  /** Number of shards that were removed by force, without their accounting. */
  lostShardCount: v.exactOptional(count),
  /** The epoch of shard 0's configuration at the latest registration. A recovery starts another epoch. */
  registrationEpoch: v.exactOptional(word),
  /** Number of hybrid moves that have ended. */
  hybridMoveCount: v.exactOptional(count),
  /** The v2 info_hashes that are changing slots (tracker/shard/control/hybrid-move.ts). */
  hybridMove: v.exactOptional(
    relayedObject({
      /** A random word. */
      id: word,
      /** The first word of each info_hash. Another torrent with such a prefix merely waits too. */
      prefixes: v.array(word),
      /** The owners of their old and new slots. */
      shards: v.array(shardId),
    }),
  ),
})

export const migrationSchema = v.object({
  from: shardId,
  fromSerial: count,
  to: shardId,
  toSerial: count,
  attempt: count,
  /** The Raft term of the source's leader that runs the attempt. No other leader may continue it. */
  term: count,
  slots: slotList,
})
