// Replaces a table's swarms with those in restore chunks (restore-chunks.ts), in one log entry and
// identically on every member. Readers keep running: each swarm is built beside the old one and swapped in
// under its seqlock, so none is ever seen half built. Peer ages are relative to this cluster's clock. Peers
// that have expired under its settings and torrents that its access lists deny are skipped. No other state is
// changed.

import { rebuildTagState } from '../peers/dual-stack.ts'
import { lifetimeBucketsOf } from '../peers/expiry.ts'
import type { Table } from '../peers/table.ts'
import { hasWebPeers } from '../peers/web-peers.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { addressClass4, addressClass6, PUBLIC } from '../table/address.ts'
import { DETAIL_WORDS } from '../table/change.ts'
import type { Family } from '../table/family.ts'
import {
  C_BUCKET,
  C_TORRENT_TOP,
  E_DUAL_STACK_LEECHERS,
  E_DUAL_STACK_SEEDERS,
  E_TAGS,
  HAS_PRIVATE,
  T_COMPLETED,
  T_EMPTY_SINCE,
  T_FLAGS,
  T_LEECHERS,
  T_PUBLICATION,
  T_STATE,
  TORRENT_RECORD_WORDS,
  UNITS_PER_PAGE,
} from '../table/layout.ts'
import { freePublication, writePublication } from '../table/publications.ts'
import {
  AGE_MASK,
  CONTINUATION_FLAG,
  HAS_DETAILS_FLAG,
  RECORD_HEADER_WORDS,
  recordWords,
  SEEDER_MASK,
  wordsPerPeer,
} from './restore-chunks.ts'

/** First cluster version that supports restoring into a running cluster. */
export const RESTORE_MIN_VERSION = 3
/**
 * A restore runs in a single pass if old and new peers together fill at most this fraction of the capacity.
 */
const SINGLE_PASS_MAX_FILL = 0.7
/**
 * Size of the descriptors of a swarm's four peer sets (leechers and seeders for IPv4, then for IPv6), with
 * two words each.
 */
const PEER_SETS_WORDS = 8
const IPV6_SETS_OFFSET = 4

/**
 * Replaces all swarms. Each call of `chunks` must iterate from the first chunk. The chunks were validated
 * before they were proposed (restore-chunks.ts).
 */
export function replaceSwarms(table: Table, chunks: () => Iterable<Int32Array>): void {
  const plan = new RestorePlan(table)
  for (const chunk of chunks()) forEachRecord(chunk, (at) => plan.add(chunk, at))
  plan.dropUnrestored()
  // If space is short, restore the swarms that shrink first, to make room for those that grow.
  for (const growing of plan.fitsInSinglePass ? [null] : [false, true]) {
    const builder = new SwarmBuilder(table)
    let due = false
    for (const chunk of chunks())
      forEachRecord(chunk, (at) => {
        const more = (chunk[at]! & CONTINUATION_FLAG) !== 0
        if (!more) {
          builder.finish()
          due = plan.claimForPass(chunk, at, growing)
          if (due) due = builder.begin(chunk, at)
        }
        if (due) builder.addPeers(chunk, at)
      })
    builder.finish()
  }
  table.store.count('restores')
}

function forEachRecord(chunk: Int32Array, visit: (at: number) => void): void {
  for (let at = 0; at < chunk.length; at += recordWords(chunk, at)) visit(at)
}

/** The plan of a restore: which torrents it contains, and how many peers each will have. */
class RestorePlan {
  private readonly table: Table
  /**
   * For each existing torrent record, its number of restored peers + 1. 0 if it will be dropped or is already
   * done.
   */
  private readonly restoredPeerCounts: Uint32Array
  private readonly addedPeerCounts = [0, 0]
  private lastTorrentOffset = -1

  constructor(table: Table) {
    this.table = table
    this.restoredPeerCounts = new Uint32Array(table.store.control[C_TORRENT_TOP]!)
  }

  add(chunk: Int32Array, at: number): void {
    const { store } = this.table
    if (store.accessActive && !isTorrentAllowed(store, chunk, at + 1)) return
    this.addedPeerCounts[0]! += chunk[at + 8]!
    this.addedPeerCounts[1]! += chunk[at + 9]!
    if ((chunk[at]! & CONTINUATION_FLAG) === 0) {
      const k = store.torrent(chunk, at + 1)
      this.lastTorrentOffset = k < 0 ? -1 : k / TORRENT_RECORD_WORDS
      if (k >= 0) this.restoredPeerCounts[this.lastTorrentOffset] = 1
    }
    if (this.lastTorrentOffset >= 0)
      this.restoredPeerCounts[this.lastTorrentOffset]! += chunk[at + 8]! + chunk[at + 9]!
  }

