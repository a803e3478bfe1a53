// Detects torrent state changes that deserve a notification by comparing successive rows. Repeated
// failures of one torrent, such as from a flapping disk, are suppressed.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { type AgentNotification, notificationFor } from '@skep/wire/agent/notification.ts'

/** Minimum interval between failure notifications for one torrent, in milliseconds. */
const FAILURE_NOTIFY_COOLDOWN_MS = 30 * 60_000

export class NotificationDetector {
  private previousRowsByInfoHash: ReadonlyMap<string, TorrentRow> | null = null
  private previousCallAtMs = 0
  private readonly failureNotifiedAtMsByHash = new Map<string, number>()

  /** Returns notifications for the torrent changes since the previous call. The first call returns none. */
  detectNotifications(torrents: Iterable<TorrentRow>, nowMs: number): AgentNotification[] {
    const before = this.previousRowsByInfoHash
    const rows = new Map<string, TorrentRow>()
    const found: AgentNotification[] = []
    for (const [infoHash, atMs] of this.failureNotifiedAtMsByHash)
      if (nowMs - atMs >= FAILURE_NOTIFY_COOLDOWN_MS) this.failureNotifiedAtMsByHash.delete(infoHash)
    for (const row of torrents) {
      rows.set(row.infoHash, row)
      // A torrent that completed earlier was left out of the previous call because it was dormant.
      const isOld = (row.completedAt ?? 0) < this.previousCallAtMs
      const known = before?.get(row.infoHash) ?? (isOld ? { ...row, problem: null } : undefined)
      if (before === null || known === row) continue
      const notification = notificationFor(known, row)
      if (notification !== null && !this.suppressRepeatedFailure(notification, nowMs))
        found.push(notification)
    }
    this.previousRowsByInfoHash = rows
    this.previousCallAtMs = nowMs
    return found
  }

  private suppressRepeatedFailure(notification: AgentNotification, nowMs: number): boolean {
    if (notification.kind !== 'failed') return false
    if (this.failureNotifiedAtMsByHash.has(notification.infoHash)) return true
    this.failureNotifiedAtMsByHash.set(notification.infoHash, nowMs)
    return false
  }
}
