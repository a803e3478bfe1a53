// Orders announces across the sessions of one torrent. A session lasts from `started` to `stopped`. After a
// pause or removal, the next session must not announce while the previous `stopped` can still arrive: the
// tracker would drop the peer until its next announce.

/** A session that is sending `stopped`. */
export type StoppingSession = {
  /** Resolves when a later session may announce to this tracker URL. */
  whenCleared(url: string): Promise<unknown>
  /** Called when a later session of the torrent begins. */
  supersede(): void
  /** The tracker URLs that acknowledged `completed`, including those that still will. */
  readonly acknowledged: Set<string>
}

/** The sessions that are sending `stopped`, by info-hash. */
export class StoppingSessions {
  private readonly byHash = new Map<string, Set<StoppingSession>>()

  /** Returns the function that removes the departure. */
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

  /** Returns the departures that share an info-hash with these, oldest first. */
  sharingInfoHash(infoHashes: readonly Uint8Array[]): StoppingSession[] {
    return [...new Set(infoHashes.flatMap((infoHash) => [...(this.byHash.get(infoHash.toHex()) ?? [])]))]
  }
}
