// The cases of the calls that need real processes. They run in order, on two shards. The last has three
// replicas, and the client talks to the first of those.

import { join } from 'node:path'
import { until } from '@skep/testing/harness/wait.ts'
import { OwnFault, State } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { ClusterClient } from '../../admin/client/client.ts'
import { type TestDeployment, WAIT_MS } from '../fixtures/shard-counts.ts'
import type { Case } from './check.ts'
import { infoHashOf } from './filled-cluster.ts'
import { caseOf } from './table-cases.ts'

function namesOf({ lastShard }: TestDeployment): string[] {
  return lastShard.all.map(({ name }) => name)
}

/** Repeats a call that the cluster rejects until an earlier change is complete. */
function retry(call: () => Promise<unknown>): Promise<unknown> {
  return until('the call succeeds', WAIT_MS, () => call().catch(() => false), 200)
}

async function waitForState(client: ClusterClient, state: State): Promise<void> {
  await until(State[state], WAIT_MS, async () => (await client.status({})).state === state)
}

async function restartWith(client: ClusterClient, change: { name: string; value?: string }): Promise<void> {
  await client.stop({ keepControl: true })
  await waitForState(client, State.STOPPED)
  await client.changeConfiguration({ changes: [change] })
  await client.start({})
  await waitForState(client, State.SERVING)
}

export const PROCESS_CASES: readonly Case<TestDeployment>[] = [
  caseOf('Snapshot', '', (client) => client.snapshot({})),
  caseOf('SaveSnapshot', '', (client) => Array.fromAsync(client.saveSnapshot({}))),
  caseOf(
    'Drain',
    '',
    (client) => client.drain({}),
    (client) => client.drain({ undo: true }),
  ),
  caseOf('InjectFault', '', (client) =>
    client.injectFault({ own: OwnFault.SLOW_DISK, delayMs: 1, durationMs: 500 }),
  ),
  caseOf('TransferLeadership', '', (client, d) =>
    retry(() => client.transferLeadership({ member: namesOf(d)[0]! })),
  ),
  {
    name: 'DemoteMembers, PromoteMembers',
    methods: ['DemoteMembers', 'PromoteMembers'],
    change: (client, d) => retry(() => client.demoteMembers({ members: namesOf(d).slice(1) })),
    takeBack: (client, d) => retry(() => client.promoteMembers({ members: namesOf(d).slice(1) })),
  },
  {
    name: 'Stop keep_control, ChangeConfiguration, Start',
    methods: ['Stop', 'ChangeConfiguration', 'Start'],
    change: (client) => restartWith(client, { name: 'id', value: '9' }),
    takeBack: (client) => restartWith(client, { name: 'id' }),
  },
  {
    name: 'AddShards, CancelMigrations, RebalanceShards, RemoveShards',
    methods: ['AddShards', 'CancelMigrations', 'RebalanceShards', 'RemoveShards'],
    prepare: (_, d) => d.cluster.startShard(2, 1),
    async change(client, d) {
      await retry(() => client.addShards({ shards: [2] }))
      await client.cancelMigrations({})
      await client.rebalanceShards({})
      await d.cluster.waitUntilBalanced()
    },
    async takeBack(_, d) {
      await d.succeeds('shards remove 2 --wait', d.firstReplica)
      await d.cluster.stopShard(2)
    },
  },
  {
    name: 'RestoreSwarms',
    methods: ['RestoreSwarms'],
    async prepare(_, d) {
      await d.succeeds(`snapshot save ${join(d.folder, 'earlier.skep')}`)
      await d.announce({ infoHash: infoHashOf(10).toHex(), event: 'completed', left: 0 })
    },
    change: async (_, d, warn) =>
      warn((await d.ctl(await d.restoreCommand(join(d.folder, 'earlier.skep')))).err),
  },
  caseOf('RemoveMember', '', async (client, d) => {
    await d.lastShard.transferLeadershipTo(d.lastShard.all[0]!)
    await client.removeMember({ member: namesOf(d)[2]! })
  }),
]
