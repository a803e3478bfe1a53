// Sums the numbers of torrents and peers of all shards, for /stats.

import { count, type Message } from '@skep/wire/json.ts'
import { keysOf } from '@skep/wire/objects.ts'
import * as v from 'valibot'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import type { Store } from '../../swarm/table/store.ts'
import { owningShardsOf } from '../forward/fan-out.ts'
import type { ShardChannels } from '../transport/channels.ts'

const SERVICE = {
  name: 'swarm-totals',
  request: v.null(),
  /** `peers` includes `browsers`. */
  response: v.object({ torrents: count, peers: count, browsers: count, seeders: count, leechers: count }),
}
const TIMEOUT_MS = 500
const MAX_AGE_MS = 1000

type Counts = Message<typeof SERVICE.response>
/** `uncountedShards` is the number of shards with slots that did not respond. */
export type SwarmTotals = Counts & { uncountedShards: number }

/**
 * Serves this shard's counts to the others, and returns the function that reads the totals. Anybody can read
 * /stats, so calls within a second share the responses of the other shards.
 */
export function serveSwarmTotals(
  store: Store,
  channels: Pick<ShardChannels, 'callJson' | 'handleJsonCalls'>,
  scanner: { read(): Omit<Counts, 'peers'> & Record<'ipv4Peers' | 'ipv6Peers', number> },
): (nowMs: number) => Promise<SwarmTotals> {
  const routes = new ShardRoutes(store)
  const readOwn = (): Counts => {
    const { torrents, ipv4Peers, ipv6Peers, browsers, seeders, leechers } = scanner.read()
    return { torrents, peers: ipv4Peers + ipv6Peers + browsers, browsers, seeders, leechers }
  }
  channels.handleJsonCalls(SERVICE, readOwn)
  let responses: Promise<Partial<SwarmTotals>>[] = []
  let expiresAtMs = 0
  return async (nowMs) => {
    if (nowMs >= expiresAtMs) {
      expiresAtMs = nowMs + MAX_AGE_MS
      responses = owningShardsOf(routes)
        .filter((shard) => shard !== routes.localShard)
        .map((shard) =>
          channels.callJson(shard, SERVICE, null, TIMEOUT_MS).catch(() => ({ uncountedShards: 1 })),
        )
    }
    const totals = { ...readOwn(), uncountedShards: 0 }
    for (const counts of await Promise.all(responses))
      for (const key of keysOf(totals)) totals[key] += counts[key] ?? 0
    return totals
  }
}
