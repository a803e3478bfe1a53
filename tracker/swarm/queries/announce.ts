// Read side of an announce: decides whether it needs a change and builds the response, without allocating or
// modifying the table. An announce with an event is always a change, because only applying the log can show
// that it has no effect. Readers run concurrently with the writer under a per-swarm seqlock: a read is valid
// only if the swarm's sequence number was even and did not change.
//
// A leave is a change even if its torrent is denied, because this replica's access lists can be behind too.
//
// Throughout, `k` is the offset of the torrent's record, and `e` that of its extension record, which has the
// IPv6 peer sets. Each is negative if there is no such record.

import { AccountFinder } from '../accounting/account-finder.ts'
import { reportsBytes } from '../accounting/announce.ts'
import { peekCredential } from '../credentials/credentials.ts'
import { encodePeerRefresh } from '../entries/refreshes.ts'
import { identityTagOf } from '../peers/dual-stack.ts'
import { hasPeerId } from '../peers/identity.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { classifyIpv4Address, classifyIpv6Address, PUBLIC_ADDRESS } from '../table/address.ts'
import * as change from '../table/change.ts'
import { peerSetSizeOf } from '../table/family.ts'
import * as layout from '../table/layout.ts'
import { acquireSpinLock, type Store } from '../table/store.ts'
import { PeerSelector } from './peer-selection.ts'

const {
  hasAnnounceEvent,
  IPV6_FLAG,
  CHANGE_KIND_MASK,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
  HAS_PASSKEY_FLAG,
  CHANGE_PEER_DETAILS_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
} = change
const { TIME_BUCKET_MS, CTRL_TIME_BUCKET_OFFSET, HAS_PRIVATE_IP_FLAG } = layout
const { COMPLETED_BEFORE_WRITE_OFFSET, LEECHERS_BEFORE_WRITE_OFFSET, SEEDERS_BEFORE_WRITE_OFFSET } = layout
const {
  TORRENT_DOWNLOAD_COUNT_OFFSET,
  TORRENT_FLAGS_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TORRENT_SEQLOCK_OFFSET,
} = layout

/** Result of classifying an announce: the swarm table needs no update. */
export const ANNOUNCE_NO_UPDATE = 0
/**
 * Result of classifying an announce: it only renews the peer's timestamp. The front end responds at once and
 * queues `encodedPeerRefresh` for the replica thread.
 */
export const ANNOUNCE_RENEWS_TIMESTAMP = 1
/**
 * Result of classifying an announce: the peer may be joining, changing its address, completing or leaving.
 * The change must be committed through Raft before the response.
 */
export const ANNOUNCE_NEEDS_COMMIT = 2
/**
 * The access lists forbid the announced info_hash. An announce with `event=stopped` never gets this result.
 */
export const ANNOUNCE_DENIED = 3
/**
 * Result of classifying an announce: concurrent writes to the swarm prevented a consistent read. Callers then
 * commit the announce as a change.
 */
export const ANNOUNCE_READ_CONFLICT = 4

const MAX_SEQLOCK_READ_ATTEMPTS = 4
/**
 * Maximum number of read attempts for a scrape. These attempts take far longer than a rebuild of the torrent
 * index.
 */
const MAX_SCRAPE_READ_ATTEMPTS = 1 << 24

export class Announcer {
  /** Counts of the most recently read swarm. A dual-stack client counts once. */
  seeders = 0
  leechers = 0
  completed = 0
  /** Number of IPv4 and IPv6 peers in the last response. */
  ipv4PeersWritten = 0
  ipv6PeersWritten = 0
  /**
   * Set by `buildResponse`: true if the client is in the swarm, false if the state machine did not store it.
   */
  isClientInSwarm = false
  /**
   * The encoded peer refresh to queue for the replica thread. Valid after `announce` has returned
   * ANNOUNCE_RENEWS_TIMESTAMP.
   */
  encodedPeerRefresh = 0
  /**
   * The offset of the torrent record that the next lookup tries first, as found by prefetching, or -1 for
   * none.
   */
  likelyTorrentOffset = -1
  declare protected readonly store: Store
  declare private readonly accounts: AccountFinder
  declare protected readonly torrentRecords: Int32Array
  declare readonly selector: PeerSelector
  declare protected readonly controlWords: Int32Array

