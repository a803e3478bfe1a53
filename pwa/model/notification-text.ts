// Turns a push notification into display text and a click target. Unknown kinds from a newer sender are
// ignored.

import type { AgentNotification } from '@skep/wire/agent/notification.ts'
import { routeToFragment } from './route.ts'

export type DisplayedNotification = {
  readonly title: string
  readonly body: string
  /** A notification replaces an earlier one with the same tag. */
  readonly tag: string
  /** URL fragment to open on click. */
  readonly address: string
}

type NotificationText = { readonly title: string; readonly body: string }

/** The notification messages of one language. */
export type NotificationMessages = {
  done(name: string): NotificationText
  failed(name: string, problem: string): NotificationText
  test(): NotificationText
}

/** Returns what to display, or null for an unknown kind. */
export function formatNotification(
  notification: AgentNotification,
  messages: NotificationMessages,
): DisplayedNotification | null {
  const text = messageFor(notification, messages)
  if (text === null) return null
  const { title, body } = text
  const { from } = notification
  return {
    title: from === undefined ? title : `${title} · ${from}`,
    body,
    tag: 'infoHash' in notification ? notification.infoHash : notification.kind,
    address:
      'infoHash' in notification
        ? routeToFragment({ screen: 'torrent', infoHash: notification.infoHash, tab: 'files' })
        : routeToFragment({ screen: 'settings', section: 'app' }),
  }
}

function messageFor(
  notification: AgentNotification,
  messages: NotificationMessages,
): NotificationText | null {
  switch (notification.kind) {
    case 'test':
      return messages.test()
    case 'done':
      return messages.done(notification.name)
    case 'failed':
      return messages.failed(notification.name, notification.problem)
    default:
      return null
  }
}
