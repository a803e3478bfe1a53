// The control API handler that deletes a swarm. It runs on the leader of the shard that owns the swarm.

import { Code, ConnectError } from '@connectrpc/connect'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import type { DeleteSwarmRequest } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { deleteSwarmEntry } from '../../swarm/entries/entry.ts'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { toWords } from '../../swarm/records/record.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { assertChangeSucceeded } from './errors.ts'
import type { TableEditor } from './table-editor.ts'

export async function deleteSwarm(
  { store, commitEntry }: TableEditor,
  { infoHash, dryRun }: DeleteSwarmRequest,
) {
  if (infoHash.length !== INFO_HASH_BYTES)
    throw new ConnectError(
      `info_hash must have ${INFO_HASH_BYTES} bytes, not ${infoHash.length}`,
      Code.InvalidArgument,
    )
  const words = toWords(infoHash)
  const assertServed = (): void => {
    if (!new ShardRoutes(store).servesInfoHash(words, 0))
      throw new ConnectError('the swarm is moving, or its shard is unavailable; try again', Code.Unavailable)
  }
  assertServed()
  const k = new SwarmRowReader(store).findTorrentOffset(words, 0)
  const preview = k < 0 ? {} : { swarms: 1, peers: store.seederCountOf(k) + store.leecherCountOf(k) }
  if (dryRun) return { preview }
  assertChangeSucceeded(await commitEntry(deleteSwarmEntry(words)))
  // The state machine ignores the entry once the slot has begun to move.
  assertServed()
  return { preview }
}
