// Where a browser trades a pairing code for a token: one small POST. Refuses: long ones, before they are
// read, and to say more of a code than its one word.

import type { IncomingMessage } from 'node:http'
import { readPairingRequest } from '@skep/wire/pairing.ts'
import { bodyOf } from './body.ts'
import type { Devices } from './devices.ts'
import { Refusal } from './refusal.ts'

const REQUEST_MOST_BYTES = 2048

type Answer = { readonly code: number; readonly text: string; readonly type?: string }

/** 200 is a `PairingReply`, also one that refuses; all others are a sentence. */
export async function answerPairing(
  request: IncomingMessage,
  devices: Devices,
  nowMs: number,
): Promise<Answer> {
  const body = await bodyOf(request, REQUEST_MOST_BYTES)
  const asked = body === null ? null : readPairingRequest(String(body))
  if (asked === null) return { code: 400, text: 'a pairing request must be JSON with code and name\n' }
  try {
    const reply = await devices.pair(asked, nowMs)
    return { code: 200, text: JSON.stringify(reply), type: 'application/json' }
  } catch (error) {
    if (error instanceof Refusal) return { code: 503, text: `${error.message}\n` }
    throw error
  }
}
