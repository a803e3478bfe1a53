// Carries the calls of calls.ts over the channels between shards. A request is a line of JSON that is
// followed by its payload, and a response is JSON.

import { decodeJson, encodeJson } from '@skep/wire/json.ts'
import { assertForeignEntry } from '../../swarm/slots/foreign-entry.ts'
import type { ShardChannels } from '../transport/channels.ts'
import { callSchema, responseSchemaOf, type SendCall, type ShardCall, type ShardResponse } from './calls.ts'

const SERVICE = 'shard-control'
const NEWLINE = 10
/**
 * A commit may take the replica's request timeout. A measurement scans the table, and `admin` waits for it.
 */
const TIMEOUT_MS_BY_METHOD = {
  // The status and the metrics wait for the reports, and must respond within a second.
  report: 750,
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
    const response = await channels.call(address, SERVICE, request, TIMEOUT_MS_BY_METHOD[call.method])
    return decodeJson(responseSchemaOf(call.method), response)
  }
}

export function serveCallsOver(
  channels: ShardChannels,
  handle: (call: ShardCall, payload: Uint8Array) => Promise<ShardResponse>,
): void {
  channels.handleCalls(SERVICE, async (request) => {
    const end = request.indexOf(NEWLINE)
    const call = decodeJson(callSchema, request.subarray(0, end))
    const payload = new Uint8Array(request.subarray(end + 1))
    if (call.method === 'commit') assertForeignEntry(payload)
    return encodeJson(await handle(call, payload))
  })
}