  /** `seed` is any number. It seeds the random selection of peers. */
  constructor(store: Store, seed: number) {
    this.store = store
    this.accounts = new AccountFinder(store)
    this.torrentRecords = store.torrentRecords
    this.controlWords = store.controlWords
    this.selector = new PeerSelector(seed)
  }

  /**
   * Classifies an announce and builds its response. `words[at..]` is a change record
   * (tracker/swarm/table/change.ts). Peers are written to `out` from 16-bit index `o`: `ipv4PeersWritten`
   * entries of 3 elements, then `ipv6PeersWritten` entries of 9. `families` is 1 for IPv4, 2 for IPv6 and 3
   * for both. The response is valid only if the result is ANNOUNCE_NO_UPDATE or ANNOUNCE_RENEWS_TIMESTAMP.
   */
  announce(
    words: Int32Array,
    at: number,
    want: number,
    families: number,
    out: Uint16Array,
    o: number,
    handles: Int32Array | null = null,
  ): number {
    const s = this.store
    const word0 = words[at]!
    if ((word0 & CHANGE_KIND_MASK) !== KIND_REMOVE_PEER && this.isTorrentDenied(words, at))
      return ANNOUNCE_DENIED
    if (hasAnnounceEvent(word0)) return ANNOUNCE_NEEDS_COMMIT
    if ((word0 & HAS_PASSKEY_FLAG) !== 0 && this.accounts.needsCommit(words, at + CHANGE_INFO_HASH_OFFSET))
      return ANNOUNCE_NEEDS_COMMIT
    this.selector.selectedPeerSlots = handles
    for (let attempts = 0; attempts < MAX_SEQLOCK_READ_ATTEMPTS; attempts++) {
      const k = s.findTorrentOffset(words, at + CHANGE_INFO_HASH_OFFSET, this.likelyTorrentOffset)
      if (k < 0) {
        this.clearResult()
        return ANNOUNCE_NEEDS_COMMIT
      }
      if (!this.beginSeqlockRead(k)) continue
      const decision = this.classifyAnnounce(k, words, at, want, families, out, o)
      if (this.validateSeqlockRead(k)) return decision
    }
    return ANNOUNCE_READ_CONFLICT
  }

  /**
   * True if an announce with port 0 must be committed, although it stores no peer. A client may leave from
   * the port that it announced earlier, and a passkey's bytes are credited. Without an event and bytes, the
   * announce is only a query for peers.
   */
  needsCommitWithoutPort(words: Int32Array, at: number): boolean {
    const word0 = words[at]!
    if ((word0 & CHANGE_KIND_MASK) === KIND_REMOVE_PEER) return true
    if ((word0 & HAS_PASSKEY_FLAG) === 0) return false
    const hash = at + CHANGE_INFO_HASH_OFFSET
    return hasAnnounceEvent(word0) || reportsBytes(words, hash)
  }

  /**
   * True if the access lists forbid the info_hash. Front ends check again after the change is applied,
   * because the local lists may have been stale.
   */
  isTorrentDenied(words: Int32Array, at: number): boolean {
    return (
      this.store.hasActiveAccessList && !isTorrentAllowed(this.store, words, at + CHANGE_INFO_HASH_OFFSET)
    )
  }

  /**
   * Builds the response without classifying the announce, for use after its change was applied. Returns false
   * if the swarm kept changing.
   */
  buildResponse(
    words: Int32Array,
    at: number,
    want: number,
    families: number,
    out: Uint16Array,
    o: number,
    handles: Int32Array | null = null,
  ): boolean {
    const s = this.store
    this.selector.selectedPeerSlots = handles
    for (let attempts = 0; attempts < MAX_SEQLOCK_READ_ATTEMPTS * 16; attempts++) {
      const before = s.indexSeqlockValue
      const k = s.findTorrentOffset(words, at + CHANGE_INFO_HASH_OFFSET, this.likelyTorrentOffset)
      if (k < 0) {
        this.clearResult()
        this.isClientInSwarm = false
        if ((before & 1) === 0 && s.indexSeqlockValue === before) return true
        continue
      }
      if (!this.beginSeqlockRead(k)) continue
      this.locateClientInSwarm(k, words, at)
      this.isClientInSwarm = this.clientPeerSlot >= 0
      this.writeResponseCountsAndPeers(k, words, at, want, families, out, o)
      if (this.validateSeqlockRead(k)) return true
    }
    return false
  }