  dropUnrestored(): void {
    const { torrents } = this.table.store
    for (let number = 0; number < this.restoredPeerCounts.length; number++)
      if (this.restoredPeerCounts[number] === 0 && torrents[number * TORRENT_RECORD_WORDS + T_STATE] === 1)
        this.table.dropTorrent(number * TORRENT_RECORD_WORDS)
  }

  get fitsInSinglePass(): boolean {
    const { peers4, peers6, buffers } = this.table.store
    const { pages4, pages6 } = buffers.limits
    const room = (family: Family, added: number, pages: number): boolean =>
      family.inUse + added <= pages * UNITS_PER_PAGE * SINGLE_PASS_MAX_FILL
    return room(peers4, this.addedPeerCounts[0]!, pages4) && room(peers6, this.addedPeerCounts[1]!, pages6)
  }

  /**
   * True if the torrent is to be restored in this pass, which happens once per torrent. With two passes,
   * swarms that shrink are restored first (`growing` is false). `growing` is null if there is only one pass.
   */
  claimForPass(chunk: Int32Array, at: number, growing: boolean | null): boolean {
    const { store } = this.table
    if (store.accessActive && !isTorrentAllowed(store, chunk, at + 1)) return false
    const k = store.torrent(chunk, at + 1)
    if (k < 0) return growing !== false
    const number = k / TORRENT_RECORD_WORDS
    const peers = (this.restoredPeerCounts[number] ?? 0) - 1
    if (peers < 0) return false
    if (growing === false && peers > store.seeders(k) + store.leechers(k)) return false
    this.restoredPeerCounts[number] = 0
    return true
  }
}

/** Builds one swarm at a time beside the existing one. */
class SwarmBuilder {
  private readonly table: Table
  private readonly peerSets = new Int32Array(PEER_SETS_WORDS)
  private readonly lifetimeBuckets: number
  /** Record offset of the torrent being built, or -1. */
  private torrentOffset = -1
  /** The header and published metadata from the first backup record of the torrent being restored. */
  private chunk = new Int32Array(0)
  private flags = 0

  constructor(table: Table) {
    this.table = table
    this.lifetimeBuckets = lifetimeBucketsOf(table.store)
  }

  /** Starts restoring one torrent from its backup record. Returns false if the torrent table is full. */
  begin(chunk: Int32Array, at: number): boolean {
    const { table } = this
    const known = table.store.torrent(chunk, at + 1)
    this.torrentOffset = known >= 0 ? known : table.createTorrent(chunk, at + 1)
    if (this.torrentOffset < 0) table.store.count('torrents_refused_full')
    this.chunk = chunk.slice(at, at + RECORD_HEADER_WORDS + chunk[at + 10]!)
    this.flags = 0
    return this.torrentOffset >= 0
  }

  addPeers(chunk: Int32Array, at: number): void {
    const { peers4, peers6 } = this.table.store
    const detailed = (chunk[at]! & HAS_DETAILS_FLAG) !== 0
    let o = at + RECORD_HEADER_WORDS + chunk[at + 10]!
    for (let i = chunk[at + 8]!; i > 0; i--, o += wordsPerPeer(false, detailed))
      this.addPeer(peers4, chunk, o, 1, 0, detailed)
    for (let i = chunk[at + 9]!; i > 0; i--, o += wordsPerPeer(true, detailed))
      this.addPeer(peers6, chunk, o, 4, IPV6_SETS_OFFSET, detailed)
  }

