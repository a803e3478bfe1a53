// HTTP endpoint at which a browser exchanges a pairing code for a token with one small POST. Rejects
// oversized requests. A failed attempt reveals only a one-word reason.

import type { IncomingMessage } from 'node:http'
import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import { readPairingRequest } from '@skep/wire/agent/pairing.ts'
import { CommandError } from '../../session/state/command-error.ts'
import type { DeviceRegistry } from '../auth/devices.ts'
import { type ControlHttpResponse, readBody } from './body.ts'

const MAX_REQUEST_BYTES = 2048

/**
 * Handles a pairing request. Status 200 carries a `PairingReply`, even for a rejected code. Other statuses
 * carry a plain-text error.
 */
export async function handlePairingRequest(
  request: IncomingMessage,
  devices: DeviceRegistry,
  nowMs: number,
): Promise<ControlHttpResponse> {
  const network = ipNetworkKeyOf(request.socket.remoteAddress ?? '')
  const body = await readBody(request, MAX_REQUEST_BYTES)
  const parsed = body === null ? null : readPairingRequest(String(body))
  if (parsed === null) return { code: 400, text: 'a pairing request must be JSON with code and name\n' }
  try {
    const reply = await devices.pair(parsed, network, nowMs)
    return { code: 200, text: JSON.stringify(reply), type: 'application/json' }
  } catch (error) {
    if (error instanceof CommandError) return { code: 503, text: `${error.message}\n` }
    throw error
  }
}
