// Registers the service worker for offline use. A new version is activated only while no tab is visible and
// none has unfinished input.

import { registerServiceWorker } from '../worker/register.ts'
import { SKIP_WAITING_MESSAGE } from '../worker/shared.ts'
import { installNotificationListeners, restoreNotificationMode } from './notifications.ts'
import { linkState } from './store.ts'

/** Name of the Web Lock that every tab in use holds in shared mode. */
const IN_USE_LOCK_NAME = 'in use'
const UNFINISHED_SELECTOR = 'dialog[open], .bulk-actions'
const TEXT_INPUT_SELECTOR = 'textarea, input[type=search], input:not([type], [readonly])'

let heldLock: { release(): void; readonly done: Promise<unknown> } | null = null

export async function enableOffline(): Promise<void> {
  installNotificationListeners()
  if (!('serviceWorker' in navigator)) return
  const registration = await registerServiceWorker().catch(() => null)
  if (registration === null) return
  void restoreNotificationMode()
  navigator.serviceWorker.addEventListener('controllerchange', () => location.reload())
  const check = (): void => void activateUpdateIfIdle(registration)
  document.addEventListener('visibilitychange', check)
  registration.addEventListener('updatefound', () =>
    registration.installing?.addEventListener('statechange', check),
  )
  check()
  // An agent that restarts may serve a new version.
  linkState.subscribe((state) => {
    if (state === 'open') void registration.update().catch(() => {})
  })
}

async function activateUpdateIfIdle(registration: ServiceWorkerRegistration): Promise<void> {
  if (isInUse()) {
    heldLock ??= acquireInUseLock()
    return
  }
  const before = heldLock
  heldLock = null
  before?.release()
  await before?.done
  await navigator.locks.request(IN_USE_LOCK_NAME, { ifAvailable: true }, (lock) => {
    if (lock !== null && !isInUse()) registration.waiting?.postMessage(SKIP_WAITING_MESSAGE)
  })
}

function acquireInUseLock(): NonNullable<typeof heldLock> {
  let release = (): void => {}
  const until = new Promise<void>((resolve) => {
    release = resolve
  })
  return { release, done: navigator.locks.request(IN_USE_LOCK_NAME, { mode: 'shared' }, () => until) }
}

function isInUse(): boolean {
  return (
    document.visibilityState === 'visible' ||
    document.querySelector(UNFINISHED_SELECTOR) !== null ||
    [...document.querySelectorAll<HTMLInputElement>(TEXT_INPUT_SELECTOR)].some(({ value }) => value !== '')
  )
}
