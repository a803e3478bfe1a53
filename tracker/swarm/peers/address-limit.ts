// The per-address peer limit. There is none until the table is nearly full, and then it keeps one address
// from filling the rest. It is approximate, because each front end counts addresses on its own.

import { PAGE } from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/** The table counts as nearly full above this fraction of its peer or torrent capacity. */
const NEARLY_FULL = 0.75
/** Fraction of the peer capacity that one address (/32 or /64) may use in a nearly full table. */
const ADDRESS_SHARE = 1 / 64
/** Lower bound on the limit, because many users may share one address. */
const MIN_PEERS_PER_ADDRESS = 1000

/** Returns the maximum number of peers per address, or Infinity while the table has enough space. */
export function maxPeersPerAddress(store: Store): number {
  const { limits } = store.buffers
  const peers = (limits.pages4 + limits.pages6) * PAGE
  const full =
    store.peers4.inUse > limits.pages4 * PAGE * NEARLY_FULL ||
    store.peers6.inUse > limits.pages6 * PAGE * NEARLY_FULL ||
    store.torrentCount > limits.torrents * NEARLY_FULL
  return full ? Math.max(MIN_PEERS_PER_ADDRESS, peers * ADDRESS_SHARE) : Number.POSITIVE_INFINITY
}
