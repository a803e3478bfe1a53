// Registers the service worker for offline use. A new version is activated only while no tab is visible and
// none has unfinished input.

import { register } from '../worker/register.ts'
import { SKIP_WAITING } from '../worker/shared.ts'
import { listen, resume } from './notifications.ts'
import { linkState } from './store.ts'

/** Name of the Web Lock that every tab in use holds in shared mode. */
const IN_USE = 'in use'
const UNFINISHED = 'dialog[open], .picked'
const TYPED = 'textarea, input[type=search], input:not([type], [readonly])'

let held: { release(): void; readonly done: Promise<unknown> } | null = null

export async function enableOffline(): Promise<void> {
  listen()
  if (!('serviceWorker' in navigator)) return
  const registration = await register().catch(() => null)
  if (registration === null) return
  void resume()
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
    held ??= hold()
    return
  }
  const before = held
  held = null
  before?.release()
  await before?.done
  await navigator.locks.request(IN_USE, { ifAvailable: true }, (lock) => {
    if (lock !== null && !isInUse()) registration.waiting?.postMessage(SKIP_WAITING)
  })
}

function hold(): NonNullable<typeof held> {
  let release = (): void => {}
  const until = new Promise<void>((resolve) => {
    release = resolve
  })
  return { release, done: navigator.locks.request(IN_USE, { mode: 'shared' }, () => until) }
}

const isInUse = (): boolean =>
  document.visibilityState === 'visible' ||
  document.querySelector(UNFINISHED) !== null ||
  [...document.querySelectorAll<HTMLInputElement>(TYPED)].some(({ value }) => value !== '')
