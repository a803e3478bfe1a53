// Sends pairing requests to an agent. An empty one shows whether the agent allows the web UI's origin.

import { PAIRING_PATH } from '@skep/wire/agent/pairing.ts'
import { lazyMessages } from './lazy-messages.ts'
import { showToast } from './toast.ts'

const REQUEST_TIMEOUT_MS = 15_000

export function postPairingRequest(url: string, request: object): Promise<Response> {
  return fetch(`${url}${PAIRING_PATH}`, {
    method: 'POST',
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  })
}

/**
 * Tells the user if the agent at `url` no longer allows this origin. Browsers hide why a WebSocket handshake
 * failed, so this sends an empty pairing request. Rejects if the agent is unreachable.
 */
export async function reportRejectedOrigin(url: string): Promise<void> {
  const response = await postPairingRequest(url, {})
  if (response.status === 403) showToast({ text: lazyMessages.value.agentRejected(await response.text()) })
}
