// Test fixture: a control API over a real swarm table, with proposals applied directly instead of through
// Raft.

import type { TestContext } from 'node:test'
import { ACTION_RATE_LIMITED } from '../../announce/ratelimit/top-talkers.ts'
import { ShardChannels } from '../../shard/transport/channels.ts'
import { bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { allocateTableBuffers, tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { TokenAuthenticator } from '../auth/tokens.ts'
import { clusterClient } from '../client/client.ts'
import type { AuditRecord } from './audit.ts'
import { createClusterStateEditor, type ProposeEntry } from './changes.ts'
import { clusterServiceRoutes, type StatusMessage } from './cluster.ts'
import { renderPasskeyMetrics } from './passkey-metrics.ts'
import { startControlServer } from './server.ts'
import { createShardOperations } from './shards.ts'

/** Stubs of the standby and reconfiguration operations, for a fake replica that is always running. */
export const ALWAYS_RUNNING_REPLICA_STUBS = {
  isInStandby: () => false,
  start: () => {},
  overridableConfig: { listOverridableOptions: () => [], saveOverrides: () => '' },
}

export const ROOT_TOKEN = 'made-from-the-network-key'

type FixtureOptions = {
  readonly status?: StatusMessage
  /** Whether the replica is the leader and accepts changes. Default true. */
  readonly isLeader?: boolean | (() => boolean)
}

export async function startControlApiFixture(
  t: TestContext,
  { status = {}, isLeader = true }: FixtureOptions = {},
) {
  const limits = tableLimitsForMemory(16 * 1024 * 1024, false)
  const store = new Store(allocateTableBuffers(limits, true))
  const log = new EntryApplier(store, { onChangesApplied() {}, onBatch() {} })
  const bootstrap = { clusterId: 'c'.repeat(32), hashKey: [1, 2, 3, 4], idKey: [1, 2] } as const
  log.apply(
    bootstrapEntry({ ...bootstrap, limits, settings: DEFAULT_SETTINGS, clusterVersion: MAX_CLUSTER_VERSION }),
  )
  const leads = (): boolean => (typeof isLeader === 'boolean' ? isLeader : isLeader())
  const propose: ProposeEntry = async (entry) => {
    if (!leads()) return 'refused'
    log.apply(entry)
    return 'committed'
  }
  const stateEditor = createClusterStateEditor(store, propose, async () =>
    leads() ? '' : 'the leader is r1',
  )
  const audits: AuditRecord[] = []
  const tokens = new TokenAuthenticator()
  tokens.setRootTokens([ROOT_TOKEN])
  tokens.setStoredTokenLookup(stateEditor.credentials.findTokenByDigest)
  const talker = {
    keyTypeCode: 4,
    prefixOrInfoHash: Uint8Array.of(192, 0, 2, 0),
    requestsPerSecond: 80,
    trafficShare: 0.5,
    actionCode: ACTION_RATE_LIMITED,
  }
  const topTalkers = () => ({ networks: [talker], torrents: [], named: [] })
  const member = {
    ...createShardOperations(store, new ShardChannels(() => {}), async () => status),
    topTalkers,
    history: () => ({}),
    stateEditor,
    replica: { takeSnapshot: async () => 1 } as never,
  }
  const replica = {
    status: async () => status,
    memberOperations: () => member,
    membershipPendingReason: () => '',
    drain: async () => '',
    stop() {},
    ...ALWAYS_RUNNING_REPLICA_STUBS,
  }
  const server = await startControlServer({
    controlHost: '127.0.0.1',
    controlPort: 0,
    tokens,
    registerRoutes: clusterServiceRoutes(replica),
    onAuditRecord: (audited) => audits.push(audited),
    renderPasskeyMetrics: () =>
      renderPasskeyMetrics((slot) => stateEditor.credentials.readPage('passkey', slot)),
    checkLiveness: () => ({ ok: true, reason: '' }),
  })
  t.after(() => server.stop())
  const client = (token: string) => clusterClient(`http://127.0.0.1:${server.port}`, [token])
  return { audits, client, root: client(ROOT_TOKEN), port: server.port, store, tokens }
}
