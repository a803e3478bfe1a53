// The notifications that an agent or the open web UI can raise. Each state change is reported
// once, and data that was merely found on disk does not count as a completed download.

import type { TorrentRow } from './control.ts'

/** The JSON payload of a push message. `from` names the sender, if it has a name. */
export type AgentNotification = { readonly from?: string } & (
  | { readonly kind: 'test' }
  | { readonly kind: 'done'; readonly infoHash: string; readonly name: string }
  | { readonly kind: 'failed'; readonly infoHash: string; readonly name: string; readonly problem: string }
)

/** Maximum length of a name or problem. A push message holds about 3,900 bytes (RFC 8030, section 7.2). */
const MAX_TEXT_LENGTH = 200

/**
 * Returns the notification for a torrent's change, or null if none is due. `before` is undefined for a new
 * torrent.
 */
export function notificationFor(before: TorrentRow | undefined, after: TorrentRow): AgentNotification | null {
  const { infoHash, completedAt, downloadedBytes, problem } = after
  const name = (after.name || infoHash).slice(0, MAX_TEXT_LENGTH)
  if (completedAt !== null && (before?.completedAt ?? null) === null && downloadedBytes > 0)
    return { kind: 'done', infoHash, name }
  if (problem !== null && (before?.problem ?? null) === null)
    return { kind: 'failed', infoHash, name, problem: problem.slice(0, MAX_TEXT_LENGTH) }
  return null
}
