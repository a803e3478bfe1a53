// Control API handlers for shards.

import { Code, ConnectError, type ServiceImpl } from '@connectrpc/connect'
import type { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ShardAccounting } from '../../shard/api/accounting.ts'
import { type ReadStatus, ShardAdmin } from '../../shard/api/admin.ts'
import { serveAffectedSwarms } from '../../shard/api/affected-swarms.ts'
import type { ShardChannels } from '../../shard/transport/channels.ts'
import type { Store } from '../../swarm/table/store.ts'
import { isRoleAtLeast, METHOD_ACCESS_RULES } from '../auth/roles.ts'
import { readOwnTransfers } from './accounting.ts'
import { CALLER_CONTEXT_KEY } from './audit.ts'
import { listOwnSessions, readOwnLines } from './presence.ts'

type Handlers = Partial<ServiceImpl<typeof Cluster>>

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
export function shardHandlers(admin: () => ShardAdmin): Handlers {
  return {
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
  }
}

/** The methods that only add credentials, and the other methods that change the configuration. */
export const GRANTING_METHODS = ['addPasskey', 'importPasskeys', 'addKey', 'addToken'] as const
export const RESTRICTING_METHODS = [
  'changeSettings',
  'changeAccess',
  'changeHybridPairs',
  'revokePasskey',
  'resetPasskey',
  'rotatePasskeyKey',
  'revokeKey',
  'revokeToken',
] as const

/**
 * Makes the handlers that change the configuration wait until all shards have the change. If a shard does not
 * get it in time, they fail and name the shard. A new credential succeeds even then, because the response has
 * its secret, and that shard's rejections are temporary.
 */
export function awaitingAllShards(handlers: Handlers, admin: () => ShardAdmin): Handlers {
  const wrap = (mayFail: boolean) => (method: keyof Handlers) => [
    method,
    async (request: { more?: boolean; dryRun?: boolean }, context: unknown) => {
      const handle = handlers[method] as (...call: unknown[]) => Promise<{ changedCount?: number }>
      const response = await handle(request, context)
      // A request that announces more parts changes nothing yet.
      const behind = request.more || request.dryRun ? [] : await admin().awaitConfig()
      // An import that changes existing passkeys may restrict them.
      if (behind.length === 0 || !(mayFail || response.changedCount)) return response
      throw new ConnectError(
        `the change is stored, but not yet in effect on shard ${behind.join(' and shard ')}. ` +
          'It is copied there as soon as possible, so do not repeat it; check with skep ctl shards',
        Code.DeadlineExceeded,
      )
    },
  ]
  const wrapped = [...GRANTING_METHODS.map(wrap(false)), ...RESTRICTING_METHODS.map(wrap(true))]
  return { ...handlers, ...Object.fromEntries(wrapped) }
}
