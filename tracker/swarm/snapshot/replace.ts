// Replaces a table's swarms with those in restore chunks (restore-chunks.ts), in one log entry and
// identically on every member. Readers keep running: each swarm is built beside the old one and swapped in
// under its seqlock, so none is ever seen half built. Peer ages are relative to this cluster's clock. Peers
// that have expired under its settings and torrents that its access lists deny are skipped. Restored peers
// get their accounts and live sessions back. No other state is changed.

import { startRevocationSweep } from '../credentials/record-writer.ts'
import { rebuildDualStackState } from '../peers/dual-stack.ts'
import { lifetimeBuckets } from '../peers/expiry.ts'
import type { TableWriter } from '../peers/table.ts'
import { hasWebPeers } from '../peers/web-peers.ts'
import { EXPORTED_ACCOUNT } from '../records/accounting.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { classifyIpv4Address, classifyIpv6Address, PUBLIC_ADDRESS } from '../table/address.ts'
import { PEER_DETAIL_WORDS } from '../table/change.ts'
import type { PeerSetPool } from '../table/family.ts'
import {
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_TORRENT_HIGH_WATER_OFFSET,
  EXT_DUAL_STACK_LEECHERS_OFFSET,
  EXT_DUAL_STACK_SEEDERS_OFFSET,
  EXT_TAG_INDEX_OFFSET,
  HAS_PRIVATE_IP_FLAG,
  IPV4_LEECHER_SET_OFFSET,
  TORRENT_DOWNLOAD_COUNT_OFFSET,
  TORRENT_EMPTY_SINCE_OFFSET,
  TORRENT_FLAGS_OFFSET,
  TORRENT_IN_USE_OFFSET,
  TORRENT_METADATA_LINK_OFFSET,
  TORRENT_RECORD_WORDS,
  UNITS_PER_PAGE,
} from '../table/layout.ts'
import { freePublication, writePublication } from '../table/publications.ts'
import type { Store } from '../table/store.ts'
import {
  ACCOUNTS_CHUNK_MARKER,
  CONTINUES_TORRENT_FLAG,
  forEachPeerOfRecord,
  loadPeerLookupKey,
  PEER_AGE_MASK,
  RECORD_HEADER_WORDS,
  SEEDER_MASK,
  torrentRecordWordCount,
} from './restore-chunks.ts'

/**
 * A backup is restored in one pass if the current and the restored peers together fill at most this fraction
 * of the capacity. Otherwise the swarms that shrink are restored in a first pass.
 */
const MAX_FILL_FOR_ONE_PASS_RESTORE = 0.7
/**
 * Size of the descriptors of a swarm's four peer sets (leechers and seeders for IPv4, then for IPv6), with
 * two words each.
 */
const PEER_SET_DESCRIPTORS_WORDS = 8
const IPV6_SETS_OFFSET = 4

/**
 * Replaces all swarms. Each call of `chunks` must iterate from the first chunk. The chunks were validated
 * before they were proposed (restore-chunks.ts). Returns how many torrents, peers and publications did not
 * fit.
 */
export function replaceSwarms(table: TableWriter, chunks: () => Iterable<Int32Array>): number {
  let shortfall = buildSwarms(table, chunks)
  if (shortfall > 0) {
    // The old swarms were in the way. Without them, the table has as much room as in the trial (trial.ts).
    buildSwarms(table, () => [])
    shortfall = buildSwarms(table, chunks)
  }
  table.accounting.accounts.rebuildLastLines()
  // The backup may have peers of passkeys that were revoked after it was taken.
  startRevocationSweep(table.store)
  table.store.incrementCounter('restores')
  return shortfall
}

function buildSwarms(table: TableWriter, chunks: () => Iterable<Int32Array>): number {
  const refusalsBefore = refusalCountOf(table.store)
  const plan = new RestorePlan(table)
  for (const chunk of chunks()) {
    forEachRecord(chunk, (at) => plan.countPeersOfBackupRecord(chunk, at))
    const accounts = chunk[0] === ACCOUNTS_CHUNK_MARKER ? EXPORTED_ACCOUNT.decodeAll(chunk.subarray(1)) : []
    table.accounting.accounts.importAccounts(accounts.filter(({ infoHash }) => plan.isRestored(infoHash, 0)))
  }
  plan.dropTorrentsNotInBackup()
  // If space is short, restore the swarms that shrink first, to make room for those that grow.
  for (const growing of plan.fitsInSinglePass ? [null] : [false, true]) {
    const builder = new SwarmBuilder(table)
    for (const chunk of chunks())
      builder.addChunk(chunk, (at) => plan.claimTorrentForThisPass(chunk, at, growing))
    builder.installRestoredSwarm()
  }
  return refusalCountOf(table.store) - refusalsBefore
}

