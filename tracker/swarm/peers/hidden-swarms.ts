// A swarm is hidden while the access lists reject its info_hash. Readers treat it as unknown, and it gets no
// new peers. It stays in the table and expires as usual, so a change of the lists can be taken back. It gives
// up its room only when an allowed swarm needs that in a full table.

import { EXTENSION, TORRENT } from '../records/torrent.ts'
import { isTorrentAllowed } from '../table/access.ts'
import type { PeerSetPool } from '../table/family.ts'
import { sizeOfPair } from '../table/peer-set.ts'
import { MAX_PUBLICATION_BLOCKS } from '../table/publications.ts'
import type { Store } from '../table/store.ts'

/** Maximum number of torrents that one change checks. That takes a few milliseconds. */
const MAX_TORRENTS_CHECKED_PER_CHANGE = 32_768

type SwarmRemover = Record<'dropTorrent' | 'dropPeers', (k: number) => void>

/** A part of the table that can run out. */
type TablePart = {
  /** Its position in `evictionCursors`. */
  readonly cursor: number
  /** True if an insert may fail. A peer or a publication may still fit. */
  readonly isFull: (store: Store) => boolean
  readonly isHeldBy: (store: Store, k: number) => boolean
  readonly freedBy: keyof SwarmRemover
}

export const TABLE_PARTS = {
  torrents: {
    cursor: 0,
    isFull: (store) => store.torrentCount >= store.limits.torrents,
    isHeldBy: () => true,
    freedBy: 'dropTorrent',
  },
  publications: {
    cursor: 1,
    isFull: ({ publicationBlocks: { state, capacity } }) => state.count + MAX_PUBLICATION_BLOCKS > capacity,
    isHeldBy: (store, k) => store.torrentAt(k).publicationLink !== 0,
    freedBy: 'dropTorrent',
  },
  extensions: {
    cursor: 2,
    isFull: ({ extensions }) => extensions.state.count >= extensions.capacity,
    isHeldBy: (store, k) => store.extensionOffsetOf(k) >= 0,
    freedBy: 'dropPeers',
  },
  ipv4Peers: {
    cursor: 3,
    isFull: (store) => lacksPages(store.peers4),
    isHeldBy: (store, k) => store.storedPeerCountOf(k, false) > 0,
    freedBy: 'dropPeers',
  },
  ipv6Peers: {
    cursor: 4,
    isFull: (store) => lacksPages(store.peers6),
    isHeldBy: (store, k) => ipv6AndWebPeerCountOf(store, k) > 0,
    freedBy: 'dropPeers',
  },
} as const satisfies Record<string, TablePart>

/** True if the torrent at offset `k` is hidden. */
export function isSwarmHidden(store: Store, k: number): boolean {
  return store.hasActiveAccessList && !isTorrentAllowed(store, store.torrentRecords, k)
}

/**
 * Evicts hidden swarms from a full part of the table, one at a time, until `retry` succeeds. Returns whether
 * it did. `retry` repeats the insert that has failed, and by default succeeds once the part has a free
 * record. The search continues where the last one ended, so a table that is full of allowed swarms is
 * searched only once.
 */
export function makeRoom(
  store: Store,
  remover: SwarmRemover,
  part: TablePart,
  retry?: () => boolean,
): boolean {
  if (!store.hasActiveAccessList || !part.isFull(store)) return false
  const { evictionCursors, torrentHighWater } = store.control
  const end = Math.min(torrentHighWater, evictionCursors[part.cursor]! + MAX_TORRENTS_CHECKED_PER_CHANGE)
  while (evictionCursors[part.cursor]! < end) {
    const k = evictionCursors[part.cursor]!++ * TORRENT.wordCount
    if (!store.torrentAt(k).isInUse || !part.isHeldBy(store, k) || !isSwarmHidden(store, k)) continue
    remover[part.freedBy](k)
    store.incrementCounter('hidden_swarm_evictions')
    if (retry?.() ?? !part.isFull(store)) return true
    if (!part.isFull(store)) break
  }
  return false
}

/** Starts the searches of `makeRoom` again. Call it when more swarms may have become hidden. */
export function restartEvictions({ control }: Store): void {
  control.evictionCursors.fill(0)
}

/** Adds the torrent at offset `k` to the usage of the sweep's current pass, if it is hidden. */
export function countIfHidden(store: Store, k: number): void {
  if (!isSwarmHidden(store, k)) return
  const usage = store.control.hiddenInPass
  usage.torrents++
  if (store.extensionOffsetOf(k) >= 0) usage.extensions++
  usage.ipv4Peers += store.storedPeerCountOf(k, false)
  usage.ipv6Peers += ipv6AndWebPeerCountOf(store, k)
}

/** Publishes the counts at the end of the sweep's pass. */
export function finishCountingHidden({ control }: Store): void {
  const { hiddenInPass } = control
  control.hiddenTorrents = hiddenInPass.torrents
  control.hiddenExtensions = hiddenInPass.extensions
  control.hiddenIpv4Peers = hiddenInPass.ipv4Peers
  control.hiddenIpv6Peers = hiddenInPass.ipv6Peers
  Object.assign(hiddenInPass, { torrents: 0, extensions: 0, ipv4Peers: 0, ipv6Peers: 0 })
}

function lacksPages({ pageAllocator: { pages } }: PeerSetPool): boolean {
  return pages.state.count >= pages.capacity
}

function ipv6AndWebPeerCountOf(store: Store, k: number): number {
  const e = store.extensionOffsetOf(k)
  if (e < 0) return 0
  return store.storedPeerCountOf(k, true) + sizeOfPair(store.extensionRecords, e + EXTENSION.offsets.web)
}
