// Client-side view of the swarms, accumulated from WatchSwarms messages.

import type {
  ListedSwarm,
  SwarmPeers,
  WatchSwarmsResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

export type SwarmSortOrder = 'size' | 'seeders' | 'leechers' | 'name' | 'age'

export class WatchedSwarms {
  readonly swarmsByInfoHash = new Map<string, ListedSwarm>()
  readonly peersByInfoHash = new Map<string, SwarmPeers>()

  /** Applies a WatchSwarms message. Returns false if the update continues in the next message. */
  apply({ reset, more, swarms, gone, peers }: Omit<WatchSwarmsResponse, '$typeName'>): boolean {
    if (reset) this.clear()
    // Apply removals first, because the same message may add a removed swarm again.
    for (const infoHash of gone) {
      this.swarmsByInfoHash.delete(infoHash.toHex())
      this.peersByInfoHash.delete(infoHash.toHex())
    }
    for (const swarm of swarms) this.swarmsByInfoHash.set(swarm.infoHash.toHex(), swarm)
    for (const swarmPeers of peers) this.peersByInfoHash.set(swarmPeers.infoHash.toHex(), swarmPeers)
    return !more
  }

  /** Returns the first `limit` swarms, sorted as in the tracker's listings. */
  sortedSwarms(order: SwarmSortOrder, reverse: boolean, limit: number): ListedSwarm[] {
    const sign = reverse ? -1 : 1
    const sorted = [...this.swarmsByInfoHash.values()].sort((a, b) => sign * SWARM_COMPARATORS[order](a, b))
    return sorted.slice(0, Math.max(0, limit))
  }

  private clear(): void {
    this.swarmsByInfoHash.clear()
    this.peersByInfoHash.clear()
  }
}

const SWARM_COMPARATORS: { readonly [order in SwarmSortOrder]: (a: ListedSwarm, b: ListedSwarm) => number } =
  {
    size: (a, b) => b.seeders + b.leechers - a.seeders - a.leechers,
    seeders: (a, b) => b.seeders - a.seeders,
    leechers: (a, b) => b.leechers - a.leechers,
    name: (a, b) => (nameSortKey(a) < nameSortKey(b) ? -1 : nameSortKey(a) > nameSortKey(b) ? 1 : 0),
    age: (a, b) => ageSortKey(a) - ageSortKey(b),
  }

// Swarms without registered metadata have no name or age, so they sort last.
function nameSortKey({ publication }: ListedSwarm): string {
  return publication?.name.toLowerCase() ?? '\u{10ffff}'
}

function ageSortKey({ publication }: ListedSwarm): number {
  return Number(publication?.ageSeconds ?? 2n ** 53n)
}
