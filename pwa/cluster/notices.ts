// Subscribes this browser to the cluster's push notifications, which report that a swarm the agent has
// completed has lost its last seeder. A service worker registration can hold only one push subscription, so
// the cluster gets its own scope.

import type { Status } from '../model/cluster.ts'
import { allTorrents } from '../state/store.ts'
import { subscribe } from '../state/subscribe.ts'
import { register } from '../worker/register.ts'
import { call } from './state/api.ts'

const SCOPE = '/cluster/'
const MAX_SWARMS = 1000

/**
 * Sends the request to every replica, because whichever is leader at the time sends the notification. Rejects
 * if the cluster is unreachable.
 */
async function sendToAllReplicas(request: object): Promise<void> {
  const { raft } = await call<Status>('Status')
  await Promise.all(
    (raft?.members ?? []).map(({ name }) => call('NotifyBrowser', request, name).catch(() => {})),
  )
}

export async function begin(): Promise<void> {
  const { publicKey } = await call<{ publicKey: string }>('NotifyBrowser')
  const { endpoint, keys } = await subscribe(await active(await register(SCOPE)), publicKey)
  const swarms = allTorrents()
    .filter(({ completedAt }) => completedAt !== null)
    .sort((a, b) => b.addedAt - a.addedAt)
    .slice(0, MAX_SWARMS)
    .map(({ infoHash, name }) => ({ infoHash: hexToBase64(infoHash), name }))
  await sendToAllReplicas({ endpoint, ...keys, swarms })
}

export async function end(): Promise<void> {
  const registration = await navigator.serviceWorker.getRegistration(SCOPE)
  const subscription = await registration?.pushManager.getSubscription()
  if (!subscription || registration?.scope !== new URL(SCOPE, location.href).href) return
  const { endpoint = '', keys = {} } = subscription.toJSON()
  await sendToAllReplicas({ endpoint, ...keys })
  await registration.unregister()
}

/** Resolves once the service worker is active, which a push subscription requires. */
function active(registration: ServiceWorkerRegistration): Promise<ServiceWorkerRegistration> {
  const worker = registration.installing ?? registration.waiting
  if (registration.active !== null || worker === null) return Promise.resolve(registration)
  return new Promise((resolve) => {
    worker.addEventListener('statechange', () => {
      if (worker.state === 'activated') resolve(registration)
    })
  })
}

/** Converts hex to base64, the JSON encoding of protobuf bytes. */
const hexToBase64 = (digits: string): string =>
  btoa(String.fromCharCode(...digits.match(/../g)!.map((pair) => Number.parseInt(pair, 16))))
