// Looks up swarm counts for scrapes, either for the requested torrents or for all of them.

import { StepMeter } from '@skep/wire/steps.ts'
import { isSwarmHidden } from '../../../swarm/peers/hidden-swarms.ts'
import type { Announcer } from '../../../swarm/queries/announce.ts'
import { TORRENT } from '../../../swarm/records/torrent.ts'
import type { Store } from '../../../swarm/table/store.ts'
import type { ScrapeQuery } from './query.ts'
import { type SwarmCounts, TORRENTS_PER_STEP } from './responses.ts'

/** Maximum number of torrents in a full scrape. That many take about 8 MiB. */
export const MAX_FULL_SCRAPE_TORRENTS = 100_000

const lastScans = new WeakMap<Store, { timeSeconds: number; offsets: readonly number[] | null }>()

function swarmCountsAt(announcer: Announcer, hashes: Int32Array, at: number): SwarmCounts {
  announcer.scrape(hashes, at)
  const { seeders, leechers, completed } = announcer
  return { seeders, leechers, completed }
}

function infoHashAsLatin1At(bytes: Uint8Array, at: number): string {
  return String.fromCharCode(...bytes.subarray(at * 4, at * 4 + 20))
}

/** Returns the counts of the requested torrents, in request order. */
export function swarmCountsInRequestOrder(
  announcer: Announcer,
  { infoHashCount, infoHashWords }: ScrapeQuery,
): SwarmCounts[] {
  return Array.from({ length: infoHashCount }, (_, i) => swarmCountsAt(announcer, infoHashWords, i * 5))
}

/**
 * Keys the counts of consecutive info_hashes by info_hash, with one character per byte. Omits null counts.
 */
export function countsByInfoHash(
  infoHashBytes: Uint8Array,
  all: readonly (SwarmCounts | null)[],
): Map<string, SwarmCounts> {
  const files = new Map<string, SwarmCounts>()
  for (const [i, counts] of all.entries())
    if (counts !== null) files.set(infoHashAsLatin1At(infoHashBytes, i * 5), counts)
  return files
}

/**
 * Returns the counts of all torrents that are not hidden by info_hash. If there are more than
 * MAX_FULL_SCRAPE_TORRENTS, it leaves out those without peers, and returns null if that does not suffice.
 * `isIncluded` selects torrents by the info_hash at words[at]. It yields after each step.
 */
export function* scrapeAllTorrents(
  announcer: Announcer,
  store: Store,
  isIncluded: (words: Int32Array, at: number) => boolean = () => true,
): Generator<void, Map<string, SwarmCounts> | null> {
  const { torrentRecords } = store
  const hasRoomForEmpty = store.torrentCount - store.control.hiddenTorrents <= MAX_FULL_SCRAPE_TORRENTS
  const offsets = hasRoomForEmpty ? findVisibleTorrents(store, true) : recentTorrentsWithPeers(store)
  if (offsets === null) return null
  const bytes = new Uint8Array(torrentRecords.buffer)
  const meter = new StepMeter(TORRENTS_PER_STEP)
  const files = new Map<string, SwarmCounts>()
  for (const k of offsets) {
    if (meter.isDue()) yield
    if (store.torrentAt(k).isInUse && !isSwarmHidden(store, k) && isIncluded(torrentRecords, k))
      files.set(infoHashAsLatin1At(bytes, k), swarmCountsAt(announcer, torrentRecords, k))
  }
  return files
}

/** Scans a large table once per second at most, because a refused client can ask again at once. */
function recentTorrentsWithPeers(store: Store): readonly number[] | null {
  const { timeSeconds } = store
  if (lastScans.get(store)?.timeSeconds !== timeSeconds)
    lastScans.set(store, { timeSeconds, offsets: findVisibleTorrents(store, false) })
  return lastScans.get(store)!.offsets
}

/** Returns the offsets of the torrents that are not hidden, or null if there are too many. */
function findVisibleTorrents(store: Store, withEmpty: boolean): number[] | null {
  const offsets: number[] = []
  for (let k = 0; k < store.control.torrentHighWater * TORRENT.wordCount; k += TORRENT.wordCount) {
    if (!store.torrentAt(k).isInUse || (!withEmpty && store.isMarkedEmpty(k))) continue
    if (!isSwarmHidden(store, k) && offsets.push(k) > MAX_FULL_SCRAPE_TORRENTS) return null
  }
  return offsets
}
