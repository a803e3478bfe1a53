// Orders announces across the sessions of one torrent. A session lasts from `started` to `stopped`. After a
// pause or removal, the next session must not announce while the previous `stopped` can still arrive: the
// tracker would drop the peer until its next announce.

/** An announce session (from `started` to `stopped`) of a paused or removed torrent that is now ending. */
export type StoppingSession = {
  /** Resolves when a later session may announce to this tracker URL. */
  whenCleared(url: string): Promise<unknown>
  /** Called when a later session of the torrent begins. */
  supersede(): void
  /** The tracker URLs that acknowledged the `completed` event. Late responses are still added to the set. */
  readonly acknowledged: Set<string>
}

/** The sessions that are sending `stopped`, by info-hash. */
export class StoppingSessions {
  private readonly byHash = new Map<string, Set<StoppingSession>>()

  /** Registers a session that is sending `stopped`. Returns a function that unregisters it. */
  add(infoHashes: readonly Uint8Array[], session: StoppingSession): () => void {
    const keys = infoHashes.map((infoHash) => infoHash.toHex())
    for (const key of keys) this.byHash.set(key, (this.byHash.get(key) ?? new Set()).add(session))
    return () => {
      for (const key of keys) {
        const sessions = this.byHash.get(key)
        sessions?.delete(session)
        if (sessions?.size === 0) this.byHash.delete(key)
      }
    }
  }

  /** Returns the stopping sessions that have any of the given info-hashes, oldest first. */
  sharingInfoHash(infoHashes: readonly Uint8Array[]): StoppingSession[] {
    return [...new Set(infoHashes.flatMap((infoHash) => [...(this.byHash.get(infoHash.toHex()) ?? [])]))]
  }
}
