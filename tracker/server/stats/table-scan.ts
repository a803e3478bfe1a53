// Counts the seeders and leechers of all torrents. The table is scanned in small slices, one per second, so
// that the scan never blocks requests. The totals are approximate while the table changes.

import { C_TORRENT_TOP, T_STATE, TORRENT_RECORD_WORDS } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Number of torrent records scanned per step, which takes about a millisecond. */
const TORRENTS_PER_STEP = 65_536

export type PeerTotals = {
  readonly seeders: number
  readonly leechers: number
  /** Number of torrents that have leechers but no seeder. */
  readonly unseededTorrents: number
  /** Scans the next slice of the torrent table. The totals are updated when a full scan completes. */
  step(): void
}

export function createPeerTotals(store: Store): PeerTotals {
  let at = 0
  let seeders = 0
  let leechers = 0
  let unseeded = 0
  const totals = {
    seeders: 0,
    leechers: 0,
    unseededTorrents: 0,
    step() {
      const top = store.control[C_TORRENT_TOP]!
      const end = Math.min(top, at + TORRENTS_PER_STEP)
      for (; at < end; at++) {
        if (store.torrents[at * TORRENT_RECORD_WORDS + T_STATE] !== 1) continue
        seeders += store.seeders(at * TORRENT_RECORD_WORDS)
        leechers += store.leechers(at * TORRENT_RECORD_WORDS)
        if (store.seeders(at * TORRENT_RECORD_WORDS) === 0 && store.leechers(at * TORRENT_RECORD_WORDS) > 0)
          unseeded++
      }
      if (at < top) return
      totals.seeders = seeders
      totals.leechers = leechers
      totals.unseededTorrents = unseeded
      at = seeders = leechers = unseeded = 0
    },
  }
  return totals
}
