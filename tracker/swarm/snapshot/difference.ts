// Previews a restore: which peers the cluster would lose and gain if its swarms were replaced by those of
// another table. Both tables must be copies that are not in use.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import type { PeerSetPool } from '../table/family.ts'
import {
  EXT_IPV6_LEECHER_SET_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TIME_BUCKET_MS,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { sortedTorrentOffsets } from './restore-chunks.ts'

export type RestoreDifference = {
  /** Number of peers that the restore would remove. Each address of a dual-stack client counts separately. */
  readonly removed: number
  readonly added: number
  readonly kept: number
  /** Number of torrents that would lose peers. `examples` describes the first few of them. */
  readonly torrents: number
  readonly examples: readonly LostPeers[]
}
type LostPeers = {
  readonly infoHash: string
  readonly peers: number
  /** Addresses and ports of the first few lost peers. */
  readonly addresses: readonly string[]
}

/** Maximum number of lost peers listed per torrent. */
const MAX_LOST_PEERS_SHOWN_PER_TORRENT = 10

/**
 * Returns the peers that would be lost and gained if the current tables, one per shard, were replaced by
 * `next`. Only `next` needs its hash key. `maxTorrents` limits the torrents that are listed as examples.
 */
export function restoreDifference(
  current: readonly Store[],
  next: Store,
  maxTorrents: number,
): RestoreDifference {
  const examples: LostPeers[] = []
  let removed = 0
  let kept = 0
  let torrents = 0
  const lifetimeBuckets = Math.ceil((2 * current[0]!.settings.intervalMaxSeconds * 1000) / TIME_BUCKET_MS)
  for (const now of current)
    for (const k of sortedTorrentOffsets(now)) {
      const k2 = next.findTorrentOffset(now.torrentRecords, k)
      let gone = 0
      const addresses: string[] = []
      forEachPeer(now, k, (family, unit) => {
        if (k2 >= 0 && hasPeer(next, k2, family, unit)) kept++
        else if (gone++ < MAX_LOST_PEERS_SHOWN_PER_TORRENT && torrents < maxTorrents)
          addresses.push(formatEndpoint(family, unit))
      })
      if (gone === 0) continue
      removed += gone
      if (torrents++ < maxTorrents)
        examples.push({ infoHash: hexOf(now.torrentRecords.subarray(k, k + 5)), peers: gone, addresses })
    }
  let alive = 0
  for (const k of sortedTorrentOffsets(next))
    forEachPeer(next, k, (family, unit) => {
      const stamp = family.unitUint16s[unit * family.uint16sPerUnit + family.uint16sPerKey]!
      if (((next.currentTimeBucket - stamp) & 0xffff) <= lifetimeBuckets) alive++
    })
  return { removed, added: Math.max(0, alive - kept), kept, torrents, examples }
}

function forEachPeer(store: Store, k: number, visit: (family: PeerSetPool, unit: number) => void): void {
  for (const at of [IPV4_LEECHER_SET_OFFSET, IPV4_SEEDER_SET_OFFSET])
    store.peers4.forEachUnit(store.torrentRecords, k + at, (unit) => visit(store.peers4, unit))
  const e = store.extensionOffsetOf(k)
  if (e < 0) return
  for (const at of [EXT_IPV6_LEECHER_SET_OFFSET, EXT_IPV6_SEEDER_SET_OFFSET])
    store.peers6.forEachUnit(store.extensionRecords, e + at, (unit) => visit(store.peers6, unit))
}

/** True if torrent `k` contains the peer at `unit` of another table. */
function hasPeer(store: Store, k: number, family: PeerSetPool, unit: number): boolean {
  const v6 = family.uint16sPerKey > 3
  const own = v6 ? store.peers6 : store.peers4
  const base = v6 ? store.extensionOffsetOf(k) : k
  if (base < 0) return false
  for (let i = 0; i < family.uint16sPerKey; i++)
    own.lookupKey[i] = family.unitUint16s[unit * family.uint16sPerUnit + i]!
  const set = v6 ? store.extensionRecords : store.torrentRecords
  const sets = v6
    ? [EXT_IPV6_LEECHER_SET_OFFSET, EXT_IPV6_SEEDER_SET_OFFSET]
    : [IPV4_LEECHER_SET_OFFSET, IPV4_SEEDER_SET_OFFSET]
  return sets.some((at) => own.findByLookupKey(set, base + at) >= 0)
}

/** Formats a peer as `192.0.2.1:6881` or `[2001:db8::1]:6881`. */
function formatEndpoint({ unitUint16s, uint16sPerUnit, uint16sPerKey }: PeerSetPool, unit: number): string {
  const bytes = new Uint8Array(
    unitUint16s.slice(unit * uint16sPerUnit, unit * uint16sPerUnit + uint16sPerKey).buffer,
  )
  const end = bytes.length - 2
  const address = uint16sPerKey > 3 ? `[${formatIPv6(bytes, 0)}]` : formatIPv4(bytes, 0)
  return `${address}:${(bytes[end]! << 8) | bytes[end + 1]!}`
}

function hexOf(words: Int32Array): string {
  return [...new Uint8Array(Int32Array.from(words).buffer)]
    .map((b) => b.toString(16).padStart(2, '0'))
    .join('')
}
