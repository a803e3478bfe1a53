// Obtains a device token for this browser with a pairing code from the URL or from user input.

import {
  PAIRING_PATH,
  type PairingRefusal,
  type PairingReply,
  readPairingCode,
} from '@skep/wire/agent/pairing.ts'
import { deviceName } from '../model/device-name.ts'
import type { PairedAgent } from '../storage/indexed-db.ts'

/** The pairing result. `unreachable` means that the code was not delivered and can be tried again. */
export type PairingResult = PairedAgent | { readonly refused: PairingRefusal | 'unreachable' }

/**
 * Redeems a pairing code. `codeAndKey` is `CODE`, or `CODE.KEY` for an agent behind a relay. `known` lists
 * the agents already paired, so that pairing again keeps the same device. `isServedByTracker` is true if a
 * tracker serves this origin.
 */
export async function redeemPairingCode(
  codeAndKey: string,
  known: readonly PairedAgent[],
  isServedByTracker: boolean,
): Promise<PairingResult> {
  const [code = '', key] = codeAndKey.split('.')
  const id = key ?? 'own'
  const token = known.find((candidate) => candidate.id === id)?.token ?? null
  const request = { code, token, name: deviceName(navigator.userAgent) }
  try {
    if (isServedByTracker || key !== undefined)
      return await pairThroughRelay(request, key ?? null, ownAgentToken(known))
    const response = await fetch(PAIRING_PATH, { method: 'POST', body: JSON.stringify(request) })
    if (!response.ok) return { refused: 'unreachable' }
    const reply = (await response.json()) as PairingReply
    return 'refused' in reply ? reply : { id, name: '', token: reply.token }
  } catch {
    return { refused: 'unreachable' }
  }
}

/**
 * Returns this browser's token for the agent at this origin, which proxies to its cluster, or null if there
 * is none.
 */
const ownAgentToken = (known: readonly PairedAgent[]): string | null =>
  known.find(({ key }) => key === undefined)?.token ?? null

async function pairThroughRelay(
  request: { code: string },
  key: string | null,
  ownToken: string | null,
): Promise<PairingResult> {
  const code = readPairingCode(request.code)
  if (code === null) return { refused: 'wrong' }
  const { pairViaRelay } = await import('./relay-socket.ts')
  const reply = await pairViaRelay(code, key, request, ownToken)
  if ('refused' in reply) return reply
  return { id: reply.key!, name: reply.agent ?? '', token: reply.token, key: reply.key! }
}
