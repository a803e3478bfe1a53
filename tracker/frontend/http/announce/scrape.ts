// Looks up swarm counts for scrapes, either for the requested torrents or for all of them.

import type { Announcer } from '../../../swarm/queries/announce.ts'
import { C_TORRENT_TOP, T_STATE, TORRENT_RECORD_WORDS } from '../../../swarm/table/layout.ts'
import type { Store } from '../../../swarm/table/store.ts'
import type { ScrapeQuery } from './query.ts'
import type { Counts } from './responses.ts'

/** Maximum number of torrents in a full scrape. That many take about 8 MiB and 0.1 s. */
const MAX_FULL_SCRAPE_TORRENTS = 100_000

function countsAt(announcer: Announcer, hashes: Int32Array, at: number): Counts {
  announcer.scrape(hashes, at)
  const { seeders, leechers, completed } = announcer
  return { seeders, leechers, completed }
}

const infoHashAt = (bytes: Uint8Array, at: number): string =>
  String.fromCharCode(...bytes.subarray(at * 4, at * 4 + 20))

/** Returns the counts of the requested torrents, in request order. */
export const countsOf = (announcer: Announcer, { count, hashes }: ScrapeQuery): Counts[] =>
  Array.from({ length: count }, (_, i) => countsAt(announcer, hashes, i * 5))

/** Returns the counts of the requested torrents, keyed by info_hash with one character per byte. */
export function scrapeRequestedTorrents(announcer: Announcer, scrape: ScrapeQuery): Map<string, Counts> {
  const files = new Map<string, Counts>()
  for (const [i, counts] of countsOf(announcer, scrape).entries())
    files.set(infoHashAt(scrape.bytes, i * 5), counts)
  return files
}

/**
 * Returns the counts of all torrents by info_hash, or null if there are more than MAX_FULL_SCRAPE_TORRENTS.
 */
export function scrapeAllTorrents(announcer: Announcer, store: Store): Map<string, Counts> | null {
  if (store.torrentCount > MAX_FULL_SCRAPE_TORRENTS) return null
  const { torrents } = store
  const bytes = new Uint8Array(torrents.buffer)
  const files = new Map<string, Counts>()
  const top = store.control[C_TORRENT_TOP]! * TORRENT_RECORD_WORDS
  for (let k = 0; k < top; k += TORRENT_RECORD_WORDS)
    if (torrents[k + T_STATE] === 1) files.set(infoHashAt(bytes, k), countsAt(announcer, torrents, k))
  return files
}
