// Orders announces across the sessions of one torrent. A session lasts from `started` to `stopped`. After a
// pause or removal, the next session must not announce while the previous `stopped` can still arrive: the
// tracker would drop the peer until its next announce.

/** A session that is sending `stopped`. */
export type Departure = {
  /** Resolves when a later session may announce to this tracker URL. */
  cleared(url: string): Promise<unknown>
  /** Called when a later session of the torrent begins. */
  supersede(): void
  /** The tracker URLs that acknowledged `completed`, including those that still will. */
  readonly acknowledged: Set<string>
}

/** The sessions that are sending `stopped`, by info-hash. */
export class Departures {
  private readonly byHash = new Map<string, Set<Departure>>()

  /** Returns the function that removes the departure. */
  add(infoHashes: readonly Uint8Array[], departure: Departure): () => void {
    const keys = infoHashes.map((infoHash) => infoHash.toHex())
    for (const key of keys) this.byHash.set(key, (this.byHash.get(key) ?? new Set()).add(departure))
    return () => {
      for (const key of keys) {
        const departures = this.byHash.get(key)
        departures?.delete(departure)
        if (departures?.size === 0) this.byHash.delete(key)
      }
    }
  }

  /** Returns the departures that share an info-hash with these, oldest first. */
  of(infoHashes: readonly Uint8Array[]): Departure[] {
    return [...new Set(infoHashes.flatMap((infoHash) => [...(this.byHash.get(infoHash.toHex()) ?? [])]))]
  }
}
