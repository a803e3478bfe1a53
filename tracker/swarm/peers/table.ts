// Write side of the swarm table: stores, removes and refreshes peers. Only the state machine calls it, on the
// replica thread. It uses no clock and no randomness, so the same calls produce the same bytes. Every
// modification of a swarm happens under that swarm's seqlock. tracker/swarm/queries/announce.ts classifies
// requests before they are logged.

import { invariant } from '@skep/wire/invariant.ts'
import { Accounting } from '../accounting/accounting.ts'
import { identityTagOfRecord } from '../accounting/announce.ts'
import { encodePeerRefresh, peerSlotOfRefresh, REFRESH_IPV6_FLAG } from '../entries/refreshes.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { classifyIpv4Address, classifyIpv6Address, PUBLIC_ADDRESS } from '../table/address.ts'
import * as change from '../table/change.ts'
import { type PeerSetPool, peerSetSizeOf } from '../table/family.ts'
import * as layout from '../table/layout.ts'
import {
  freePublication,
  mayPublish,
  wasPublishedWithToken,
  writePublication,
} from '../table/publications.ts'
import { acquireSpinLock, type Store } from '../table/store.ts'
import {
  type FoundPeer,
  findPeerByTag,
  identityTagOf,
  registerIdentityTag,
  unregisterIdentityTag,
} from './dual-stack.ts'
import { hasPeerId, isOldEndpointOfClient } from './identity.ts'
import { writePasskeyDetail } from './passkey-detail.ts'
import { accountPeersOf } from './passkey-peers.ts'
import { allocateOwnerBit, ownerBitOf } from './socket-owners.ts'
import { addTorrentToIndex, removeTorrentFromIndex } from './torrent-index.ts'
import { isUncountedSeeder, markUncountedSeeder } from './uncounted-seeders.ts'
import { clearWebPeers, hasWebPeers, putWebPeer, removeOwner, removeStoredWebPeer } from './web-peers.ts'

const {
  COMPLETED_EVENT_FLAG,
  PEER_DETAIL_WORDS,
  HAS_PEER_DETAILS_FLAG,
  IPV6_FLAG,
  SEEDER_FLAG,
  WEBSOCKET_PEER_FLAG,
} = change
const {
  TIME_BUCKET_MS,
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_EXTENSION_FREE_LIST_OFFSET,
  CTRL_TORRENT_FREE_LIST_OFFSET,
  CTRL_TORRENT_HIGH_WATER_OFFSET,
  CTRL_TORRENT_COUNT_OFFSET,
  EXT_NEXT_FREE_OFFSET,
  EXT_IPV6_LEECHER_SET_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  EXT_TAG_INDEX_OFFSET,
  HAS_PRIVATE_IP_FLAG,
  TORRENT_RECORD_WORDS,
  TORRENT_DOWNLOAD_COUNT_OFFSET,
  TORRENT_EMPTY_SINCE_OFFSET,
  TORRENT_FLAGS_OFFSET,
  TORRENT_NEXT_FREE_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  TORRENT_METADATA_LINK_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TORRENT_SEQLOCK_OFFSET,
  TORRENT_IN_USE_OFFSET,
} = layout

/** How long an empty torrent is kept if it is published or has completed downloads, in milliseconds. */
const EMPTY_TORRENT_TTL_MS = 86_400_000

const NO_PEER_ID = new Int32Array(5)

export class TableWriter {
  declare readonly store: Store
  /**
   * The member, and the run of its process, whose batch is being applied. It owns the batch's WebSocket
   * peers.
   */
  batchMemberId = 0
  batchMemberIncarnation = 0
  /** Counts the chunks of hybrid torrents from other shards that this process has applied. */
  readonly hybridChunks = { imported: 0, rejected: 0 }
  declare readonly accounting: Accounting

  constructor(store: Store) {
    this.store = store
    this.accounting = new Accounting(
      store,
      accountPeersOf(store, (infoHash, tag) => this.evictByTag(infoHash, tag)),
    )
  }

