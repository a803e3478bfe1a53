// Test fixture: a control API over a real swarm table, with proposals applied directly instead of through
// Raft.

import type { TestContext } from 'node:test'
import { clusterClient } from '../../commands/ctl/common/client.ts'
import { RATE_LIMITED } from '../../ratelimit/top-talkers.ts'
import { bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { allocate, limitsFor } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { Tokens } from '../auth/tokens.ts'
import type { AuditRecord } from './audit.ts'
import { createChanges, type Propose } from './changes.ts'
import { clusterRoutes, type StatusMessage } from './cluster.ts'
import { passkeyMetrics } from './passkey-metrics.ts'
import { startControlServer } from './server.ts'

/** Lifecycle stubs for a replica that is always running. */
export const RUNNING_STUBS = {
  stopped: () => false,
  start: () => {},
  setup: { listOptions: () => [], change: () => '' },
}

export const ROOT_TOKEN = 'made-from-the-network-key'

type FixtureOptions = {
  readonly level?: number
  readonly status?: StatusMessage
  /** Whether the replica is the leader and accepts changes. Default true. */
  readonly isLeader?: boolean
}

export async function startFixture(
  t: TestContext,
  { level = 4, status = {}, isLeader = true }: FixtureOptions = {},
) {
  const limits = limitsFor(16 * 1024 * 1024, false)
  const store = new Store(allocate(limits, true))
  const log = new EntryApplier(store, { onPart() {}, onBatch() {} })
  const bootstrap = { clusterId: 'c'.repeat(32), hashSeed: 5, hashKey: [1, 2, 3, 4], idKey: [1, 2] } as const
  log.apply(bootstrapEntry({ ...bootstrap, limits, settings: DEFAULT_SETTINGS, level }))
  const propose: Propose = async (entry) => {
    if (isLeader) log.apply(entry)
    return isLeader ? 'committed' : 'refused'
  }
  const changes = createChanges(store, propose, async () => (isLeader ? '' : 'the leader is r1'))
  const audits: AuditRecord[] = []
  const tokens = new Tokens()
  tokens.setRoot([ROOT_TOKEN])
  tokens.setStoredLookup(changes.credentials.token)
  const talker = {
    kind: 4,
    bytes: Uint8Array.of(192, 0, 2, 0),
    perSecond: 80,
    share: 0.5,
    action: RATE_LIMITED,
  }
  const top = () => ({ networks: [talker], torrents: [], named: [] })
  const member = {
    top,
    changes,
    members: null as never,
    snapshot: async () => 1,
    streamBackup: null as never,
  }
  const replica = {
    status: async () => status,
    memberOperations: () => member,
    pendingReason: () => '',
    drain: async () => '',
    stop() {},
    ...RUNNING_STUBS,
  }
  const server = await startControlServer({
    controlHost: '127.0.0.1',
    controlPort: 0,
    tokens,
    routes: clusterRoutes(replica),
    audit: (audited) => audits.push(audited),
    passkeyMetrics: () => passkeyMetrics((slot) => changes.credentials.page('passkey', slot)),
    live: () => ({ ok: true, reason: '' }),
  })
  t.after(() => server.stop())
  const client = (token: string) => clusterClient(`http://127.0.0.1:${server.port}`, [token])
  return { audits, client, root: client(ROOT_TOKEN), port: server.port, store, tokens }
}
