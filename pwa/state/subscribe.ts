// Creates a push subscription for one sender. It has a timeout, because browsers wait forever when offline.

import type { PushSubscriptionJson } from '@skep/wire/agent/control-fields.ts'

/** Timeout in milliseconds. */
const TIMEOUT_MS = 15_000

/**
 * `publicKey` is the sender's VAPID key in base64url. Rejects if there is no push service or it is
 * unreachable.
 */
export async function subscribe(
  { pushManager }: ServiceWorkerRegistration,
  publicKey: string,
): Promise<PushSubscriptionJson> {
  const applicationServerKey = Uint8Array.from(
    atob(publicKey.replaceAll('-', '+').replaceAll('_', '/')),
    (character) => character.charCodeAt(0),
  )
  const options = { userVisibleOnly: true, applicationServerKey }
  const resubscribe = async (): Promise<PushSubscription> => {
    // An existing subscription with a different key must be removed first.
    await (await pushManager.getSubscription())?.unsubscribe()
    return await pushManager.subscribe(options)
  }
  const timeout = new Promise<never>((_, reject) => setTimeout(reject, TIMEOUT_MS))
  const subscription = await Promise.race([pushManager.subscribe(options).catch(resubscribe), timeout])
  const { endpoint = '', keys: { p256dh = '', auth = '' } = {} } = subscription.toJSON()
  return { endpoint, keys: { p256dh, auth } }
}