  /**
   * Stores or updates the peer of the change record at words[at..] (tracker/swarm/table/change.ts). Does
   * nothing if the access lists, the passkey rules or the capacity forbid it. `guess` is the likely offset of
   * the torrent's record.
   */
  applyPutPeerRecord(words: Int32Array, at: number, guess = -1): void {
    const s = this.store
    const word0 = words[at]!
    const hash = at + ((word0 & IPV6_FLAG) !== 0 ? 5 : 2)
    if (s.hasActiveAccessList && !isTorrentAllowed(s, words, hash)) {
      this.store.incrementCounter('changes_denied')
      return
    }
    if (this.isPasskeyTagTaken(words, at, hash)) return
    // Accounting comes first, because the client's session must exist when its completion is counted.
    if (this.accounting.admit(words, at)) this.storePeer(words, at, hash, guess)
  }

  /** Stores the peer of a change record, unless the table is full. */
  private storePeer(words: Int32Array, at: number, hash: number, guess: number): void {
    let k = this.store.findTorrentOffset(words, hash, guess)
    if (k < 0) k = this.createTorrent(words, hash)
    if (k < 0) {
      this.store.incrementCounter('torrents_refused_full')
      return
    }
    this.beginSwarmWrite(k)
    if (!this.putPeer(k, words, at, hash)) {
      this.store.incrementCounter('peers_refused_full')
      if (this.isSwarmEmpty(k)) this.recordSwarmEmptySince(k)
    }
    this.endSwarmWrite(k)
    this.dropTorrentIfUnused(k)
  }

