// Previews a restore: which peers the cluster would lose and gain if its swarms were replaced by those of
// another table. The current table is read without locks, so the result is approximate while it changes.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import { StepMeter } from '@skep/wire/steps.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../machine/prefetch.ts'
import { toBytes } from '../records/record.ts'
import { INFO_HASH_WORDS, TORRENT } from '../records/torrent.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import type { Store } from '../table/store.ts'
import { compareHashes } from './restore-chunks.ts'

/** Maximum number of torrents that a preview lists, and of lost peers that it lists for each. */
export const MAX_PREVIEW_EXAMPLES = 10

/** The fields of the control API's RestorePreview. The examples are those with the lowest info_hashes. */
export type RestoreDifference = Record<'removed' | 'added' | 'kept' | 'torrents', number> & {
  examples: { infoHash: string; peers: number; addresses: string[] }[]
}
type Example = { readonly infoHash: Int32Array; readonly peers: number; readonly addresses: string[] }

/** Compares the swarms of `current` with those of `next`, in steps. */
export function* restoreDifference(current: Store, next: Store): Generator<void, RestoreDifference> {
  const T = current.torrentRecords
  const [routes, prefetcher, meter] = [new ShardRoutes(current), new Prefetcher(next), new StepMeter()]
  const examples: Example[] = []
  let [removed, kept, torrents] = [0, 0, 0]
  // The first `count` are the units of a swarm's peers. Those of IPv6 are inverted.
  const units: number[] = []
  let count = 0
  const addIpv4 = (unit: number) => (units[count++] = unit)
  const addIpv6 = (unit: number) => (units[count++] = ~unit)
  const end = current.control.torrentHighWater * TORRENT.wordCount
  for (
    let k = 0, position = 0;
    k < end;
    k += TORRENT.wordCount, position = (position + 1) % MAX_PREFETCH_BATCH
  ) {
    if (position === 0) {
      for (let i = 0, at = k; i < MAX_PREFETCH_BATCH && at < end; i++, at += TORRENT.wordCount)
        prefetcher.queueTorrentForPrefetch(i, T, at, 0, 0, 0)
      prefetcher.prefetchForResponses()
    }
    if (meter.isDue()) yield
    if (!current.torrentAt(k).isInUse || routes.isLeftover(T, k)) continue
    const nextK = next.findTorrentOffset(T, k, prefetcher.likelyTorrentOffsets[position])
    count = 0
    current.forEachPeer(k, false, addIpv4)
    current.forEachPeer(k, true, addIpv6)
    // The lost peers move to the front.
    let lost = 0
    for (let i = 0; i < count; i++) {
      const v6 = loadEndpoint(current, units[i]!, next)
      if (nextK >= 0 && (next.findPeer(nextK, v6, true) >= 0 || next.findPeer(nextK, v6, false) >= 0)) kept++
      else units[lost++] = units[i]!
      if (meter.isDue()) yield
    }
    if (lost === 0) continue
    removed += lost
    torrents++
    let rank = examples.length
    while (rank > 0 && compareHashes(T, k, examples[rank - 1]!.infoHash, 0) < 0) rank--
    if (rank === MAX_PREVIEW_EXAMPLES) continue
    const addresses = units
      .slice(0, Math.min(lost, MAX_PREVIEW_EXAMPLES))
      .map((unit) => formatLoadedEndpoint(next, loadEndpoint(current, unit, next)))
    examples.splice(rank, 0, { infoHash: T.slice(k, k + INFO_HASH_WORDS), peers: lost, addresses })
    examples.splice(MAX_PREVIEW_EXAMPLES)
  }
  return {
    removed,
    added: Math.max(0, next.peerCount - kept),
    kept,
    torrents,
    examples: examples.map((example) => ({ ...example, infoHash: toBytes(example.infoHash).toHex() })),
  }
}

/** Makes the endpoint of a peer of `from` the lookup key of `to`. Returns true if it is IPv6. */
function loadEndpoint(from: Store, unitOrInverted: number, to: Store): boolean {
  const v6 = unitOrInverted < 0
  const unit = v6 ? ~unitOrInverted : unitOrInverted
  const family = from.peersOf(v6)
  to.peersOf(v6).setLookupEndpoint(family.unitInt32s, unit * family.wordsPerUnit, family.networkPortOf(unit))
  return v6
}

/** Formats a lookup key as `192.0.2.1:6881` or `[2001:db8::1]:6881`. */
function formatLoadedEndpoint(store: Store, v6: boolean): string {
  const bytes = Buffer.from(store.peersOf(v6).lookupKey.slice().buffer)
  return v6
    ? `[${formatIPv6(bytes, 0)}]:${bytes.readUInt16BE(16)}`
    : `${formatIPv4(bytes, 0)}:${bytes.readUInt16BE(4)}`
}
