// Previews a restore: which peers the cluster would lose and gain if its swarms were replaced by those of
// another table. The current table is read without locks, so the result is approximate while it changes.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import { StepMeter } from '@skep/wire/steps.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../peers/prefetch.ts'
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
type Example = { readonly infoHash: Int32Array; peers: number; readonly addresses: string[] }

/** Compares the swarms of `current` with those of `next`, in steps. */
export function* restoreDifference(current: Store, next: Store): Generator<void, RestoreDifference> {
  const comparison = new Comparison(current, next)
  while (comparison.runStep()) yield
  const { removed, kept, torrents, examples } = comparison
  return {
    removed,
    added: Math.max(0, next.peerCount - kept),
    kept,
    torrents,
    examples: examples.map((example) => ({ ...example, infoHash: toBytes(example.infoHash).toHex() })),
  }
}

class Comparison {
  removed = 0
  kept = 0
  torrents = 0
  readonly examples: Example[] = []
  private readonly current: Store
  private readonly next: Store
  private readonly routes: ShardRoutes
  private readonly prefetcher: Prefetcher
  private readonly meter = new StepMeter()
  /** The offsets of the torrent that is being compared, in both tables. */
  private k = -TORRENT.wordCount
  private nextK = -1
  /** The units of its peers that are left to compare. Those of IPv6 are inverted. */
  private readonly units: number[] = []
  private readonly addIpv4 = (unit: number) => this.units.push(unit)
  private readonly addIpv6 = (unit: number) => this.units.push(~unit)
  private hasLostPeer = false
  private example: Example | undefined

  constructor(current: Store, next: Store) {
    this.current = current
    this.next = next
    this.routes = new ShardRoutes(current)
    this.prefetcher = new Prefetcher(next)
  }

  /** Returns false after the last step. */
  runStep(): boolean {
    while (!this.meter.isDue())
      if (this.units.length > 0) this.comparePeer(this.units.pop()!)
      else if (!this.beginNextTorrent()) return false
    return true
  }

  private beginNextTorrent(): boolean {
    const { current, prefetcher } = this
    const k = (this.k += TORRENT.wordCount)
    const [T, end] = [current.torrentRecords, current.control.torrentHighWater * TORRENT.wordCount]
    if (k >= end) return false
    const position = (k / TORRENT.wordCount) % MAX_PREFETCH_BATCH
    if (position === 0) {
      for (let i = 0, at = k; i < MAX_PREFETCH_BATCH && at < end; i++, at += TORRENT.wordCount)
        prefetcher.queueTorrentForPrefetch(i, T, at, 0, 0, 0)
      prefetcher.prefetchForResponses()
    }
    if (!current.torrentAt(k).isInUse || this.routes.isLeftover(T, k)) return true
    this.nextK = this.next.findTorrentOffset(T, k, prefetcher.likelyTorrentOffsets[position])
    this.hasLostPeer = false
    current.forEachPeer(k, true, this.addIpv6)
    current.forEachPeer(k, false, this.addIpv4)
    return true
  }

  private comparePeer(unitOrInverted: number): void {
    const { next, nextK } = this
    const v6 = unitOrInverted < 0
    const [unit, family] = [v6 ? ~unitOrInverted : unitOrInverted, this.current.peersOf(v6)]
    next
      .peersOf(v6)
      .setLookupEndpoint(family.unitInt32s, unit * family.wordsPerUnit, family.networkPortOf(unit))
    if (nextK >= 0 && (next.findPeer(nextK, v6, true) >= 0 || next.findPeer(nextK, v6, false) >= 0))
      this.kept++
    else this.countLostPeer(v6)
  }

  private countLostPeer(v6: boolean): void {
    this.removed++
    if (!this.hasLostPeer) {
      this.hasLostPeer = true
      this.torrents++
      this.example = this.addExample()
    }
    if (this.example !== undefined && ++this.example.peers <= MAX_PREVIEW_EXAMPLES)
      this.example.addresses.push(formatEndpoint(this.next.peersOf(v6).lookupKey, v6))
  }

  /** Lists the torrent, unless enough others have lower info_hashes. */
  private addExample(): Example | undefined {
    const { examples, k } = this
    const T = this.current.torrentRecords
    const rank = examples.findLastIndex(({ infoHash }) => compareHashes(infoHash, 0, T, k) <= 0) + 1
    if (rank === MAX_PREVIEW_EXAMPLES) return undefined
    examples.splice(rank, 0, { infoHash: T.slice(k, k + INFO_HASH_WORDS), peers: 0, addresses: [] })
    examples.splice(MAX_PREVIEW_EXAMPLES)
    return examples[rank]
  }
}

/** Formats a lookup key as `192.0.2.1:6881` or `[2001:db8::1]:6881`. */
function formatEndpoint(key: Uint16Array, v6: boolean): string {
  const bytes = Buffer.from(key.slice().buffer)
  return v6
    ? `[${formatIPv6(bytes, 0)}]:${bytes.readUInt16BE(16)}`
    : `${formatIPv4(bytes, 0)}:${bytes.readUInt16BE(4)}`
}
