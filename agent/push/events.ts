// Detects torrent state changes that deserve a notification by comparing successive snapshots. Repeated
// failures of one torrent, such as from a flapping disk, are suppressed.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { type AgentNotification, notificationFor } from '@skep/wire/agent/notification.ts'

/** Minimum interval between failure notifications for one torrent, in milliseconds. */
const FAILURE_COOLDOWN_MS = 30 * 60_000

export class NotificationDetector {
  private previousRows: ReadonlyMap<string, TorrentRow> | null = null
  private readonly failedAt = new Map<string, number>()

  /** Returns the notifications since the previous call. The first call returns none. */
  detect(torrents: Iterable<TorrentRow>, nowMs: number): AgentNotification[] {
    const before = this.previousRows
    const rows = new Map<string, TorrentRow>()
    const found: AgentNotification[] = []
    for (const row of torrents) {
      rows.set(row.infoHash, row)
      const known = before?.get(row.infoHash)
      if (before === null || known === row) continue
      const notification = notificationFor(known, row)
      if (notification !== null && !this.isSuppressed(notification, nowMs)) found.push(notification)
    }
    this.previousRows = rows
    for (const infoHash of this.failedAt.keys()) if (!rows.has(infoHash)) this.failedAt.delete(infoHash)
    return found
  }

  private isSuppressed(notification: AgentNotification, nowMs: number): boolean {
    if (notification.kind !== 'failed') return false
    const last = this.failedAt.get(notification.infoHash)
    if (last !== undefined && nowMs - last < FAILURE_COOLDOWN_MS) return true
    this.failedAt.set(notification.infoHash, nowMs)
    return false
  }
}