export const RESTORED_PARTS = ['torrent', 'peer', 'publication'] as const

function refusalCountOf(store: Store): number {
  return RESTORED_PARTS.reduce((sum, part) => sum + store.readCounter(`${part}s_refused_full`), 0)
}

function forEachRecord(chunk: Int32Array, visit: (at: number) => void): void {
  if (chunk[0] === ACCOUNTS_CHUNK_MARKER) return
  for (let at = 0; at < chunk.length; at += torrentRecordWordCount(chunk, at)) visit(at)
}

/** The plan of a restore: which torrents it contains, and how many peers each will have. */
class RestorePlan {
  private readonly table: TableWriter
  /**
   * For each existing torrent record, the number of peers that it has in the backup, plus 1. It is 0 if the
   * torrent is not in the backup or has already been restored.
   */
  private readonly restoredPeerCountsPlusOne: Uint32Array
  private readonly addedByFamily = [0, 0]
  private lastTorrentNumber = -1
  private readonly routes: ShardRoutes

  constructor(table: TableWriter) {
    this.routes = new ShardRoutes(table.store)
    this.table = table
    this.restoredPeerCountsPlusOne = new Uint32Array(
      table.store.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]!,
    )
  }

  /** False if the access lists deny the info_hash at chunk[hash], or it belongs to another shard. */
  isRestored(chunk: Int32Array, hash: number): boolean {
    return isTorrentAllowed(this.table.store, chunk, hash) && this.routes.servesInfoHash(chunk, hash)
  }

  countPeersOfBackupRecord(chunk: Int32Array, at: number): void {
    const { store } = this.table
    if (!this.isRestored(chunk, at + 1)) return
    this.addedByFamily[0]! += chunk[at + 8]!
    this.addedByFamily[1]! += chunk[at + 9]!
    if ((chunk[at]! & CONTINUES_TORRENT_FLAG) === 0) {
      const k = store.findTorrentOffset(chunk, at + 1)
      this.lastTorrentNumber = k < 0 ? -1 : k / TORRENT_RECORD_WORDS
      if (k >= 0) this.restoredPeerCountsPlusOne[this.lastTorrentNumber] = 1
    }
    if (this.lastTorrentNumber >= 0)
      this.restoredPeerCountsPlusOne[this.lastTorrentNumber]! += chunk[at + 8]! + chunk[at + 9]!
  }

  dropTorrentsNotInBackup(): void {
    const { torrentRecords } = this.table.store
    for (let number = 0; number < this.restoredPeerCountsPlusOne.length; number++)
      if (
        this.restoredPeerCountsPlusOne[number] === 0 &&
        torrentRecords[number * TORRENT_RECORD_WORDS + TORRENT_IN_USE_OFFSET] === 1
      )
        this.table.dropTorrent(number * TORRENT_RECORD_WORDS)
  }

  get fitsInSinglePass(): boolean {
    const { peers4, peers6, limits } = this.table.store
    const { pages4, pages6 } = limits
    const room = (family: PeerSetPool, added: number, pages: number): boolean =>
      family.storedPeerOrTagCount + added <= pages * UNITS_PER_PAGE * MAX_FILL_FOR_ONE_PASS_RESTORE
    return room(peers4, this.addedByFamily[0]!, pages4) && room(peers6, this.addedByFamily[1]!, pages6)
  }

  /**
   * True if the torrent is to be restored in this pass, which happens once per torrent. With two passes,
   * swarms that shrink are restored first (`growing` is false). `growing` is null if there is only one pass.
   */
  claimTorrentForThisPass(chunk: Int32Array, at: number, growing: boolean | null): boolean {
    const { store } = this.table
    if (!this.isRestored(chunk, at + 1)) return false
    const k = store.findTorrentOffset(chunk, at + 1)
    if (k < 0) return growing !== false
    const number = k / TORRENT_RECORD_WORDS
    const peers = (this.restoredPeerCountsPlusOne[number] ?? 0) - 1
    if (peers < 0) return false
    if (growing === false && peers > store.seederCountOf(k) + store.leecherCountOf(k)) return false
    this.restoredPeerCountsPlusOne[number] = 0
    return true
  }
}

