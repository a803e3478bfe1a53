// Gives the shards that `skep start --shards` has started their slots, as `skep ctl shards add` would.

import { setTimeout as sleep } from 'node:timers/promises'
import { ConnectError } from '@connectrpc/connect'
import { type ClusterClient, clusterClient } from '@skep/tracker/admin/client/client.ts'
import { deriveControlApiToken, readNetworkKeys } from '@skep/tracker/admin/keys/network-key.ts'
import { ShardPhase } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

const POLL_INTERVAL_MS = 200
const REGISTRATION_TIMEOUT_MS = 60_000

export async function localClientOf(controlPort: number, keyFile: string): Promise<ClusterClient> {
  return clusterClient(
    `http://127.0.0.1:${controlPort}`,
    (await readNetworkKeys(keyFile)).keys.map(deriveControlApiToken),
  )
}

/** Returns the numbers of the removed shards, or none if the replica cannot list them. */
export async function listRemovedShards(controlPort: number, keyFile: string): Promise<number[]> {
  const client = await localClientOf(controlPort, keyFile)
  const { shards } = await client.listShards({}).catch(() => ({ shards: [] }))
  return shards.flatMap(({ id, phase }) => (phase === ShardPhase.REMOVED ? id : []))
}

/**
 * Adds those of the first `count` shards that are new, once they have registered with shard 0. Their slots
 * move in the background. Returns notes for the user, such as why that failed.
 */
export async function addStartedShards(
  count: number,
  controlPort: number,
  keyFile: string,
  signal: AbortSignal,
): Promise<string[]> {
  const client = await localClientOf(controlPort, keyFile)
  const deadlineMs = performance.now() + REGISTRATION_TIMEOUT_MS
  for (;;)
    try {
      return await tryAddShards(client, count)
    } catch (error) {
      if (count === 1 || signal.aborted) return []
      if (performance.now() > deadlineMs)
        return [`cannot add the shards: ${ConnectError.from(error).rawMessage}; use skep ctl shards add`]
      await sleep(POLL_INTERVAL_MS)
    }
}

async function tryAddShards(client: ClusterClient, count: number): Promise<string[]> {
  const { shards } = await client.listShards({})
  const phaseOf = (id: number): ShardPhase =>
    shards.find((shard) => shard.id === id)?.phase ?? ShardPhase.STANDBY
  const started = Array.from({ length: count - 1 }, (_, i) => i + 1)
  const added = started.filter((id) => phaseOf(id) === ShardPhase.STANDBY)
  if (added.length > 0) await client.addShards({ shards: added })
  const missing = shards.filter(({ id, slots, leader }) => id >= count && slots > 0 && leader === '')
  return [
    ...missing.map(
      ({ id, slots }) =>
        `shard ${id} owns ${slots} slots but is not running, so their torrents are unavailable; start with --shards ${id + 1}, and use skep ctl shards remove ${id} to remove it`,
    ),
    ...started
      .filter((id) => phaseOf(id) === ShardPhase.REMOVED)
      .map(
        (id) =>
          `shard ${id} was removed, so its replicas are not running; delete its data directories to add it again`,
      ),
  ]
}
