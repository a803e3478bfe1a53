// Schedules LSD announces (BEP 14). A torrent is announced when added and then every five minutes. A token
// bucket allows one message per minute, with a small burst. If there are many torrents, they rotate instead
// of exceeding that rate. If there are few, a first announce is sent three times, as in libtorrent, because
// multicast is lossy on Wi-Fi. The time is an argument.

/** Announce interval per torrent, in milliseconds. */
const ANNOUNCE_INTERVAL_MS = 300_000
/** BEP 14 allows one message per this interval, in milliseconds. */
const MESSAGE_INTERVAL_MS = 60_000
/** Capacity of the token bucket, in messages. */
const MAX_BURST_MESSAGES = 5
/** Maximum torrents per message, which then has about 1,400 bytes. */
const MAX_TORRENTS_PER_MESSAGE = 24
/** Number of times a first announce is repeated, at intervals of `REPEAT_INTERVAL_MS`. */
const FIRST_ANNOUNCE_REPEATS = 2
const REPEAT_INTERVAL_MS = 4000

export class LsdSchedule {
  /** Torrents not yet announced, in insertion order. */
  private readonly unannounced = new Set<string>()
  /** Time of each torrent's last announce, oldest first. */
  private readonly announcedAt = new Map<string, number>()
  /** First announces that still have repeats pending. */
  private pendingRepeats: { readonly torrents: readonly string[]; left: number; dueMs: number }[] = []
  private messageTokens = MAX_BURST_MESSAGES
  private tokensRefilledAtMs = 0

  has(torrent: string): boolean {
    return this.unannounced.has(torrent) || this.announcedAt.has(torrent)
  }

  add(torrent: string): void {
    if (!this.has(torrent)) this.unannounced.add(torrent)
  }

  remove(torrent: string): void {
    this.unannounced.delete(torrent)
    this.announcedAt.delete(torrent)
  }

  /** Marks all torrents as unannounced. Called when the network interfaces change. */
  reset(): void {
    for (const torrent of this.announcedAt.keys()) this.unannounced.add(torrent)
    this.announcedAt.clear()
  }

  /** Returns the torrents for the next message, or an empty list if nothing is due. */
  takeNextBatch(nowMs: number): string[] {
    const torrentsToResend = this.takeTorrentsDueForResend(nowMs)
    if (torrentsToResend.length > 0) return torrentsToResend
    this.messageTokens = Math.min(
      MAX_BURST_MESSAGES,
      this.messageTokens + (nowMs - this.tokensRefilledAtMs) / MESSAGE_INTERVAL_MS,
    )
    this.tokensRefilledAtMs = nowMs
    if (this.messageTokens < 1) return []
    // Some clients read only the first infohash of a message, so use one message per torrent when there are
    // few.
    const max = Math.min(
      MAX_TORRENTS_PER_MESSAGE,
      Math.ceil((this.unannounced.size + this.announcedAt.size) / MAX_BURST_MESSAGES),
    )
    const due: string[] = []
    for (const torrent of this.unannounced) {
      if (due.length === max) break
      due.push(torrent)
    }
    for (const [torrent, atMs] of this.announcedAt) {
      if (due.length === max || nowMs - atMs < ANNOUNCE_INTERVAL_MS) break
      due.push(torrent)
    }
    if (due.length === 0) return due
    if (
      this.unannounced.size + this.announcedAt.size <= MAX_TORRENTS_PER_MESSAGE &&
      due.some((torrent) => this.unannounced.has(torrent))
    )
      this.pendingRepeats.push({
        torrents: due,
        left: FIRST_ANNOUNCE_REPEATS,
        dueMs: nowMs + REPEAT_INTERVAL_MS,
      })
    this.messageTokens--
    for (const torrent of due) {
      this.remove(torrent)
      this.announcedAt.set(torrent, nowMs)
    }
    return due
  }

  /**
   * Returns the torrents of a first announce that is due to be repeated, or an empty list if there is none.
   */
  private takeTorrentsDueForResend(nowMs: number): string[] {
    for (const repeat of this.pendingRepeats) {
      if (repeat.dueMs > nowMs) continue
      repeat.dueMs = nowMs + REPEAT_INTERVAL_MS
      if (--repeat.left === 0) this.pendingRepeats = this.pendingRepeats.filter((other) => other !== repeat)
      const torrents = repeat.torrents.filter((torrent) => this.announcedAt.has(torrent))
      if (torrents.length > 0) return torrents
    }
    return []
  }
}
