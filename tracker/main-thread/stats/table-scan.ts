// Counts the seeders and leechers of all torrents. The table is scanned in small slices, one per second, so
// that the scan never blocks requests. The totals are approximate while the table changes.

import { TORRENT } from '../../swarm/records/torrent.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Number of torrent records scanned per step, which takes about a millisecond. */
const TORRENTS_PER_SCAN_SLICE = 65_536

export type PeerTotalsScanner = {
  readonly seeders: number
  readonly leechers: number
  /** Number of torrents that have leechers but no seeder. */
  readonly unseededTorrents: number
  /** Scans the next slice of the torrent table. The totals are updated when a full scan completes. */
  scanNextSlice(): void
}

export function createPeerTotalsScanner(store: Store): PeerTotalsScanner {
  let at = 0
  let seeders = 0
  let leechers = 0
  let unseeded = 0
  const totals = {
    seeders: 0,
    leechers: 0,
    unseededTorrents: 0,
    scanNextSlice() {
      const top = store.control.torrentHighWater
      const end = Math.min(top, at + TORRENTS_PER_SCAN_SLICE)
      for (; at < end; at++) {
        if (!store.torrentAt(at * TORRENT.wordCount).isInUse) continue
        const seederCount = store.seederCountOf(at * TORRENT.wordCount)
        const leecherCount = store.leecherCountOf(at * TORRENT.wordCount)
        seeders += seederCount
        leechers += leecherCount
        if (seederCount === 0 && leecherCount > 0) unseeded++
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
