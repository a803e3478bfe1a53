// Detects torrent state changes that deserve a notification by comparing successive snapshots. Repeated
// failures of one torrent, such as from a flapping disk, are suppressed.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { type AgentNotification, notificationFor } from '@skep/wire/agent/notification.ts'

/** Minimum interval between failure notifications for one torrent, in milliseconds. */
const FAILURE_NOTIFY_COOLDOWN_MS = 30 * 60_000

export class NotificationDetector {
  private previousRowsByInfoHash: ReadonlyMap<string, TorrentRow> | null = null
  private readonly failureNotifiedAtMsByHash = new Map<string, number>()

  /** Returns notifications for the torrent changes since the previous call. The first call returns none. */
  detectNotifications(torrents: Iterable<TorrentRow>, nowMs: number): AgentNotification[] {
    const before = this.previousRowsByInfoHash
    const rows = new Map<string, TorrentRow>()
    const found: AgentNotification[] = []
    for (const row of torrents) {
      rows.set(row.infoHash, row)
      const known = before?.get(row.infoHash)
      if (before === null || known === row) continue
      const notification = notificationFor(known, row)
      if (notification !== null && !this.suppressRepeatedFailure(notification, nowMs))
        found.push(notification)
    }
    this.previousRowsByInfoHash = rows
    for (const infoHash of this.failureNotifiedAtMsByHash.keys())
      if (!rows.has(infoHash)) this.failureNotifiedAtMsByHash.delete(infoHash)
    return found
  }

  private suppressRepeatedFailure(notification: AgentNotification, nowMs: number): boolean {
    if (notification.kind !== 'failed') return false
    const last = this.failureNotifiedAtMsByHash.get(notification.infoHash)
    if (last !== undefined && nowMs - last < FAILURE_NOTIFY_COOLDOWN_MS) return true
    this.failureNotifiedAtMsByHash.set(notification.infoHash, nowMs)
    return false
  }
}
