// Calls to every shard, for results that cover all torrents. A result is complete only if each slot was read
// in exactly one shard, which a migration can prevent for a moment.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Message } from '@skep/wire/json.ts'
import type * as v from 'valibot'
import { ALL_SLOTS, SLOT_COUNT } from '../../swarm/slots/ring/ring.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { type JsonService, ShardCallFailed, type ShardChannels } from '../transport/channels.ts'

const MAX_ATTEMPTS = 8
const RETRY_DELAY_MS = 100

/** Returns the slots whose torrents this shard serves completely. */
export function servedSlotsOf(routes: ShardRoutes): number[] {
  return routes.hybridMove ? [] : ALL_SLOTS.filter((slot) => routes.serves(slot))
}

/** Returns the shards that own slots, in ascending order. */
export function owningShardsOf(routes: ShardRoutes): number[] {
  return [...new Set(routes.owners())].sort((a, b) => a - b)
}

/**
 * Makes the same JSON call to every shard that owns slots, including this one. Each response lists the slots
 * that it covers. Rejects with ShardCallFailed if a shard is unavailable or slots keep moving.
 */
export async function callAllShards<
  S extends JsonService & { response: v.GenericSchema<unknown, { slots: number[] }> },
>(
  routes: ShardRoutes,
  channels: ShardChannels,
  service: S,
  request: Message<S['request']>,
): Promise<v.InferOutput<S['response']>[]> {
  for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
    const calls = owningShardsOf(routes).map((shard) => channels.callJson(shard, service, request))
    const responses = await Promise.all(calls)
    const slots = responses.flatMap((response) => response.slots)
    if (slots.length === SLOT_COUNT && new Set(slots).size === SLOT_COUNT) return responses
    await sleep(RETRY_DELAY_MS * attempt * Math.random())
  }
  throw new ShardCallFailed('some torrents are moving between shards')
}
