// Detects torrent state changes that deserve a notification by comparing successive snapshots. Repeated
// failures of one torrent, such as from a flapping disk, are suppressed.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { type Notice, noticeOf } from '@skep/wire/agent/notification.ts'

/** Minimum interval between failure notifications for one torrent, in milliseconds. */
const FAILURE_COOLDOWN_MS = 30 * 60_000

export class NotificationDetector {
  private rows: ReadonlyMap<string, TorrentRow> | null = null
  private readonly failedAt = new Map<string, number>()

  /** Returns the notifications since the previous call. The first call returns none. */
  look(torrents: Iterable<TorrentRow>, nowMs: number): Notice[] {
    const before = this.rows
    const rows = new Map<string, TorrentRow>()
    const found: Notice[] = []
    for (const row of torrents) {
      rows.set(row.infoHash, row)
      const known = before?.get(row.infoHash)
      if (before === null || known === row) continue
      const notice = noticeOf(known, row)
      if (notice !== null && !this.isSuppressed(notice, nowMs)) found.push(notice)
    }
    this.rows = rows
    for (const infoHash of this.failedAt.keys()) if (!rows.has(infoHash)) this.failedAt.delete(infoHash)
    return found
  }

  private isSuppressed(notice: Notice, nowMs: number): boolean {
    if (notice.kind !== 'failed') return false
    const last = this.failedAt.get(notice.infoHash)
    if (last !== undefined && nowMs - last < FAILURE_COOLDOWN_MS) return true
    this.failedAt.set(notice.infoHash, nowMs)
    return false
  }
}