  /**
   * True if the client of the last response is stored, and is either alone or a leecher in a swarm without
   * seeders.
   */
  get isClientLonely(): boolean {
    const isLonely = this.seeders === 0 ? this.leechers > 0 : this.seeders === 1 && this.leechers === 0
    return isLonely && this.clientPeerSlot >= 0
  }

  /**
   * Reads the counts of the info_hash at words[at] (BEP 48), which are zero if it is unknown. If the writer
   * is modifying the swarm, returns the counts from before that write instead of waiting.
   */
  scrape(words: Int32Array, at: number): void {
    const s = this.store
    for (let attempts = 0; attempts < MAX_SCRAPE_READ_ATTEMPTS; attempts++) {
      const before = s.indexSeqlockValue
      const k = s.findTorrentOffset(words, at)
      if (k < 0) {
        // A failed lookup is not conclusive while the torrent index is being modified.
        if ((before & 1) === 0 && s.indexSeqlockValue === before) break
        continue
      }
      if (this.beginSeqlockRead(k)) this.readSwarmCounts(k)
      else this.readCountsFromBeforeWrite()
      if (this.validateSeqlockRead(k)) return
    }
    this.clearResult()
  }

  private readCountsFromBeforeWrite(): void {
    const { countsBeforeWrite } = this.store
    this.seeders = countsBeforeWrite[SEEDERS_BEFORE_WRITE_OFFSET]!
    this.leechers = countsBeforeWrite[LEECHERS_BEFORE_WRITE_OFFSET]!
    this.completed = countsBeforeWrite[COMPLETED_BEFORE_WRITE_OFFSET]!
  }

  /**
   * Copies the peer_id of a peer in the last response into `to`, as five words. `handle` is its entry in the
   * `handles` array. Returns false if the table stores no peer details.
   */
  copyPeerId(handle: number, to: Int32Array): boolean {
    const family = handle < 0 ? this.store.peers6 : this.store.peers4
    if (family.peerDetailWords.length === 0) return false
    const unit = handle & 0x7fffffff
    for (let i = 0; i < 5; i++) to[i] = family.peerDetailWords[unit * 12 + i]!
    return true
  }

  private clearResult(): void {
    this.seeders = 0
    this.leechers = 0
    this.completed = 0
    this.ipv4PeersWritten = 0
    this.ipv6PeersWritten = 0
  }

  protected readSwarmCounts(k: number): void {
    this.seeders = this.store.seederCountOf(k)
    this.leechers = this.store.leecherCountOf(k)
    this.completed = this.torrentRecords[k + TORRENT_DOWNLOAD_COUNT_OFFSET]!
  }

  private beginSeqlockRead(k: number): boolean {
    if (!this.store.buffers.hasStrongMemoryOrder) {
      acquireSpinLock(this.torrentRecords, k + TORRENT_SEQLOCK_OFFSET)
      return true
    }
    return (this.store.lastLookupSeqlockValue & 1) === 0
  }

  private validateSeqlockRead(k: number): boolean {
    if (!this.store.buffers.hasStrongMemoryOrder) {
      const now = Atomics.load(this.torrentRecords, k + TORRENT_SEQLOCK_OFFSET)
      Atomics.store(this.torrentRecords, k + TORRENT_SEQLOCK_OFFSET, now - 1)
      return now - 1 === this.store.lastLookupSeqlockValue
    }
    return Atomics.load(this.torrentRecords, k + TORRENT_SEQLOCK_OFFSET) === this.store.lastLookupSeqlockValue
  }

