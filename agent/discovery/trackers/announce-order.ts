// Orders announces across the sessions of one torrent. A session lasts from `started` to `stopped`. After a
// pause or removal, the next session must not announce while the previous `stopped` can still arrive: the
// tracker would drop the peer until its next announce.

/** An announce session (from `started` to `stopped`) of a paused or removed torrent that is now ending. */
export type StoppingAnnounceSession = {
  /** Resolves when the restarted torrent can announce to `url` without overtaking the `stopped` announce. */
  waitUntilSafeToAnnounce(url: string): Promise<unknown>
  /** Called when the torrent is started again while its `stopped` announces are still being sent. */
  onTorrentRestarted(): void
  /** The tracker URLs that acknowledged the `completed` event. Late responses are still added to it. */
  readonly completedAckedUrls: string[]
}

/** The sessions that are sending `stopped`, by info-hash. */
export class StoppingSessions {
  private readonly sessionsByInfoHash = new Map<string, readonly StoppingAnnounceSession[]>()

  /** Registers a session that is sending `stopped`. `keys` are its info-hashes in hex. */
  add(keys: readonly string[], session: StoppingAnnounceSession): void {
    for (const key of keys) this.sessionsByInfoHash.set(key, this.sessionsOf(key).concat(session))
  }

  delete(keys: readonly string[], session: StoppingAnnounceSession): void {
    for (const key of keys) {
      const others = this.sessionsOf(key).filter((other) => other !== session)
      if (others.length > 0) this.sessionsByInfoHash.set(key, others)
      else this.sessionsByInfoHash.delete(key)
    }
  }

  /** Returns the stopping sessions that have any of the given info-hashes, oldest first. */
  findByInfoHashes(infoHashes: readonly Uint8Array[]): StoppingAnnounceSession[] {
    return [...new Set(infoHashes.flatMap((infoHash) => this.sessionsOf(infoHash.toHex())))]
  }

  private sessionsOf(key: string): readonly StoppingAnnounceSession[] {
    return this.sessionsByInfoHash.get(key) ?? []
  }
}
