// Control API handlers for shards.

import type { ServiceImpl } from '@connectrpc/connect'
import type { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ShardAccounting } from '../../shard/api/accounting.ts'
import { type ReadStatus, ShardAdmin } from '../../shard/api/admin.ts'
import type { ShardChannels } from '../../shard/transport/channels.ts'
import type { Store } from '../../swarm/table/store.ts'
import { isRoleAtLeast, METHOD_ACCESS_RULES } from '../auth/roles.ts'
import { readOwnTransfers } from './accounting.ts'
import { CALLER_CONTEXT_KEY } from './audit.ts'

/** Creates the operations that span all shards, and serves this replica's part of them to other shards. */
export const createShardOperations = (store: Store, channels: ShardChannels, readStatus: ReadStatus) => ({
  shardAdmin: new ShardAdmin(store, channels, readStatus),
  shardAccounting: new ShardAccounting(store, channels, readOwnTransfers),
})

/** Returns the handlers. `admin` throws the client-facing error if the replica is not a member yet. */
export const shardHandlers = (admin: () => ShardAdmin): Partial<ServiceImpl<typeof Cluster>> => ({
  listShards: (_, { values }) =>
    admin().list(
      isRoleAtLeast(values.get(CALLER_CONTEXT_KEY).caller.role, METHOD_ACCESS_RULES.top.requiredRole),
    ),
  addShards: ({ shards }) => admin().change({ action: 'add', shards }),
  removeShards: ({ shards, force }) => admin().change({ action: 'remove', shards, force }),
  rebalanceShards: ({ dryRun }) => admin().change({ action: 'rebalance', isDryRun: dryRun }),
  cancelMigrations: () =>
    admin().change({
      action: 'cancel',
      reason: 'the migrations were canceled; resume with skep ctl shards rebalance',
    }),
  locateTorrent: ({ infoHash }) => admin().locate(infoHash),
})