  /**
   * Adds one peer from a backup record. `words` is the size of its address, and `first` is the offset of its
   * address family's leecher set in `peerSets`.
   */
  private addPeer(
    family: Family,
    chunk: Int32Array,
    o: number,
    words: number,
    first: number,
    detailed: boolean,
  ): void {
    const { store } = this.table
    const stateWord = chunk[o + words]!
    const age = stateWord & AGE_MASK
    if (age > this.lifetimeBuckets) return
    for (let i = 0; i < words; i++) {
      family.key[2 * i] = chunk[o + i]!
      family.key[2 * i + 1] = chunk[o + i]! >>> 16
    }
    family.key[2 * words] = stateWord >>> 16
    const unit = family.insert(this.peerSets, first + ((stateWord & SEEDER_MASK) !== 0 ? 2 : 0))
    if (unit < 0) {
      store.count('peers_refused_full')
      return
    }
    const q = unit * family.stride + family.keyLength
    family.units[q] = store.control[C_BUCKET]! - age
    family.units[q + 1] = chunk[o + words + 1]!
    family.units[q + 2] = chunk[o + words + 1]! >>> 16
    const kind =
      words === 1
        ? addressClass4(chunk[o]!)
        : addressClass6(chunk[o]!, chunk[o + 1]!, chunk[o + 2]!, chunk[o + 3]!)
    if (kind !== PUBLIC) this.flags = HAS_PRIVATE
    for (let i = 0; i < DETAIL_WORDS && family.details.length > 0; i++)
      family.details[unit * DETAIL_WORDS + i] = detailed ? chunk[o + words + 2 + i]! : 0
  }

  /** Replaces the torrent's current peers with the restored ones, under the swarm's seqlock. */
  finish(): void {
    const { torrentOffset, table, peerSets, chunk } = this
    if (torrentOffset < 0) return
    this.torrentOffset = -1
    const { store } = table
    const { torrents, peers4, peers6 } = store
    const old = new Int32Array(PEER_SETS_WORDS)
    table.beginWrite(torrentOffset)
    old.set(torrents.subarray(torrentOffset + T_LEECHERS, torrentOffset + T_LEECHERS + IPV6_SETS_OFFSET))
    torrents.set(peerSets.subarray(0, IPV6_SETS_OFFSET), torrentOffset + T_LEECHERS)
    this.swapInExtension(torrentOffset, old)
    torrents[torrentOffset + T_COMPLETED] = chunk[6]!
    torrents[torrentOffset + T_FLAGS] = this.flags
    // WebSocket peers are kept, because they are connected to this cluster.
    const e = store.extensionOffsetOf(torrentOffset)
    const empty = peerSets.every((word) => word === 0) && (e < 0 || !hasWebPeers(store, e))
    // If all its peers have expired under this cluster's settings, the swarm counts as empty from now on.
    const since = store.control[C_BUCKET]! - Math.max(0, chunk[7]! - 1)
    torrents[torrentOffset + T_EMPTY_SINCE] = empty ? (since & 0xffff) | 0x10000 : 0
    this.publish(torrentOffset)
    rebuildTagState(store, torrentOffset)
    table.endWrite(torrentOffset)
    for (let at = 0; at < PEER_SETS_WORDS; at += 2) (at < IPV6_SETS_OFFSET ? peers4 : peers6).clear(old, at)
    peerSets.fill(0)
    table.dropIfUnused(torrentOffset)
  }

  /**
   * Installs the restored IPv6 peers in the torrent's extension record, and clears its tag index and
   * dual-stack counts.
   */
  private swapInExtension(k: number, old: Int32Array): void {
    const { peerSets } = this
    const { store } = this.table
    const { extensions, peers6 } = store
    let e = store.extensionOffsetOf(k)
    if (e < 0 && peerSets.subarray(IPV6_SETS_OFFSET).some((word) => word !== 0)) e = store.ensureExtension(k)
    if (e < 0) {
      const before = peers6.inUse
      for (let at = IPV6_SETS_OFFSET; at < PEER_SETS_WORDS; at += 2) peers6.clear(peerSets, at)
      if (before > peers6.inUse) store.count('peers_refused_full', before - peers6.inUse)
      return
    }
    old.set(extensions.subarray(e, e + 4), IPV6_SETS_OFFSET)
    extensions.set(peerSets.subarray(IPV6_SETS_OFFSET), e)
    store.tags.clear(extensions, e + E_TAGS)
    for (const word of [E_DUAL_STACK_LEECHERS, E_DUAL_STACK_SEEDERS]) extensions[e + word] = 0
  }

  private publish(k: number): void {
    const { chunk } = this
    const { store } = this.table
    if (chunk[10] === 0) freePublication(store, k)
    else if (writePublication(store, k, chunk, RECORD_HEADER_WORDS)) {
      const at = (store.torrents[k + T_PUBLICATION]! - 1) * TORRENT_RECORD_WORDS
      store.publications[at + 6] = Math.max(0, store.publications[at + 6]! - chunk[11]!)
    } else {
      freePublication(store, k)
      store.count('publications_refused_full')
    }
  }
}
