// Turns a push notification into display text and a click target. Unknown kinds from a newer sender are
// ignored.

import type { AgentNotification } from '@skep/wire/agent/notification.ts'
import { addressOf } from './route.ts'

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
export function textOf(notice: AgentNotification, messages: NotificationMessages): DisplayedNotification | null {
  const text = messageFor(notice, messages)
  if (text === null) return null
  const { title, body } = text
  const { from } = notice
  return {
    title: from === undefined ? title : `${title} · ${from}`,
    body,
    tag: 'infoHash' in notice ? notice.infoHash : notice.kind,
    address:
      'infoHash' in notice
        ? addressOf({ screen: 'torrent', infoHash: notice.infoHash, tab: 'files' })
        : addressOf({ screen: 'settings' }),
  }
}

function messageFor(notice: AgentNotification, messages: NotificationMessages): NotificationText | null {
  switch (notice.kind) {
    case 'test':
      return messages.test()
    case 'done':
      return messages.done(notice.name)
    case 'failed':
      return messages.failed(notice.name, notice.problem)
    default:
      return null
  }
}
