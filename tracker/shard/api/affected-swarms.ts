// Counts the swarms that a change would reject, on all shards.

import { runInSteps } from '@skep/runtime/steps.ts'
import { count, text } from '@skep/wire/json.ts'
import * as v from 'valibot'
import {
  type AffectedSwarms,
  countAffectedSwarms,
  type SwarmSelection,
} from '../../swarm/queries/affected-swarms.ts'
import { toBytes, toWords } from '../../swarm/records/record.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import type { Store } from '../../swarm/table/store.ts'
import { owningShardsOf } from '../forward/fan-out.ts'
import type { ShardChannels } from '../transport/channels.ts'

const SERVICE = {
  name: 'affected-swarms',
  /** A SwarmSelection, with its arrays in base64. */
  request: v.object({
    infoHashes: v.optional(text),
    settings: v.optional(v.record(text, v.unknown())),
    networks: v.optional(text),
  }),
  response: v.object({ swarms: count, peers: count, uncheckedBrowsers: count }),
}
const TIMEOUT_MS = 5000

/** `incomplete` is true if a shard did not respond. */
export type CountSwarms = (selection: SwarmSelection) => Promise<AffectedSwarms & { incomplete: boolean }>

/**
 * Serves this shard's counts to the others, and returns the function that adds up all. Without `channels`,
 * that function counts only this shard.
 */
export function serveAffectedSwarms(store: Store, channels: ShardChannels | null): CountSwarms {
  const routes = new ShardRoutes(store)
  const countOwn = (selection: SwarmSelection) => runInSteps(countAffectedSwarms(store, selection))
  channels?.handleJsonCalls(SERVICE, ({ infoHashes, settings, networks }) =>
    countOwn({
      settings,
      ...(infoHashes !== undefined && { infoHashes: toWords(Uint8Array.fromBase64(infoHashes)) }),
      ...(networks !== undefined && { networks: Uint8Array.fromBase64(networks) }),
    }),
  )
  return async (selection) => {
    const { infoHashes, settings, networks } = selection
    const request = {
      settings,
      infoHashes: infoHashes && toBytes(infoHashes).toBase64(),
      networks: networks?.toBase64(),
    }
    const parts = await Promise.all(
      owningShardsOf(routes).map((shard) =>
        shard === routes.localShard
          ? countOwn(selection)
          : channels?.callJson(shard, SERVICE, request, TIMEOUT_MS).catch(() => undefined),
      ),
    )
    const sumOf = (field: keyof AffectedSwarms) => parts.reduce((sum, part) => sum + (part?.[field] ?? 0), 0)
    return {
      swarms: sumOf('swarms'),
      peers: sumOf('peers'),
      uncheckedBrowsers: sumOf('uncheckedBrowsers'),
      incomplete: parts.includes(undefined),
    }
  }
}