/**
 * Builds the restored peer sets of one torrent at a time in free memory, and then swaps them with the current
 * ones.
 */
export class SwarmBuilder {
  private readonly table: TableWriter
  private readonly restoredPeerSets = new Int32Array(PEER_SET_DESCRIPTORS_WORDS)
  private readonly peerLifetimeBuckets: number
  /** Record offset of the torrent being built, or -1. */
  private torrentOffset = -1
  /** The header and published metadata from the first backup record of the torrent being restored. */
  private torrentHeaderWords = new Int32Array(0)
  private torrentFlags = 0

  constructor(table: TableWriter) {
    this.table = table
    this.peerLifetimeBuckets = lifetimeBuckets(table.store)
  }

  /** Builds the torrents of a chunk for whose first record `isDue` returns true. */
  addChunk(chunk: Int32Array, isDue: (at: number) => boolean, withPeers = true): void {
    forEachRecord(chunk, (at) => {
      if ((chunk[at]! & CONTINUES_TORRENT_FLAG) === 0) {
        this.installRestoredSwarm()
        if (isDue(at)) this.beginTorrent(chunk, at)
      }
      if (withPeers && this.torrentOffset >= 0)
        forEachPeerOfRecord(chunk, at, (peer, v6, detailed) => this.addPeer(chunk, peer, v6, detailed))
    })
  }

  /** Starts restoring one torrent from its backup record, unless the torrent table is full. */
  private beginTorrent(chunk: Int32Array, at: number): void {
    const { table } = this
    const known = table.store.findTorrentOffset(chunk, at + 1)
    this.torrentOffset = known >= 0 ? known : table.createTorrent(chunk, at + 1)
    if (this.torrentOffset < 0) table.store.incrementCounter('torrents_refused_full')
    this.torrentHeaderWords = chunk.slice(at, at + RECORD_HEADER_WORDS + chunk[at + 10]!)
    this.torrentFlags = 0
  }

  /** Adds the peer at chunk[o..]. */
  private addPeer(chunk: Int32Array, o: number, v6: boolean, detailed: boolean): void {
    const { store } = this.table
    const words = v6 ? 4 : 1
    const stateWord = chunk[o + words]!
    const age = stateWord & PEER_AGE_MASK
    if (age > this.peerLifetimeBuckets) return
    const family = loadPeerLookupKey(store, chunk, o, v6)
    const unit = family.insertLookupKey(
      this.restoredPeerSets,
      (v6 ? IPV6_SETS_OFFSET : 0) + ((stateWord & SEEDER_MASK) !== 0 ? 2 : 0),
    )
    if (unit < 0) {
      store.incrementCounter('peers_refused_full')
      return
    }
    const q = unit * family.uint16sPerUnit + family.uint16sPerKey
    family.unitUint16s[q] = store.controlWords[CTRL_TIME_BUCKET_OFFSET]! - age
    family.unitUint16s[q + 1] = chunk[o + words + 1]!
    family.unitUint16s[q + 2] = chunk[o + words + 1]! >>> 16
    const kind =
      words === 1
        ? classifyIpv4Address(chunk[o]!)
        : classifyIpv6Address(chunk[o]!, chunk[o + 1]!, chunk[o + 2]!, chunk[o + 3]!)
    if (kind !== PUBLIC_ADDRESS) this.torrentFlags = HAS_PRIVATE_IP_FLAG
    for (let i = 0; i < PEER_DETAIL_WORDS && family.peerDetailWords.length > 0; i++)
      family.peerDetailWords[unit * PEER_DETAIL_WORDS + i] = detailed ? chunk[o + words + 2 + i]! : 0
  }

