// Shows Web Push messages as notifications in the user's language, and opens the related screen on click.
// Every message must produce a notification, or browsers revoke the permission.

import type { AgentNotification } from '@skep/wire/agent/notification.ts'
import { lazyEn } from '../locales/lazy-en.ts'
import { lazyEs } from '../locales/lazy-es.ts'
import {
  type DisplayedNotification,
  formatNotification,
  type NotificationMessages,
} from '../model/notification-text.ts'
import { BASE_PATH } from '../storage/base-url.ts'
import { read } from '../storage/indexed-db.ts'
import type { OpenRouteMessage } from './shared.ts'

declare const self: ServiceWorkerGlobalScope

export function handlePushEvents(): void {
  self.addEventListener('push', (event) => event.waitUntil(showPushNotification(event.data)))
  self.addEventListener('notificationclick', (event) => {
    event.notification.close()
    event.waitUntil(openAppAt(event.notification.data as string))
  })
}

async function showPushNotification(data: PushMessageData | null): Promise<void> {
  const chosen = (await read('preferences', 'language')) ?? navigator.language.slice(0, 2)
  const messages = chosen === 'es' ? lazyEs.notificationTexts : lazyEn.notificationTexts
  const { title, body, tag, address } =
    parseNotification(data, messages) ?? formatNotification({ kind: 'test' }, messages)!
  const options = {
    body,
    tag,
    data: address,
    icon: 'icon-192.png',
    badge: 'icon-192.png',
    lang: String(chosen),
  }
  await self.registration.showNotification(title, options)
}

function parseNotification(
  data: PushMessageData | null,
  messages: NotificationMessages,
): DisplayedNotification | null {
  try {
    return formatNotification(data?.json() as AgentNotification, messages)
  } catch {
    return null
  }
}

/** Opens the route in an existing tab without reloading it, or else in a new tab. */
async function openAppAt(address: string): Promise<void> {
  const pages = await self.clients.matchAll({ type: 'window', includeUncontrolled: true })
  const page = pages.find(({ url }) => new URL(url).pathname === `${BASE_PATH}/`)
  if (page === undefined) return void (await self.clients.openWindow(`./${address}`))
  page.postMessage({ open: address } satisfies OpenRouteMessage)
  await page.focus().catch(() => {})
}
