// Schedules LSD announces (BEP 14). A torrent is announced when added and then every five minutes. A token
// bucket allows one message per minute, with a small burst. If there are many torrents, they rotate instead
// of exceeding that rate. If there are few, a first announce is sent three times, as in libtorrent, because
// multicast is lossy on Wi-Fi. The time is an argument.

/** Announce interval per torrent, in milliseconds. */
const ANNOUNCE_INTERVAL_MS = 300_000
/** BEP 14 allows one message per this interval, in milliseconds. */
const RATE_LIMIT_MS_PER_MESSAGE = 60_000
/** Capacity of the token bucket, in messages. */
const MAX_BURST_MESSAGES = 5
/** Maximum torrents per message, which then has about 1,400 bytes. */
const MAX_TORRENTS_PER_MESSAGE = 24
/** Number of times that a torrent's first LSD announce is resent, in case a datagram is lost. */
const FIRST_ANNOUNCE_REPEATS = 2
const FIRST_ANNOUNCE_REPEAT_GAP_MS = 4000

export class LsdSchedule {
  /** Torrents not yet announced, in insertion order. */
  private readonly unannouncedInfoHashes = new Set<string>()
  /** Time of each torrent's last announce, oldest first. */
  private readonly announcedAtMsByInfoHash = new Map<string, number>()
  /** The first announces of new torrents that are still to be resent, in case a datagram was lost. */
  private pendingRepeats: {
    readonly torrents: readonly string[]
    repeatsLeft: number
    nextRepeatAtMs: number
  }[] = []
  private rateLimitTokenCount = MAX_BURST_MESSAGES
  private tokensRefilledAtMs = 0

  has(infoHash: string): boolean {
    return this.unannouncedInfoHashes.has(infoHash) || this.announcedAtMsByInfoHash.has(infoHash)
  }

  add(infoHash: string): void {
    if (!this.has(infoHash)) this.unannouncedInfoHashes.add(infoHash)
  }

  remove(infoHash: string): void {
    this.unannouncedInfoHashes.delete(infoHash)
    this.announcedAtMsByInfoHash.delete(infoHash)
  }

  /** Marks all torrents as unannounced. Called when the network interfaces change. */
  markAllUnannounced(): void {
    for (const infoHash of this.announcedAtMsByInfoHash.keys()) this.unannouncedInfoHashes.add(infoHash)
    this.announcedAtMsByInfoHash.clear()
  }

  /** Returns the torrents for the next message, or an empty list if nothing is due. */
  takeInfoHashesToAnnounce(nowMs: number): string[] {
    const torrentsToResend = this.takeTorrentsDueForResend(nowMs)
    if (torrentsToResend.length > 0) return torrentsToResend
    this.rateLimitTokenCount = Math.min(
      MAX_BURST_MESSAGES,
      this.rateLimitTokenCount + (nowMs - this.tokensRefilledAtMs) / RATE_LIMIT_MS_PER_MESSAGE,
    )
    this.tokensRefilledAtMs = nowMs
    if (this.rateLimitTokenCount < 1) return []
    // Some clients read only the first infohash of a message, so use one message per torrent when there are
    // few.
    const max = Math.min(
      MAX_TORRENTS_PER_MESSAGE,
      Math.ceil((this.unannouncedInfoHashes.size + this.announcedAtMsByInfoHash.size) / MAX_BURST_MESSAGES),
    )
    const due = this.unannouncedInfoHashes.values().take(max).toArray()
    for (const [infoHash, atMs] of this.announcedAtMsByInfoHash) {
      if (due.length === max || nowMs - atMs < ANNOUNCE_INTERVAL_MS) break
      due.push(infoHash)
    }
    if (due.length === 0) return due
    if (
      this.unannouncedInfoHashes.size + this.announcedAtMsByInfoHash.size <= MAX_TORRENTS_PER_MESSAGE &&
      due.some((infoHash) => this.unannouncedInfoHashes.has(infoHash))
    )
      this.pendingRepeats.push({
        torrents: due,
        repeatsLeft: FIRST_ANNOUNCE_REPEATS,
        nextRepeatAtMs: nowMs + FIRST_ANNOUNCE_REPEAT_GAP_MS,
      })
    this.rateLimitTokenCount--
    for (const infoHash of due) {
      this.remove(infoHash)
      this.announcedAtMsByInfoHash.set(infoHash, nowMs)
    }
    return due
  }

  /**
   * Returns the torrents of a first announce that is due to be repeated, or an empty list if there is none.
   */
  private takeTorrentsDueForResend(nowMs: number): string[] {
    for (const repeat of this.pendingRepeats) {
      if (repeat.nextRepeatAtMs > nowMs) continue
      repeat.nextRepeatAtMs = nowMs + FIRST_ANNOUNCE_REPEAT_GAP_MS
      if (--repeat.repeatsLeft === 0)
        this.pendingRepeats = this.pendingRepeats.filter((other) => other !== repeat)
      const torrents = repeat.torrents.filter((infoHash) => this.announcedAtMsByInfoHash.has(infoHash))
      if (torrents.length > 0) return torrents
    }
    return []
  }
}
