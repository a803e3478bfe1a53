// Stores the torrent records of restore chunks (restore-chunks.ts) in a table. Readers keep running: a swarm
// is built beside the old one and swapped in under its seqlock, so only a very large one is ever seen with a
// part of its peers.

import { rebuildDualStackState } from '../peers/dual-stack.ts'
import { PeerLifetime } from '../peers/expiry.ts'
import { isAddressShared } from '../peers/shared-address.ts'
import type { TableWriter } from '../peers/table-writer.ts'
import { copyWords } from '../records/record.ts'
import type { ExportedPeer, ExportedTorrent } from '../records/restore-chunk.ts'
import { PEER_DETAILS, PEER_SETS } from '../records/torrent.ts'
import { classifyAddress, PUBLIC_ADDRESS } from '../table/address.ts'
import * as change from '../table/change.ts'
import { RECORDS_PER_ENTRY } from '../table/cluster-version.ts'
import { setOf, sizeOfPair } from '../table/peer-set.ts'
import { freePublication, writePublication } from '../table/publications.ts'
import type { Store } from '../table/store.ts'
import { forEachPeerOfRecord, infoHashOffsetOf, publicationOf, swarmRecordsOf } from './restore-chunks.ts'

/**
 * Builds the restored peer sets of one torrent at a time in free memory, and then swaps them with the current
 * ones.
 */
export class SwarmBuilder {
  /** The number of idle torrents whose completed count has found no room (peers/idle-torrents.ts). */
  lostCounts = 0
  /** The offset that the next torrent probably has in the table, or -1. */
  likelyOffset = -1
  private readonly table: TableWriter
  /** The PEER_SETS that are being built. After the swap, they are the old ones. */
  private readonly ipv4Sets = new Int32Array(PEER_SETS.wordCount)
  private readonly ipv6Sets = new Int32Array(PEER_SETS.wordCount)
  private readonly peerLifetime: PeerLifetime
  private readonly installsEarly: boolean
  private readonly isTableNew: boolean
  /** The torrent that is being built, and its first record. */
  private torrent: {
    readonly k: number
    readonly record: ExportedTorrent
    hasPrivatePeer: boolean
    hasSharedAddress: boolean
  } | null = null
  /** True if the current torrent was installed before its last record. */
  private isInstalledEarly = false

  /**
   * With `installsEarly`, a swarm that takes more than a step is swapped in after that step, and its other
   * peers are added one by one. Indexing their tags all at once would take too long. With `isTableNew`, the
   * table has only what this builder adds, which saves a lookup for each torrent.
   */
  constructor(
    table: TableWriter,
    { peerLifetime = new PeerLifetime(table.store), installsEarly = false, isTableNew = false } = {},
  ) {
    this.table = table
    this.peerLifetime = peerLifetime
    this.installsEarly = installsEarly
    this.isTableNew = isTableNew
  }

  /** True if the table has all that was added. Only then may anything else change it. */
  get isAllInstalled(): boolean {
    return this.torrent === null
  }

  /** Builds the torrents for whose first record `isDue` returns true. The chunk must not change afterward. */
  addChunk(chunk: Int32Array, isDue: (record: ExportedTorrent) => boolean, withPeers = true): void {
    for (const record of swarmRecordsOf(chunk)) this.addRecord(record, isDue, withPeers)
  }

  addRecord(record: ExportedTorrent, isDue: (record: ExportedTorrent) => boolean, withPeers = true): void {
    if (!record.isContinuation) {
      this.installRestoredSwarm()
      this.isInstalledEarly = false
      if (isDue(record)) this.beginTorrent(record)
    }
    if (this.isInstalledEarly) this.addToInstalledSwarm(record)
    if (!withPeers || this.torrent === null) return
    forEachPeerOfRecord(record, this.addPeer)
    this.isInstalledEarly =
      this.installsEarly && sizeOfPair(this.ipv4Sets, 0) + sizeOfPair(this.ipv6Sets, 0) >= RECORDS_PER_ENTRY
    if (this.isInstalledEarly) this.installRestoredSwarm()
  }

  /** Starts restoring one torrent from its backup record, unless the torrent table is full. */
  private beginTorrent(record: ExportedTorrent): void {
    const { table } = this
    const [{ words }, at] = [record.memory, infoHashOffsetOf(record)]
    const known = this.isTableNew ? -1 : table.store.findTorrentOffset(words, at, this.likelyOffset)
    const k = known >= 0 ? known : table.createTorrent(words, at)
    if (k < 0) table.store.incrementCounter('torrents_refused_full')
    else this.torrent = { k, record, hasPrivatePeer: false, hasSharedAddress: false }
  }

  private addToInstalledSwarm(record: ExportedTorrent): void {
    const { table } = this
    const k = table.store.findTorrentOffset(record.infoHash, 0)
    // It was deleted between two steps.
    if (k < 0) return
    forEachPeerOfRecord(record, (peer, v6, details) => {
      if (this.peerLifetime.isOver(peer.age)) return
      table.beginSwarmWrite(k)
      if (!importPeer(table, k, peer, v6, details)) table.store.incrementCounter('peers_refused_full')
      table.endSwarmWrite(k)
    })
    // Announces between the steps met only a part of the peers, so their completions may be false.
    table.beginSwarmWrite(k)
    restoreCountAndAge(table, k, record)
    table.endSwarmWrite(k)
  }

