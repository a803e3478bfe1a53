// Client-side view of the swarms, accumulated from WatchSwarms messages.

import type {
  ListedSwarm,
  SwarmPeers,
  WatchSwarmsResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { hex } from './json.ts'

export type Order = 'size' | 'seeders' | 'leechers' | 'name' | 'age'

export class SwarmState {
  readonly swarms = new Map<string, ListedSwarm>()
  readonly peers = new Map<string, SwarmPeers>()

  /** Applies a WatchSwarms message. Returns false if the update continues in the next message. */
  apply({ reset, more, swarms, gone, peers }: Omit<WatchSwarmsResponse, '$typeName'>): boolean {
    if (reset) this.clear()
    // Apply removals first, because the same message may add a removed swarm again.
    for (const infoHash of gone) {
      this.swarms.delete(hex(infoHash))
      this.peers.delete(hex(infoHash))
    }
    for (const swarm of swarms) this.swarms.set(hex(swarm.infoHash), swarm)
    for (const swarmPeers of peers) this.peers.set(hex(swarmPeers.infoHash), swarmPeers)
    return !more
  }

  /** Returns the first `limit` swarms, sorted as in the tracker's listings. */
  top(order: Order, reverse: boolean, limit: number): ListedSwarm[] {
    const sign = reverse ? -1 : 1
    const sorted = [...this.swarms.values()].sort((a, b) => sign * SWARM_COMPARATORS[order](a, b))
    return sorted.slice(0, Math.max(0, limit))
  }

  private clear(): void {
    this.swarms.clear()
    this.peers.clear()
  }
}

const SWARM_COMPARATORS: { readonly [order in Order]: (a: ListedSwarm, b: ListedSwarm) => number } = {
  size: (a, b) => b.seeders + b.leechers - a.seeders - a.leechers,
  seeders: (a, b) => b.seeders - a.seeders,
  leechers: (a, b) => b.leechers - a.leechers,
  name: (a, b) => (nameSortKey(a) < nameSortKey(b) ? -1 : nameSortKey(a) > nameSortKey(b) ? 1 : 0),
  age: (a, b) => ageSortKey(a) - ageSortKey(b),
}

// Unpublished swarms sort last.
const nameSortKey = ({ publication }: ListedSwarm): string => publication?.name.toLowerCase() ?? '\u{10ffff}'
const ageSortKey = ({ publication }: ListedSwarm): number => Number(publication?.ageSeconds ?? 2n ** 53n)