  /** Replaces the torrent's current peers with the restored ones, under the swarm's seqlock. */
  installRestoredSwarm(): void {
    const { torrentOffset, table, restoredPeerSets, torrentHeaderWords } = this
    if (torrentOffset < 0) return
    this.torrentOffset = -1
    const { store } = table
    const { torrentRecords, peers4, peers6 } = store
    const old = new Int32Array(PEER_SET_DESCRIPTORS_WORDS)
    table.beginSwarmWrite(torrentOffset)
    old.set(
      torrentRecords.subarray(
        torrentOffset + IPV4_LEECHER_SET_OFFSET,
        torrentOffset + IPV4_LEECHER_SET_OFFSET + IPV6_SETS_OFFSET,
      ),
    )
    torrentRecords.set(
      restoredPeerSets.subarray(0, IPV6_SETS_OFFSET),
      torrentOffset + IPV4_LEECHER_SET_OFFSET,
    )
    this.installRestoredIpv6Peers(torrentOffset, old)
    torrentRecords[torrentOffset + TORRENT_DOWNLOAD_COUNT_OFFSET] = torrentHeaderWords[6]!
    torrentRecords[torrentOffset + TORRENT_FLAGS_OFFSET] = this.torrentFlags
    // WebSocket peers are kept, because they are connected to this cluster.
    const e = store.extensionOffsetOf(torrentOffset)
    const empty = restoredPeerSets.every((word) => word === 0) && (e < 0 || !hasWebPeers(store, e))
    // If all its peers have expired under this cluster's settings, the swarm counts as empty from now on.
    const since = store.controlWords[CTRL_TIME_BUCKET_OFFSET]! - Math.max(0, torrentHeaderWords[7]! - 1)
    torrentRecords[torrentOffset + TORRENT_EMPTY_SINCE_OFFSET] = empty ? (since & 0xffff) | 0x10000 : 0
    restorePublication(store, torrentOffset, torrentHeaderWords)
    rebuildDualStackState(store, torrentOffset)
    table.endSwarmWrite(torrentOffset)
    for (let at = 0; at < PEER_SET_DESCRIPTORS_WORDS; at += 2)
      (at < IPV6_SETS_OFFSET ? peers4 : peers6).clearSet(old, at)
    restoredPeerSets.fill(0)
    table.dropTorrentIfUnused(torrentOffset)
  }

  /**
   * Installs the restored IPv6 peers in the torrent's extension record, and clears its tag index and
   * dual-stack counts.
   */
  private installRestoredIpv6Peers(k: number, old: Int32Array): void {
    const { restoredPeerSets } = this
    const { store } = this.table
    const { extensionRecords, peers6 } = store
    let e = store.extensionOffsetOf(k)
    if (e < 0 && restoredPeerSets.subarray(IPV6_SETS_OFFSET).some((word) => word !== 0))
      e = store.ensureExtensionRecord(k)
    if (e < 0) {
      const before = peers6.storedPeerOrTagCount
      for (let at = IPV6_SETS_OFFSET; at < PEER_SET_DESCRIPTORS_WORDS; at += 2)
        peers6.clearSet(restoredPeerSets, at)
      if (before > peers6.storedPeerOrTagCount)
        store.incrementCounter('peers_refused_full', before - peers6.storedPeerOrTagCount)
      return
    }
    old.set(extensionRecords.subarray(e, e + 4), IPV6_SETS_OFFSET)
    extensionRecords.set(restoredPeerSets.subarray(IPV6_SETS_OFFSET), e)
    store.identityTags.clearSet(extensionRecords, e + EXT_TAG_INDEX_OFFSET)
    for (const word of [EXT_DUAL_STACK_LEECHERS_OFFSET, EXT_DUAL_STACK_SEEDERS_OFFSET])
      extensionRecords[e + word] = 0
  }
}

/**
 * Gives the torrent `k` the publication of the restore record at the start of `record`, or none. Returns
 * false if it did not fit. The caller must hold the swarm's seqlock.
 */
export function restorePublication(store: Store, k: number, record: Int32Array): boolean {
  if (record[10] !== 0 && writePublication(store, k, record, RECORD_HEADER_WORDS)) {
    const at = (store.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET]! - 1) * TORRENT_RECORD_WORDS
    store.publicationBlocks[at + 6] = Math.max(0, store.publicationBlocks[at + 6]! - record[11]!)
    return true
  }
  freePublication(store, k)
  if (record[10] !== 0) store.incrementCounter('publications_refused_full')
  return record[10] === 0
}
