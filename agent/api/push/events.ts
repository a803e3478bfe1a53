// Turns the events of torrents into notifications. Repeated failures of one torrent, such as from a flapping
// disk, are suppressed.

import { type AgentNotification, notificationFor } from '@skep/wire/agent/notification.ts'
import type { HookEvent, HookTorrent } from '../../session/hooks.ts'

/** Minimum interval between failure notifications for one torrent, in milliseconds. */
const FAILURE_NOTIFY_COOLDOWN_MS = 30 * 60_000

const failureNotifiedAtMs = new WeakMap<object, number>()

/** Returns the notification for an event, or null if none is due. */
export function notificationForEvent(
  event: HookEvent,
  torrent: Pick<HookTorrent, 'toStatusRow'>,
  nowMs: number,
): AgentNotification | null {
  const row = torrent.toStatusRow()
  if (event === 'complete') return notificationFor({ ...row, completedAt: null }, row)
  if (nowMs - (failureNotifiedAtMs.get(torrent) ?? -Infinity) < FAILURE_NOTIFY_COOLDOWN_MS) return null
  failureNotifiedAtMs.set(torrent, nowMs)
  return notificationFor({ ...row, problem: null }, row)
}