  /**
   * Applies the publication record at words[at..] (tracker/swarm/table/publications.ts). An existing
   * publication is replaced only by a token holder.
   */
  applyPublication(words: Int32Array, at: number): void {
    const s = this.store
    if (
      !mayPublish(s, wasPublishedWithToken(words, at)) ||
      (s.hasActiveAccessList && !isTorrentAllowed(s, words, at + 1))
    ) {
      s.incrementCounter('changes_denied')
      return
    }
    let k = s.findTorrentOffset(words, at + 1)
    if (
      k >= 0 &&
      s.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET] !== 0 &&
      !wasPublishedWithToken(words, at)
    ) {
      s.incrementCounter('duplicate_publications')
      return
    }
    if (k < 0) k = this.createTorrent(words, at + 1)
    if (k < 0) {
      s.incrementCounter('torrents_refused_full')
      return
    }
    this.beginSwarmWrite(k)
    s.incrementCounter(writePublication(s, k, words, at) ? 'publications' : 'publications_refused_full')
    if (this.isSwarmEmpty(k)) this.recordSwarmEmptySince(k)
    this.endSwarmWrite(k)
    this.dropTorrentIfUnused(k)
  }

  /**
   * Stores a peer that comes from another shard in the torrent `k`, whose seqlock the caller holds. `record`
   * is a change record in the log's format, and `age` is in time buckets. Returns false if the table is full.
   */
  importPeer(k: number, record: Int32Array, age: number): boolean {
    const s = this.store
    const v6 = (record[0]! & IPV6_FLAG) !== 0
    const joins = s.readCounter('joins')
    if (!this.putPeer(k, record, 0, v6 ? 5 : 2)) return false
    // The peer's join was counted by its previous shard.
    s.incrementCounter('joins', joins - s.readCounter('joins'))
    const family = this.loadLookupKey(record, 0)
    const set = this.peerSetOffset(v6 ? s.extensionOffsetOf(k) : k, v6, (record[0]! & SEEDER_FLAG) !== 0)
    const unit = family.findByLookupKey(v6 ? s.extensionRecords : s.torrentRecords, set)
    // Only the previous shard knows whether a seeder is uncounted, so its details replace the new mark.
    this.writePeerFields(family, unit, identityTagOf(family, unit), record, 0, v6 ? 5 : 2)
    family.unitUint16s[unit * family.uint16sPerUnit + family.uint16sPerKey] = s.currentTimeBucket - age
    return true
  }

  private putPeer(k: number, words: Int32Array, at: number, hash: number): boolean {
    const s = this.store
    if ((words[at]! & WEBSOCKET_PEER_FLAG) !== 0) {
      this.loadLookupKey(words, at)
      const owner = allocateOwnerBit(s, this.batchMemberId, this.batchMemberIncarnation)
      return putWebPeer(s, k, words, at, owner, () => this.countCompletion(k, words, at))
    }
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const base = v6 ? s.ensureExtensionRecord(k) : k
    if (base < 0) return false
    const family = this.loadLookupKey(words, at)
    const set = v6 ? s.extensionRecords : s.torrentRecords
    const seeder = (words[at]! & SEEDER_FLAG) !== 0
    let tag = identityTagOfRecord(words, at, hash)
    const target = this.peerSetOffset(base, v6, seeder)
    const other = this.peerSetOffset(base, v6, !seeder)
    let unit = family.findByLookupKey(set, target)
    const here = unit >= 0
    const old = here ? unit : family.findByLookupKey(set, other)
    const oldTag = old >= 0 ? identityTagOf(family, old) : 0
    let known = old >= 0
    let wasSeeder = known && here === seeder
    let wasCounted = wasSeeder && !isUncountedSeeder(family, old)
    const isCompletedEvent = (words[at]! & COMPLETED_EVENT_FLAG) !== 0
    if (here && oldTag === tag) {
      this.writePeerFields(family, unit, tag, words, at, hash)
      if (seeder && !wasCounted && !this.isCountedInFamily(k, !v6, tag)) {
        if (isCompletedEvent) this.countCompletion(k, words, at)
        else markUncountedSeeder(family, unit)
      }
      return true
    }
    if (known) unregisterIdentityTag(this.store, k, v6, oldTag, wasSeeder, family.hashStoredKey(old))
    if (tag !== 0 && oldTag !== tag) {
      const sameTag = findPeerByTag(s, k, v6, tag)
      if (sameTag !== null && !isOldEndpointOfClient(family, sameTag.peerSlot, words[at]!, words, hash + 6)) {
        // Two clients have the same identity tag. Keep both, and store the new one without a tag.
        tag = 0
        this.store.incrementCounter('tag_collisions')
      } else if (sameTag !== null) {
        if (!known) {
          wasSeeder = sameTag.seeder
          wasCounted = wasSeeder && !isUncountedSeeder(family, sameTag.peerSlot)
        }
        this.removeOldEndpoint(k, v6, family, tag, sameTag)
        known = true
      }
    }
    if (here)
      unit = family.findByLookupKey(set, target) // removing the moved peer may have shifted it
    else {
      unit = family.insertLookupKey(set, target)
      if (unit < 0) {
        if (old >= 0 && oldTag !== 0)
          registerIdentityTag(this.store, k, v6, oldTag, !seeder, family.hashLookupKey())
        return false
      }
      if (old >= 0) family.removeUnit(set, other, family.findByLookupKey(set, other))
      this.flagSwarmIfPrivateAddress(k, words, at)
    }
    this.writePeerFields(family, unit, tag, words, at, hash)
    const otherFamilySeeds = registerIdentityTag(this.store, k, v6, tag, seeder, family.hashStoredKey(unit))
    if (seeder && !wasCounted && !(otherFamilySeeds && this.isCountedInFamily(k, !v6, tag))) {
      // A stored leecher that becomes a seeder needs no event.
      if (isCompletedEvent || (known && !wasSeeder)) this.countCompletion(k, words, at)
      else markUncountedSeeder(family, unit)
    }
    if (!known) this.store.incrementCounter('joins')
    s.torrentRecords[k + TORRENT_EMPTY_SINCE_OFFSET] = 0
    return true
  }

  /** True if the client with this tag is a seeder in one address family, with no completion left to count. */
  private isCountedInFamily(k: number, v6: boolean, tag: number): boolean {
    const s = this.store
    const found = tag === 0 ? null : findPeerByTag(s, k, v6, tag)
    return found?.seeder === true && !isUncountedSeeder(v6 ? s.peers6 : s.peers4, found.peerSlot)
  }

  /** Updates the `downloaded` count (BEP 48) for the change record at words[at], unless it is a repeat. */
  private countCompletion(k: number, words: Int32Array, at: number): void {
    if (!this.accounting.claimCompletion(words, at)) return
    this.store.torrentRecords[k + TORRENT_DOWNLOAD_COUNT_OFFSET]!++
    this.store.incrementCounter('completions')
  }

  /**
   * True if a change record has a passkey, and a peer with another peer_id has its identity tag. The record
   * must then be ignored, because accounting finds and evicts a passkey's peers by their tags.
   */
  private isPasskeyTagTaken(words: Int32Array, at: number, hash: number): boolean {
    const s = this.store
    const k = this.isIdentifiedByPasskey(words[at]!) ? s.findTorrentOffset(words, hash) : -1
    for (let i = 0; k >= 0 && i < 2; i++) {
      const found = findPeerByTag(s, k, i === 1, identityTagOfRecord(words, at, hash))
      const family = i === 1 ? s.peers6 : s.peers4
      if (found === null || hasPeerId(family, found.peerSlot, words, hash + 6)) continue
      // A peer has no peer_id if it came from a shard or a backup without peer details.
      if (hasPeerId(family, found.peerSlot, NO_PEER_ID, 0)) continue
      s.incrementCounter('tag_collisions')
      return true
    }
    return false
  }

  /** True if the identity tag alone identifies the client of a change record, wherever it announces from. */
  private isIdentifiedByPasskey(word0: number): boolean {
    return (word0 & change.HAS_PASSKEY_FLAG) !== 0
  }

  /** Removes the old entry of a client that has moved to the endpoint in `family.lookupKey`. */
  private removeOldEndpoint(k: number, v6: boolean, family: PeerSetPool, tag: number, from: FoundPeer): void {
    unregisterIdentityTag(this.store, k, v6, tag, from.seeder, family.hashStoredKey(from.peerSlot))
    const set = v6 ? this.store.extensionRecords : this.store.torrentRecords
    const base = v6 ? this.store.extensionOffsetOf(k) : k
    family.removeUnit(set, this.peerSetOffset(base, v6, from.seeder), from.peerSlot)
    this.store.incrementCounter('moves')
  }

  private writePeerFields(
    family: PeerSetPool,
    unit: number,
    tag: number,
    words: Int32Array,
    at: number,
    hash: number,
  ): void {
    family.copyBeforeWrite(unit, 1)
    const u = family.unitUint16s
    const q = unit * family.uint16sPerUnit + family.uint16sPerKey
    u[q] = this.store.controlWords[CTRL_TIME_BUCKET_OFFSET]!
    u[q + 1] = tag
    u[q + 2] = tag >>> 16
    if (family.peerDetailWords.length === 0) return
    const has = (words[at]! & HAS_PEER_DETAILS_FLAG) !== 0
    for (let i = 0; i < PEER_DETAIL_WORDS; i++)
      family.peerDetailWords[unit * 12 + i] = has ? words[hash + 6 + i]! : 0
    writePasskeyDetail(family, unit, words, at, hash)
  }

  /** Removes the peer of a record with event `stopped`. */
  applyLeaveRecord(words: Int32Array, at: number): void {
    const hash = at + ((words[at]! & IPV6_FLAG) !== 0 ? 5 : 2)
    if (this.isPasskeyTagTaken(words, at, hash)) return
    this.removeStoppedPeer(words, at, hash)
    this.accounting.recordStop(words, at)
  }

  private removeStoppedPeer(words: Int32Array, at: number, hash: number): void {
    const s = this.store
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const k = s.findTorrentOffset(words, hash)
    if (k < 0) return
    const base = v6 ? s.extensionOffsetOf(k) : k
    if (base < 0) return
    const family = this.loadLookupKey(words, at)
    if ((words[at]! & WEBSOCKET_PEER_FLAG) !== 0) {
      this.removeWebPeer(k, base, words, at)
      return
    }
    const set = v6 ? s.extensionRecords : s.torrentRecords
    let known = false
    for (const seeder of [true, false]) {
      const setAt = this.peerSetOffset(base, v6, seeder)
      const unit = family.findByLookupKey(set, setAt)
      if (unit < 0) continue
      known = true
      this.removeLeavingPeer(k, v6, seeder, unit)
    }
    if (!known) this.stopAtOldEndpoint(k, family, words, at, hash)
    this.dropTorrentIfUnused(k)
  }

  private removeWebPeer(k: number, e: number, words: Int32Array, at: number): void {
    const s = this.store
    const gone = removeOwner(s, e, words, at, ownerBitOf(s, this.batchMemberId, this.batchMemberIncarnation))
    if (gone === null) return
    this.beginSwarmWrite(k)
    removeStoredWebPeer(s, e, gone.seeder, gone.unit)
    if (this.isSwarmEmpty(k)) this.recordSwarmEmptySince(k)
    this.endSwarmWrite(k)
    s.incrementCounter('leaves')
    this.dropTorrentIfUnused(k)
  }

  private removeLeavingPeer(k: number, v6: boolean, seeder: boolean, unit: number): void {
    this.beginSwarmWrite(k)
    this.removePeer(k, v6, seeder, unit)
    this.endSwarmWrite(k)
    this.store.incrementCounter('leaves')
  }

  /** Removes a client that moved and sent `stopped` before any other announce from its new endpoint. */
  private stopAtOldEndpoint(
    k: number,
    family: PeerSetPool,
    words: Int32Array,
    at: number,
    hash: number,
  ): void {
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const tag = identityTagOfRecord(words, at, hash)
    const sameTag = tag === 0 ? null : findPeerByTag(this.store, k, v6, tag)
    if (sameTag !== null && isOldEndpointOfClient(family, sameTag.peerSlot, words[at]!, words, hash + 6))
      this.removeLeavingPeer(k, v6, sameTag.seeder, sameTag.peerSlot)
  }

  /**
   * Evicts the IPv4 and IPv6 peers with this identity tag from the torrent.
   * WebSocket peers are removed by the replica that holds their connection.
   */
  private evictByTag(infoHash: Int32Array, tag: number): void {
    const k = this.store.findTorrentOffset(infoHash, 0)
    if (k < 0) return
    for (const v6 of [false, true]) {
      const found = findPeerByTag(this.store, k, v6, tag)
      if (found !== null) this.removeLeavingPeer(k, v6, found.seeder, found.peerSlot)
    }
    this.dropTorrentIfUnused(k)
  }

  /**
   * Renews the timestamp of the peer that an encoded refresh refers to (tracker/swarm/entries/refreshes.ts).
   * The refresh is dropped if the peer is no longer at that table position. Its next announce makes up for
   * that, because a peer lives for at least two intervals.
   */
  refreshPeerTimestamp(word: number): void {
    const family = (word & REFRESH_IPV6_FLAG) !== 0 ? this.store.peers6 : this.store.peers4
    const unit = peerSlotOfRefresh(family, word)
    if (unit >= family.pageAllocator.pageHighWaterMark * 64 || encodePeerRefresh(family, unit) !== word) {
      this.store.incrementCounter('stale_refreshes')
      return
    }
    family.copyBeforeWrite(unit, 1)
    family.unitUint16s[unit * family.uint16sPerUnit + family.uint16sPerKey] =
      this.store.controlWords[CTRL_TIME_BUCKET_OFFSET]!
    this.store.incrementCounter('refreshes')
  }

  /** Removes a peer. The caller must hold the swarm's seqlock. */
  removePeer(k: number, v6: boolean, seeder: boolean, unit: number): void {
    const family = v6 ? this.store.peers6 : this.store.peers4
    const tag = identityTagOf(family, unit)
    if (tag !== 0) unregisterIdentityTag(this.store, k, v6, tag, seeder, family.hashStoredKey(unit))
    const set = v6 ? this.store.extensionRecords : this.store.torrentRecords
    family.removeUnit(set, this.peerSetOffset(v6 ? this.store.extensionOffsetOf(k) : k, v6, seeder), unit)
    if (this.isSwarmEmpty(k)) this.recordSwarmEmptySince(k)
  }

  peerSetOffset(base: number, v6: boolean, seeder: boolean): number {
    if (v6) return base + (seeder ? EXT_IPV6_SEEDER_SET_OFFSET : EXT_IPV6_LEECHER_SET_OFFSET)
    return base + (seeder ? IPV4_SEEDER_SET_OFFSET : IPV4_LEECHER_SET_OFFSET)
  }

  /**
   * Copies a change record's address and port into the `lookupKey` of the IPv4 or IPv6 peer pool, and returns
   * that pool.
   */
  private loadLookupKey(words: Int32Array, at: number): PeerSetPool {
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const family = v6 ? this.store.peers6 : this.store.peers4
    const n = v6 ? 4 : 1
    for (let i = 0; i < n; i++) {
      family.lookupKey[2 * i] = words[at + 1 + i]!
      family.lookupKey[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    family.lookupKey[2 * n] = words[at]! >>> 16
    return family
  }

  /** Creates an empty torrent and returns its offset, or -1 if the table is full. */
  createTorrent(words: Int32Array, hash: number): number {
    const s = this.store
    const c = s.controlWords
    let number = c[CTRL_TORRENT_FREE_LIST_OFFSET]! - 1
    if (number >= 0)
      c[CTRL_TORRENT_FREE_LIST_OFFSET] =
        s.torrentRecords[number * TORRENT_RECORD_WORDS + TORRENT_NEXT_FREE_OFFSET]!
    else {
      number = c[CTRL_TORRENT_HIGH_WATER_OFFSET]!
      if (number >= s.limits.torrents) return -1
      c[CTRL_TORRENT_HIGH_WATER_OFFSET] = number + 1
    }
    const k = number * TORRENT_RECORD_WORDS
    invariant(s.torrentRecords[k + TORRENT_IN_USE_OFFSET] === 0, 'a new torrent gets a free record', k)
    this.beginSwarmWrite(k)
    for (let i = 0; i < 5; i++) s.torrentRecords[k + i] = words[hash + i]!
    for (let i = TORRENT_DOWNLOAD_COUNT_OFFSET; i < TORRENT_RECORD_WORDS; i++) s.torrentRecords[k + i] = 0
    s.torrentRecords[k + TORRENT_IN_USE_OFFSET] = 1
    c[CTRL_TORRENT_COUNT_OFFSET]!++
    this.endSwarmWrite(k)
    addTorrentToIndex(s, number + 1)
    return k
  }

  isSwarmEmpty(k: number): boolean {
    const T = this.store.torrentRecords
    const e = this.store.extensionOffsetOf(k)
    const v4 =
      peerSetSizeOf(T[k + IPV4_LEECHER_SET_OFFSET + 1]!) + peerSetSizeOf(T[k + IPV4_SEEDER_SET_OFFSET + 1]!)
    if (v4 > 0 || e < 0) return v4 === 0
    const E = this.store.extensionRecords
    return (
      peerSetSizeOf(E[e + EXT_IPV6_LEECHER_SET_OFFSET + 1]!) +
        peerSetSizeOf(E[e + EXT_IPV6_SEEDER_SET_OFFSET + 1]!) ===
        0 && !hasWebPeers(this.store, e)
    )
  }

  recordSwarmEmptySince(k: number): void {
    this.store.torrentRecords[k + TORRENT_EMPTY_SINCE_OFFSET] =
      this.store.controlWords[CTRL_TIME_BUCKET_OFFSET]! | 0x10000
  }

  /**
   * Drops an empty torrent. One that is published or has completed downloads is kept for
   * EMPTY_TORRENT_TTL_MS.
   */
  dropTorrentIfUnused(k: number): void {
    const s = this.store
    const since = s.torrentRecords[k + TORRENT_EMPTY_SINCE_OFFSET]!
    if (since === 0) return
    const age = (s.controlWords[CTRL_TIME_BUCKET_OFFSET]! - since) & 0xffff
    const kept =
      s.torrentRecords[k + TORRENT_DOWNLOAD_COUNT_OFFSET]! > 0 ||
      s.torrentRecords[k + TORRENT_METADATA_LINK_OFFSET] !== 0
    if (kept && age * TIME_BUCKET_MS < EMPTY_TORRENT_TTL_MS && !this.isTorrentDenied(k)) return
    this.dropTorrent(k)
  }

  /** Removes a torrent and frees everything that it holds. */
  dropTorrent(k: number): void {
    const s = this.store
    invariant(s.torrentRecords[k + TORRENT_IN_USE_OFFSET] === 1, 'a torrent is dropped once', k)
    this.beginSwarmWrite(k)
    removeTorrentFromIndex(s, k / TORRENT_RECORD_WORDS + 1)
    const e = s.extensionOffsetOf(k)
    for (const at of [IPV4_LEECHER_SET_OFFSET, IPV4_SEEDER_SET_OFFSET])
      s.peers4.clearSet(s.torrentRecords, k + at)
    if (e >= 0) {
      for (const at of [EXT_IPV6_LEECHER_SET_OFFSET, EXT_IPV6_SEEDER_SET_OFFSET])
        s.peers6.clearSet(s.extensionRecords, e + at)
      clearWebPeers(s, e)
      s.identityTags.clearSet(s.extensionRecords, e + EXT_TAG_INDEX_OFFSET)
      s.extensionRecords[e + EXT_NEXT_FREE_OFFSET] = s.controlWords[CTRL_EXTENSION_FREE_LIST_OFFSET]!
      s.controlWords[CTRL_EXTENSION_FREE_LIST_OFFSET] = e / TORRENT_RECORD_WORDS + 1
    }
    freePublication(s, k)
    s.torrentRecords.fill(0, k, k + TORRENT_SEQLOCK_OFFSET)
    s.torrentRecords.fill(0, k + TORRENT_DOWNLOAD_COUNT_OFFSET, k + TORRENT_RECORD_WORDS)
    s.torrentRecords[k + TORRENT_NEXT_FREE_OFFSET] = s.controlWords[CTRL_TORRENT_FREE_LIST_OFFSET]!
    s.controlWords[CTRL_TORRENT_FREE_LIST_OFFSET] = k / TORRENT_RECORD_WORDS + 1
    s.controlWords[CTRL_TORRENT_COUNT_OFFSET]!--
    this.endSwarmWrite(k)
  }

  private isTorrentDenied(k: number): boolean {
    return this.store.hasActiveAccessList && !isTorrentAllowed(this.store, this.store.torrentRecords, k)
  }

  /** Flags a swarm that has a non-public address, so that responses to public clients filter its peers. */
  private flagSwarmIfPrivateAddress(k: number, words: Int32Array, at: number): void {
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const kind = v6
      ? classifyIpv6Address(words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!)
      : classifyIpv4Address(words[at + 1]!)
    if (kind !== PUBLIC_ADDRESS) this.store.torrentRecords[k + TORRENT_FLAGS_OFFSET]! |= HAS_PRIVATE_IP_FLAG
  }

  /** Takes the swarm's seqlock for writing. Readers discard what they read until `endSwarmWrite`. */
  beginSwarmWrite(k: number): void {
    const s = this.store
    s.regions.torrents.copyBeforeWrite(k, TORRENT_RECORD_WORDS)
    const e = s.extensionOffsetOf(k)
    if (e >= 0) s.copyExtensionBeforeWrite(e)
    s.saveSwarmCountsBeforeWrite(k)
    if (s.buffers.hasStrongMemoryOrder) Atomics.add(s.torrentRecords, k + TORRENT_SEQLOCK_OFFSET, 1)
    else acquireSpinLock(s.torrentRecords, k + TORRENT_SEQLOCK_OFFSET)
  }

  endSwarmWrite(k: number): void {
    const T = this.store.torrentRecords
    Atomics.store(T, k + TORRENT_SEQLOCK_OFFSET, (T[k + TORRENT_SEQLOCK_OFFSET]! + 1) & 0x3fffffff)
  }
}