  private readonly addPeer = (peer: ExportedPeer, v6: boolean, details: number): void => {
    const { store } = this.table
    const { words } = peer.memory
    if (this.peerLifetime.isOver(peer.age)) return
    const family = store.peersOf(v6)
    family.setLookupEndpoint(words, peer.offset, peer.port)
    const sets = v6 ? this.ipv6Sets : this.ipv4Sets
    const at = setOf(0, peer.isSeeder)
    const unit = family.insertLookupKey(sets, at)
    if (unit < 0) {
      store.incrementCounter('peers_refused_full')
      return
    }
    family.writePeer(unit, store.currentTimeBucket - peer.age, peer.identityTag, words, details)
    if (classifyAddress(words, peer.offset, v6) !== PUBLIC_ADDRESS) this.torrent!.hasPrivatePeer = true
    this.torrent!.hasSharedAddress ||= isAddressShared(family, sets, at, unit)
  }

  /**
   * Replaces the torrent's current peers with the restored ones, under the swarm's seqlock. WebSocket peers
   * are kept, because they are connected to this cluster.
   */
  installRestoredSwarm(): void {
    if (this.torrent === null) return
    const { k, record, hasPrivatePeer, hasSharedAddress } = this.torrent
    this.torrent = null
    const { table, ipv4Sets, ipv6Sets } = this
    const { store } = table
    table.beginSwarmWrite(k)
    this.swapSets(k, false, ipv4Sets)
    const ipv6PeerCount = sizeOfPair(ipv6Sets, 0)
    if (ipv6PeerCount > 0) store.ensureExtensionRecord(k)
    if (store.extensionOffsetOf(k) >= 0) this.swapSets(k, true, ipv6Sets)
    else store.incrementCounter('peers_refused_full', ipv6PeerCount)
    store.editTorrent(k).hasPrivatePeer = hasPrivatePeer
    store.editTorrent(k).hasSharedAddress = hasSharedAddress
    restoreCountAndAge(table, k, record)
    restorePublication(store, k, record)
    rebuildDualStackState(store, k)
    table.endSwarmWrite(k)
    store.peers4.clearPair(ipv4Sets, 0)
    store.peers6.clearPair(ipv6Sets, 0)
    table.dropTorrentIfUnused(k)
    if (record.downloadCount > 0 && !store.torrentAt(k).isInUse) this.lostCounts++
  }

  private swapSets(k: number, v6: boolean, built: Int32Array): void {
    const { store } = this.table
    const [sets, pair] = [store.setsOf(v6), store.pairOffsetOf(k, v6)]
    for (let i = 0; i < built.length; i++) {
      const old = sets[pair + i]!
      sets[pair + i] = built[i]!
      built[i] = old
    }
  }
}

/** Gives the torrent `k`, which already has its peers, the download count and the age of a record. */
export function restoreCountAndAge(table: TableWriter, k: number, record: ExportedTorrent): void {
  const torrent = table.store.editTorrent(k)
  torrent.downloadCount = record.downloadCount
  torrent.isEmpty = false
  // If all its peers have expired under this cluster's settings, the swarm counts as empty from now on.
  table.noteIfEmpty(k, Math.max(0, record.emptyAge - 1))
}

/**
 * Gives the torrent `k` the publication of a record, or none. Returns false if it did not fit. The caller
 * must hold the swarm's seqlock.
 */
export function restorePublication(store: Store, k: number, record: ExportedTorrent): boolean {
  const publication = publicationOf(record)
  if (publication !== null && writePublication(store, k, publication, record.publicationAgeSeconds))
    return true
  freePublication(store, k)
  if (publication !== null) store.incrementCounter('publications_refused_full')
  return publication === null
}

const changeRecord = new Int32Array(change.CHANGE.wordCount)

/**
 * Stores a peer in the torrent `k` as a join would, through a change record without an info_hash. Returns
 * false if it did not fit. The caller must hold the swarm's seqlock.
 */
export function importPeer(
  table: TableWriter,
  k: number,
  peer: ExportedPeer,
  v6: boolean,
  details: number,
): boolean {
  const { words } = peer.memory
  const { word0, address } = change.CHANGE.offsets
  const { identityTag, peerId } = change.CHANGE_BODY.offsets
  changeRecord[word0] =
    change.word0For(peer.port, v6, peer.isSeeder) | (details < 0 ? 0 : change.HAS_PEER_DETAILS_FLAG)
  copyWords(words, peer.offset, changeRecord, address, change.addressWordCount(v6))
  const body = change.loggedBodyOffset(changeRecord, 0)
  changeRecord[body + identityTag] = peer.identityTag
  if (details >= 0) copyWords(words, details, changeRecord, body + peerId, PEER_DETAILS.wordCount)
  return table.importPeer(k, changeRecord, peer.age)
}