  /**
   * The announcing client's position in the peer table, or -1 if it is not stored. `hasSeederStateChanged` is
   * true if it is stored as a leecher but announces as a seeder, or vice versa.
   */
  protected clientPeerSlot = -1
  protected hasSeederStateChanged = false

  protected locateClientInSwarm(k: number, words: Int32Array, at: number): void {
    const s = this.store
    const word0 = words[at]!
    const seeder = (word0 & SEEDER_FLAG) !== 0
    this.hasSeederStateChanged = false
    this.clientPeerSlot = -1
    if ((word0 & IPV6_FLAG) === 0) {
      const f = s.peers4
      const address = words[at + 1]!
      const port = word0 >>> 16
      this.clientPeerSlot = f.findIpv4Peer(
        this.torrentRecords,
        k + (seeder ? IPV4_SEEDER_SET_OFFSET : IPV4_LEECHER_SET_OFFSET),
        address,
        port,
      )
      if (this.clientPeerSlot < 0) {
        this.clientPeerSlot = f.findIpv4Peer(
          this.torrentRecords,
          k + (seeder ? IPV4_LEECHER_SET_OFFSET : IPV4_SEEDER_SET_OFFSET),
          address,
          port,
        )
        this.hasSeederStateChanged = this.clientPeerSlot >= 0
      }
      return
    }
    const e = s.extensionOffsetOf(k)
    if (e < 0) return
    const f = s.peers6
    for (let i = 0; i < 4; i++) {
      f.lookupKey[2 * i] = words[at + 1 + i]!
      f.lookupKey[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    f.lookupKey[8] = word0 >>> 16
    this.clientPeerSlot = f.findByLookupKey(s.extensionRecords, e + (seeder ? 2 : 0))
    if (this.clientPeerSlot < 0) {
      this.clientPeerSlot = f.findByLookupKey(s.extensionRecords, e + (seeder ? 0 : 2))
      this.hasSeederStateChanged = this.clientPeerSlot >= 0
    }
  }

  protected classifyAnnounce(
    k: number,
    words: Int32Array,
    at: number,
    want: number,
    families: number,
    out: Uint16Array,
    o: number,
  ): number {
    this.locateClientInSwarm(k, words, at)
    if (this.clientPeerSlot < 0 || this.hasSeederStateChanged) return ANNOUNCE_NEEDS_COMMIT
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const family = v6 ? this.store.peers6 : this.store.peers4
    const tag = identityTagOf(family, this.clientPeerSlot)
    // aria2 sends a new key with every announce, whereas a new client sends `started`. Keep the tag.
    if (
      tag !== words[at + CHANGE_IDENTITY_TAG_OFFSET] &&
      (tag === 0 || !hasPeerId(family, this.clientPeerSlot, words, at + CHANGE_PEER_DETAILS_OFFSET))
    )
      return ANNOUNCE_NEEDS_COMMIT
    const stamp = family.unitUint16s[this.clientPeerSlot * family.uint16sPerUnit + family.uint16sPerKey]!
    const age = (this.controlWords[CTRL_TIME_BUCKET_OFFSET]! - stamp) & 0xffff
    let decision = ANNOUNCE_NO_UPDATE
    if (age !== 0) {
      // An asynchronous timestamp refresh can be lost, so commit the announce through Raft if the peer is in
      // the last quarter of its lifetime. The lifetime is twice the maximum interval, which is in seconds.
      if (age * TIME_BUCKET_MS > this.store.control.intervalMaxSeconds * 1500) return ANNOUNCE_NEEDS_COMMIT
      decision = ANNOUNCE_RENEWS_TIMESTAMP
      this.encodedPeerRefresh = encodePeerRefresh(family, this.clientPeerSlot)
    }
    this.writeResponseCountsAndPeers(k, words, at, want, families, out, o)
    return decision
  }

  /** Writes the counts and the peers of one or both address families. */
  protected writeResponseCountsAndPeers(
    k: number,
    words: Int32Array,
    at: number,
    want: number,
    families: number,
    out: Uint16Array,
    o: number,
  ): void {
    this.readSwarmCounts(k)
    this.ipv4PeersWritten = 0
    this.ipv6PeersWritten = 0
    if (want <= 0 || (words[at]! & CHANGE_KIND_MASK) === KIND_REMOVE_PEER) return
    const s = this.store
    const w = this.selector
    const v6 = (words[at]! & IPV6_FLAG) !== 0
    const e = families === 1 ? -1 : s.extensionOffsetOf(k)
    w.isClientSeeder = (words[at]! & SEEDER_FLAG) !== 0
    w.hidesPrivateIps =
      (this.torrentRecords[k + TORRENT_FLAGS_OFFSET]! & HAS_PRIVATE_IP_FLAG) !== 0 &&
      this.shouldHidePrivateIps(words, at)
    w.hasSeederStateChanged = this.hasSeederStateChanged
    w.selectedSlotCount = 0
    w.excludedPasskey = this.excludedPasskeyOf(words, at)
    let d = o
    if ((families & 1) !== 0) {
      w.clientPeerSlot = v6 ? -1 : this.clientPeerSlot
      w.excludedIdentityTag = v6 ? this.clientIdentityTag(words, at) : 0
      const max4 = e < 0 ? want : this.mixedIpv4Count(k, e, want)
      d = w.writeRandomPeers(s.peers4, this.torrentRecords, k + IPV4_LEECHER_SET_OFFSET, max4, out, d)
      this.ipv4PeersWritten = ((d - o) / 3) | 0
    }
    if (e >= 0) {
      const from = d
      w.clientPeerSlot = v6 ? this.clientPeerSlot : -1
      w.excludedIdentityTag = v6 ? 0 : this.clientIdentityTag(words, at)
      d = w.writeRandomPeers(s.peers6, s.extensionRecords, e, want - this.ipv4PeersWritten, out, d)
      this.ipv6PeersWritten = ((d - from) / 9) | 0
    }
  }

  /**
   * Returns the identity tag (a hash of peer_id and key) that the client is stored with, or would be stored
   * with.
   */
  private clientIdentityTag(words: Int32Array, at: number): number {
    const family = (words[at]! & IPV6_FLAG) !== 0 ? this.store.peers6 : this.store.peers4
    return (
      (this.clientPeerSlot < 0 ? 0 : identityTagOf(family, this.clientPeerSlot)) ||
      words[at + CHANGE_IDENTITY_TAG_OFFSET]!
    )
  }

  /** Returns the number of the passkey whose peers the client must not get, or 0. */
  protected excludedPasskeyOf(words: Int32Array, at: number): number {
    if ((words[at]! & HAS_PASSKEY_FLAG) === 0 || !this.store.control.hideOwnPeers) return 0
    const number = words[at + change.CHANGE_PASSKEY_OFFSET]!
    // Agents that share a client key must find each other.
    return peekCredential(this.store, number)?.kind === 'passkey' ? number : 0
  }

  /** Returns how many IPv4 peers to include in a response with both families. */
  private mixedIpv4Count(k: number, e: number, want: number): number {
    const T = this.torrentRecords
    const E = this.store.extensionRecords
    const n4 =
      peerSetSizeOf(T[k + IPV4_LEECHER_SET_OFFSET + 1]!) + peerSetSizeOf(T[k + IPV4_SEEDER_SET_OFFSET + 1]!)
    const n6 = peerSetSizeOf(E[e + 1]!) + peerSetSizeOf(E[e + 3]!)
    if (n4 + n6 <= want) return want
    return Math.max(want - n6, Math.ceil((want * n4) / (n4 + n6)))
  }

  /** True if private peers must be hidden from this client because its address is public. */
  private shouldHidePrivateIps(words: Int32Array, at: number): boolean {
    if (this.store.control.allowPrivate !== 'auto') return false
    const kind =
      (words[at]! & IPV6_FLAG) === 0
        ? classifyIpv4Address(words[at + 1]!)
        : classifyIpv6Address(words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!)
    return kind === PUBLIC_ADDRESS
  }
}
