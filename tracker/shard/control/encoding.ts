// Carries the calls of calls.ts over the channels between shards. A request is a line of JSON that is
// followed by its payload, and a response is JSON.

import { decodeJson, encodeJson, type ShardChannels } from '../transport/channels.ts'
import type { SendCall, ShardCall, ShardResponse } from './calls.ts'

const SERVICE = 'shard-control'
const NEWLINE = 10
/**
 * A commit may take the replica's request timeout. A measurement scans the table, and `admin` waits for it.
 */
const TIMEOUT_MS_BY_METHOD = {
  report: 1000,
  config: 1000,
  'newest config': 1000,
  gossip: 2000,
  commit: 4000,
  measure: 30_000,
  'copy hybrids': 30_000,
  admin: 40_000,
}

export function sendCallsOver(channels: ShardChannels): SendCall {
  return async (address, call, payload = new Uint8Array(0)) => {
    const request = Buffer.concat([encodeJson(call), Uint8Array.of(NEWLINE), payload])
    return decodeJson(await channels.call(address, SERVICE, request, TIMEOUT_MS_BY_METHOD[call.method]))
  }
}

export function serveCallsOver(
  channels: ShardChannels,
  handle: (call: ShardCall, payload: Uint8Array) => Promise<ShardResponse>,
): void {
  channels.handleCalls(SERVICE, async (request) => {
    const end = request.indexOf(NEWLINE)
    return encodeJson(
      await handle(decodeJson(request.subarray(0, end)), new Uint8Array(request.subarray(end + 1))),
    )
  })
}
