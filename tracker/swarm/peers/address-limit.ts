// The per-address peer limit. There is none until the table is nearly full, and then it keeps one address
// from filling the rest. It is approximate, because each front end counts addresses on its own. Hidden
// swarms do not count, because they give up their room (hidden-swarms.ts).

import { UNITS_PER_PAGE } from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/** The table counts as nearly full above this fraction of its peer or torrent capacity. */
const NEARLY_FULL_FRACTION = 0.75
/** Fraction of the peer capacity that one address (/32 or /64) may use in a nearly full table. */
const MAX_SHARE_PER_ADDRESS = 1 / 64
/** Lower bound on the per-address peer limit, because many users may share one address. */
const MIN_PEERS_PER_ADDRESS = 1000

/**
 * Returns the maximum number of peers per address, or Infinity while the table has enough space. `fraction`
 * lowers both that number and the fill from which it applies, for a warning.
 */
export function maxPeersPerAddress(store: Store, fraction = 1): number {
  const { limits, allowedUsage } = store
  const maxFill = NEARLY_FULL_FRACTION * fraction
  const peers = (limits.pages4 + limits.pages6) * UNITS_PER_PAGE
  const full =
    allowedUsage.ipv4Peers > limits.pages4 * UNITS_PER_PAGE * maxFill ||
    allowedUsage.ipv6Peers > limits.pages6 * UNITS_PER_PAGE * maxFill ||
    allowedUsage.torrents > limits.torrents * maxFill
  return full
    ? fraction * Math.max(MIN_PEERS_PER_ADDRESS, peers * MAX_SHARE_PER_ADDRESS)
    : Number.POSITIVE_INFINITY
}
