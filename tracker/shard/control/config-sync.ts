// Keeps all shards in step with shard 0 (docs/decisions/configuration-across-shards.md).
// Shard 0's leader copies its changes, a change waits for the copies, and a replica of another shard rejects
// clients permanently only while it holds a configuration lease.

import type { ConfigProgress } from '../../swarm/slots/commands.ts'
import { configEntriesFor, configProgressOf, isConfigBehind } from '../../swarm/slots/config.ts'
import { CONFIG_SHARD } from '../../swarm/slots/ring/ring.ts'
import type { ShardInfo } from '../../swarm/slots/ring/topology.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { ShardCaller } from './calls.ts'
import type { ShardHost, ShardNode } from './node.ts'

/** How long a replica relies on shard 0's word that it has the newest configuration. */
export const CONFIG_LEASE_MS = 3000
/** How long a change waits for a shard whose copy makes no progress. Its leases have ended by then. */
export const CONFIG_WAIT_MS = CONFIG_LEASE_MS + 500
const MAX_WAIT_MS = 60_000
/** Once one replica of a shard has a change, the others get this long to apply it. */
const FOLLOWER_WAIT_MS = 250
const POLL_INTERVAL_MS = 10
/** A copy waits for its commits after this many bytes. It is not paced, so they must suit a narrow line. */
const MAX_OVERLAPPING_BYTES = 8192

/** Brings a shard up to the configuration of this replica, which is the leader of shard 0. */
export async function copyConfigTo(node: ShardNode, shard: number): Promise<void> {
  const { host } = node
  const term = host.leaderTerm()
  const { config } = await node.gossipWith(shard)
  const [epoch = 0, tag = 0] = host.randomKey()
  // Either shard 0 has lost changes, or this replica has not applied them yet. After a commit, it has.
  if (isConfigBehind(configProgressOf(host.table.store), config))
    await node.commit({ action: 'new epoch', epoch, ahead: config })
  node.assertLeader(term)
  if (!isConfigBehind(config, configProgressOf(host.table.store))) return
  // Small parts overlap, because a distant shard would lose its lease if each took two more round trips.
  const commits: Promise<unknown>[] = []
  let bytesInFlight = 0
  for (const entry of configEntriesFor(host.table.store, config, tag)) {
    commits.push(node.callLeader(shard, 'commit', null, entry))
    bytesInFlight += entry.length
    if (bytesInFlight < MAX_OVERLAPPING_BYTES) continue
    await Promise.all(commits.splice(0))
    node.assertLeader(term)
    bytesInFlight = 0
  }
  await Promise.all(commits)
}

/** The configuration lease of a replica of another shard than shard 0. */
export class ConfigLease {
  private readonly node: ShardNode
  /** What shard 0 has recently named as its newest configuration, with the lease that each would give. */
  private grants: { readonly newest: ConfigProgress; readonly untilMs: number }[] = []

  constructor(node: ShardNode) {
    this.node = node
  }

  async requestGrant(): Promise<void> {
    const untilMs = this.node.host.nowMs() + CONFIG_LEASE_MS
    const newest = await this.node.callLeader(CONFIG_SHARD, 'newest config', null)
    this.grants.push({ newest, untilMs })
    this.extend()
  }

  /**
   * Takes the latest grant whose changes this replica has. That need not be the last one, because on a busy
   * site, some change is always on its way.
   */
  extend(): void {
    const { host } = this.node
    const own = configProgressOf(host.table.store)
    const taken = this.grants.findLast(({ newest }) => !isConfigBehind(own, newest))
    if (taken) host.servingState.setConfigLeaseUntil(taken.untilMs)
    this.grants = this.grants.filter(({ untilMs }) => untilMs > Math.max(host.nowMs(), taken?.untilMs ?? 0))
  }
}

/** Waits until all shards have the configuration of `store`. Resolves with the shards that did not get it. */
export async function awaitConfig(
  caller: ShardCaller,
  store: Store,
  { nowMs, pause }: Pick<ShardHost, 'nowMs' | 'pause'>,
): Promise<number[]> {
  const wanted = configProgressOf(store)
  const startMs = nowMs()
  const awaitShard = async ({ id, addresses }: ShardInfo): Promise<number[]> => {
    let endMs = startMs + CONFIG_WAIT_MS
    let hasConfig = id === CONFIG_SHARD
    const { promise: followerTimeout, resolve } = Promise.withResolvers<void>()
    const awaitReplica = async (address: string): Promise<void> => {
      for (let tag: number | undefined; nowMs() < endMs; await pause(POLL_INTERVAL_MS)) {
        const response = await caller
          .callReplica(id, address, 'config', null)
          .catch(() => ({ leaderAddress: '' }))
        if (!('result' in response) && hasConfig) return
        if (!('result' in response)) continue
        const config = response.result
        if (!isConfigBehind(config, wanted)) {
          hasConfig = true
          return resolve(pause(FOLLOWER_WAIT_MS))
        }
        if (config.tag !== tag) endMs = Math.min(nowMs() + CONFIG_WAIT_MS, startMs + MAX_WAIT_MS)
        tag = config.tag
      }
    }
    await Promise.race([Promise.all(addresses.map(awaitReplica)), followerTimeout])
    endMs = 0
    return hasConfig ? [] : [id]
  }
  return (await Promise.all(caller.routes.shards().map(awaitShard))).flat()
}
