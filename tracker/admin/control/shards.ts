// Control API handlers for shards.

import { Code, ConnectError } from '@connectrpc/connect'
import { mapValues } from '@skep/wire/objects.ts'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { CONTROL_METHODS, methodRuleOf } from '@skep/wire/tracker/control-methods.ts'
import { ShardAccounting } from '../../shard/api/accounting.ts'
import { type ReadStatus, ShardAdmin } from '../../shard/api/admin.ts'
import { serveAffectedSwarms } from '../../shard/api/affected-swarms.ts'
import type { ShardChannels } from '../../shard/transport/channels.ts'
import type { Store } from '../../swarm/table/store.ts'
import { isRoleAtLeast } from '../auth/roles.ts'
import { readOwnTransfers } from './accounting.ts'
import { CALLER_CONTEXT_KEY } from './audit.ts'
import type { Handlers } from './handlers.ts'
import { listOwnSessions, readOwnLines } from './presence.ts'

export const FEED_READERS = { readOwnTransfers, readOwnLines, listOwnSessions }

/** Creates the operations that span all shards, and serves this replica's part of them to other shards. */
export function createShardOperations(store: Store, channels: ShardChannels, readStatus: ReadStatus) {
  return {
    shardAdmin: new ShardAdmin(store, channels, readStatus),
    shardAccounting: new ShardAccounting(store, channels, FEED_READERS),
    countSwarms: serveAffectedSwarms(store, channels),
  }
}

/** Returns the handlers. `admin` throws the client-facing error if the replica is not a member yet. */
export function shardHandlers(admin: () => ShardAdmin) {
  return {
    listShards: (_, { values }) =>
      admin().list(isRoleAtLeast(values.get(CALLER_CONTEXT_KEY).caller.role, CONTROL_METHODS.Top.role)),
    addShards: ({ shards }) => admin().change({ action: 'add', shards }),
    removeShards: ({ shards, force }) => admin().change({ action: 'remove', shards, force }),
    rebalanceShards: ({ dryRun }) => admin().change({ action: 'rebalance', isDryRun: dryRun }),
    cancelMigrations: () =>
      admin().change({
        action: 'cancel',
        reason: 'the migrations were canceled; resume with skep ctl shards rebalance',
      }),
    locateTorrent: ({ infoHash }) => admin().locate(infoHash),
  } satisfies Partial<Handlers>
}

/**
 * Makes the handlers that change the configuration wait until all shards have the change. If a shard does not
 * get it in time, they fail and name the shard. A new credential succeeds even then, because the response has
 * its secret, and that shard's rejections are temporary.
 */
export function awaitingAllShards(handlers: Handlers, admin: () => ShardAdmin): Handlers {
  return mapValues(handlers, (handler, name) => {
    const { route } = methodRuleOf(Cluster.method[name])!
    if (route !== 'all shards' && route !== 'new credential') return handler
    const handle = handler as (...call: unknown[]) => Promise<{ changedCount?: number }>
    return async (request: { more?: boolean; dryRun?: boolean }, context: unknown) => {
      const response = await handle(request, context)
      // A request that announces more parts changes nothing yet.
      const behind = request.more || request.dryRun ? [] : await admin().awaitConfig()
      // An import that changes existing passkeys may restrict them.
      if (behind.length === 0 || (route === 'new credential' && !response.changedCount)) return response
      throw new ConnectError(
        `the change is stored, but not yet in effect on shard ${behind.join(' and shard ')}. ` +
          'It is copied there as soon as possible, so do not repeat it; check with skep ctl shards',
        Code.DeadlineExceeded,
      )
    }
  }) as Handlers
}
