// Read side of an announce: decides whether it needs a change and builds the response, without allocating or
// modifying the table. An announce with an event is always a change, because only applying the log can show
// that it has no effect. Readers run concurrently with the writer under a per-swarm seqlock: a read is valid
// only if the swarm's sequence number was even and did not change.

import { Accounts } from '../credentials/accounts.ts'
import { refreshWordOf } from '../entries/refreshes.ts'
import { tagOf } from '../peers/dual-stack.ts'
import { isOnAllowList, isTorrentAllowed } from '../table/access.ts'
import { addressClass4, addressClass6, PUBLIC } from '../table/address.ts'
import * as change from '../table/change.ts'
import { type Family, sizeOf } from '../table/family.ts'
import * as layout from '../table/layout.ts'
import { PUBLISHED_PUBLIC, publicationKind, UNPUBLISHED } from '../table/publications.ts'
import { lock, type Store } from '../table/store.ts'
import { PeerSelector } from './peer-selection.ts'

const {
  hasEvent: bearsEvent,
  IPV6,
  KIND_MASK,
  LEAVE,
  SEEDER,
  HAS_PASSKEY,
  WORD_DETAILS,
  WORD_HASH,
  WORD_TAG,
} = change
const { BUCKET_MS, C_ACCESS, C_BUCKET, C_SETTINGS, HAS_PRIVATE } = layout
const { B_COMPLETED, B_LEECHERS, B_SEEDERS } = layout
const { T_COMPLETED, T_FLAGS, T_LEECHERS, T_SEEDERS, T_SEQUENCE } = layout

/** Result of classifying an announce: the swarm table needs no update. */
export const NONE = 0
/**
 * The announce only renews the peer's timestamp. The front end responds at once and queues `refreshWord` for
 * the replica thread.
 */
export const REFRESH = 1
/**
 * The announce is, or may be, a join, move, completion or leave. It must be committed before the response.
 */
export const CHANGE = 2
/**
 * The access lists forbid the announced info_hash. An announce with `event=stopped` never gets this result.
 */
export const DENIED = 3
/** The swarm kept changing while the announce was classified. Callers treat this like CHANGE. */
export const BUSY = 4

const MAX_READ_ATTEMPTS = 4
/**
 * Maximum number of read attempts for a scrape. These attempts take far longer than a rebuild of the torrent
 * index.
 */
const MAX_SCRAPE_ATTEMPTS = 1 << 24
const ALLOW_PRIVATE_AUTO = 0

export class Announcer {
  /** Counts of the most recently read swarm. A dual-stack client counts once. */
  seeders = 0
  leechers = 0
  completed = 0
  /** Number of IPv4 and IPv6 peers in the last response. */
  count4 = 0
  count6 = 0
  /**
   * Set by `buildResponse`: true if the client is in the swarm, false if the state machine did not store it.
   */
  isKnown = false
  /**
   * The encoded peer refresh to queue for the replica thread. Valid after `announce` has returned REFRESH.
   */
  refreshWord = 0
  /** Hint: the torrent record that the next lookup tries first, or -1 for none. */
  torrentHint = -1
  /** Number of reads that were retried because of a concurrent write. */
  retries = 0
  declare protected readonly store: Store
  declare private readonly accounts: Accounts
  declare protected readonly torrents: Int32Array
  declare readonly selector: PeerSelector
  declare protected readonly control: Int32Array

  /** `seed` is any number. It seeds the random selection of peers. */
  constructor(store: Store, seed: number) {
    this.store = store
    this.accounts = new Accounts(store)
    this.torrents = store.torrents
    this.control = store.control
    this.selector = new PeerSelector(seed)
  }

  /**
   * Classifies an announce and builds its response. `words[at..]` is a change record
   * (tracker/swarm/table/change.ts). Peers are written to `out` from 16-bit index `o`: `count4` entries of 3
   * elements, then `count6` entries of 9. `families` is 1 for IPv4, 2 for IPv6 and 3 for both. The response
   * is valid only if the result is NONE or REFRESH.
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
    if ((word0 & KIND_MASK) !== LEAVE && this.isDenied(words, at)) return DENIED
    if (bearsEvent(word0)) return CHANGE
    if ((word0 & HAS_PASSKEY) !== 0 && this.accounts.needsCommit(words, at + WORD_HASH)) return CHANGE
    this.selector.handles = handles
    for (let attempts = 0; attempts < MAX_READ_ATTEMPTS; attempts++) {
      const k = s.torrent(words, at + WORD_HASH, this.torrentHint)
      if (k < 0) {
        this.clearResult()
        return CHANGE
      }
      if (!this.beginRead(k)) continue
      const decision = this.classifyAnnounce(k, words, at, want, families, out, o)
      if (this.endRead(k)) return decision
    }
    return BUSY
  }

  /**
   * True if the access lists forbid the info_hash. Front ends check again after the change is applied,
   * because the local lists may have been stale.
   */
  isDenied(words: Int32Array, at: number): boolean {
    return this.control[C_ACCESS + 1] !== 0 && !isTorrentAllowed(this.store, words, at + WORD_HASH)
  }

  /**
   * True if this record may add, keep or remove a peer that was found by Local Service Discovery (BEP 14).
   * The torrent must be published as not private, or be unpublished and on the allow list. A peer that
   * announced itself from the same address and port takes precedence.
   */
  acceptsLocalPeer(words: Int32Array, at: number): boolean {
    const s = this.store
    const leaving = (words[at]! & KIND_MASK) === LEAVE
    for (let attempts = 0; attempts < MAX_READ_ATTEMPTS; attempts++) {
      const k = s.torrent(words, at + WORD_HASH)
      if (k < 0) return !leaving && isOnAllowList(s, words, at + WORD_HASH)
      if (!this.beginRead(k)) continue
      const kind = publicationKind(s, k)
      this.locateOwnEntry(k, words, at)
      const family = (words[at]! & IPV6) === 0 ? s.peers4 : s.peers6
      const own = this.ownSlot < 0 ? !leaving : tagOf(family, this.ownSlot) === words[at + WORD_TAG]
      if (!this.endRead(k)) continue
      return (
        own &&
        (kind === PUBLISHED_PUBLIC || (kind === UNPUBLISHED && isOnAllowList(s, words, at + WORD_HASH)))
      )
    }
    return false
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
    this.selector.handles = handles
    for (let attempts = 0; attempts < MAX_READ_ATTEMPTS * 16; attempts++) {
      const before = s.indexSequence
      const k = s.torrent(words, at + WORD_HASH, this.torrentHint)
      if (k < 0) {
        this.clearResult()
        this.isKnown = false
        if ((before & 1) === 0 && s.indexSequence === before) return true
        continue
      }
      if (!this.beginRead(k)) continue
      this.locateOwnEntry(k, words, at)
      this.isKnown = this.ownSlot >= 0
      this.fillResponse(k, words, at, want, families, out, o)
      if (this.endRead(k)) return true
    }
    return false
  }

  /**
   * Reads the counts of the info_hash at words[at] (BEP 48), which are zero if it is unknown. If the writer
   * is modifying the swarm, returns the counts from before that write instead of waiting.
   */
  scrape(words: Int32Array, at: number): void {
    const s = this.store
    for (let attempts = 0; attempts < MAX_SCRAPE_ATTEMPTS; attempts++) {
      const before = s.indexSequence
      const k = s.torrent(words, at)
      if (k < 0) {
        // A failed lookup is not conclusive while the torrent index is being modified.
        if ((before & 1) === 0 && s.indexSequence === before) break
        continue
      }
      if (this.beginRead(k)) this.readSwarmCounts(k)
      else this.readPreviousCounts()
      if (this.endRead(k)) return
    }
    this.clearResult()
  }

  private readPreviousCounts(): void {
    const { previousCounts } = this.store
    this.seeders = previousCounts[B_SEEDERS]!
    this.leechers = previousCounts[B_LEECHERS]!
    this.completed = previousCounts[B_COMPLETED]!
  }

  /**
   * Copies the peer_id of a peer in the last response into `to`, as five words. `handle` is its entry in the
   * `handles` array. Returns false if the table stores no peer details.
   */
  peerId(handle: number, to: Int32Array): boolean {
    const family = handle < 0 ? this.store.peers6 : this.store.peers4
    if (family.details.length === 0) return false
    const unit = handle & 0x7fffffff
    for (let i = 0; i < 5; i++) to[i] = family.details[unit * 12 + i]!
    return true
  }

  private clearResult(): void {
    this.seeders = 0
    this.leechers = 0
    this.completed = 0
    this.count4 = 0
    this.count6 = 0
  }

  protected readSwarmCounts(k: number): void {
    this.seeders = this.store.seeders(k)
    this.leechers = this.store.leechers(k)
    this.completed = this.torrents[k + T_COMPLETED]!
  }

  private beginRead(k: number): boolean {
    if (!this.store.buffers.ordered) {
      lock(this.torrents, k + T_SEQUENCE)
      return true
    }
    if ((this.store.sequence & 1) === 0) return true
    this.retries++
    return false
  }

  private endRead(k: number): boolean {
    if (!this.store.buffers.ordered) {
      const now = Atomics.load(this.torrents, k + T_SEQUENCE)
      Atomics.store(this.torrents, k + T_SEQUENCE, now - 1)
      return now - 1 === this.store.sequence
    }
    if (Atomics.load(this.torrents, k + T_SEQUENCE) === this.store.sequence) return true
    this.retries++
    return false
  }

  /**
   * The client's slot in the swarm, or -1. `ownSlotInOtherSet` is true if the slot is in the set of the
   * opposite state (seeder or leecher).
   */
  protected ownSlot = -1
  protected ownSlotInOtherSet = false

  protected locateOwnEntry(k: number, words: Int32Array, at: number): void {
    const s = this.store
    const word0 = words[at]!
    const seeder = (word0 & SEEDER) !== 0
    this.ownSlotInOtherSet = false
    this.ownSlot = -1
    if ((word0 & IPV6) === 0) {
      const f = s.peers4
      const address = words[at + 1]!
      const port = word0 >>> 16
      this.ownSlot = f.find4(this.torrents, k + (seeder ? T_SEEDERS : T_LEECHERS), address, port)
      if (this.ownSlot < 0) {
        this.ownSlot = f.find4(this.torrents, k + (seeder ? T_LEECHERS : T_SEEDERS), address, port)
        this.ownSlotInOtherSet = this.ownSlot >= 0
      }
      return
    }
    const e = s.extensionOffsetOf(k)
    if (e < 0) return
    const f = s.peers6
    for (let i = 0; i < 4; i++) {
      f.key[2 * i] = words[at + 1 + i]!
      f.key[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    f.key[8] = word0 >>> 16
    this.ownSlot = f.find(s.extensions, e + (seeder ? 2 : 0))
    if (this.ownSlot < 0) {
      this.ownSlot = f.find(s.extensions, e + (seeder ? 0 : 2))
      this.ownSlotInOtherSet = this.ownSlot >= 0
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
    this.locateOwnEntry(k, words, at)
    if (this.ownSlot < 0 || this.ownSlotInOtherSet) return CHANGE
    const v6 = (words[at]! & IPV6) !== 0
    const family = v6 ? this.store.peers6 : this.store.peers4
    const tag = tagOf(family, this.ownSlot)
    if (tag !== words[at + WORD_TAG] && (tag === 0 || !this.isSameClient(family, words, at))) return CHANGE
    const stamp = family.units[this.ownSlot * family.stride + family.keyLength]!
    const age = (this.control[C_BUCKET]! - stamp) & 0xffff
    let decision = NONE
    if (age !== 0) {
      // A refresh can be lost, so commit a full change in the last quarter of the peer's lifetime.
      if (age * BUCKET_MS > this.control[C_SETTINGS + 1]! * 1500) return CHANGE
      decision = REFRESH
      this.refreshWord = refreshWordOf(family, this.ownSlot)
    }
    this.fillResponse(k, words, at, want, families, out, o)
    return decision
  }

  /**
   * True if the peer stored at the client's address and port is this client, although its identity tag (a
   * hash of peer_id and key) differs. aria2 sends a new key with every announce, whereas a new client sends
   * `started`. The stored tag is kept.
   */
  private isSameClient(family: Family, words: Int32Array, at: number): boolean {
    const { details } = family
    if (details.length === 0) return true
    for (let i = 0; i < 5; i++)
      if (details[this.ownSlot * 12 + i] !== words[at + WORD_DETAILS + i]) return false
    return true
  }

  /** Writes the counts and the peers of one or both address families. */
  protected fillResponse(
    k: number,
    words: Int32Array,
    at: number,
    want: number,
    families: number,
    out: Uint16Array,
    o: number,
  ): void {
    this.readSwarmCounts(k)
    this.count4 = 0
    this.count6 = 0
    if (want <= 0 || (words[at]! & KIND_MASK) === LEAVE) return
    const s = this.store
    const w = this.selector
    const v6 = (words[at]! & IPV6) !== 0
    const e = families === 1 ? -1 : s.extensionOffsetOf(k)
    w.seeder = (words[at]! & SEEDER) !== 0
    w.hidePrivate = (this.torrents[k + T_FLAGS]! & HAS_PRIVATE) !== 0 && this.shouldHidePrivate(words, at)
    w.ownSlotInOtherSet = this.ownSlotInOtherSet
    w.handle = 0
    let d = o
    if ((families & 1) !== 0) {
      w.ownSlot = v6 ? -1 : this.ownSlot
      w.tag = v6 ? this.ownTag(words, at) : 0
      const max4 = e < 0 ? want : this.ipv4Share(k, e, want)
      d = w.write(s.peers4, this.torrents, k + T_LEECHERS, max4, out, d)
      this.count4 = ((d - o) / 3) | 0
    }
    if (e >= 0) {
      const from = d
      w.ownSlot = v6 ? this.ownSlot : -1
      w.tag = v6 ? 0 : this.ownTag(words, at)
      d = w.write(s.peers6, s.extensions, e, want - this.count4, out, d)
      this.count6 = ((d - from) / 9) | 0
    }
  }

  /**
   * Returns the identity tag (a hash of peer_id and key) that the client is stored with, or would be stored
   * with.
   */
  private ownTag(words: Int32Array, at: number): number {
    const family = (words[at]! & IPV6) !== 0 ? this.store.peers6 : this.store.peers4
    return (this.ownSlot < 0 ? 0 : tagOf(family, this.ownSlot)) || words[at + WORD_TAG]!
  }

  /** Returns how many IPv4 peers to include in a response with both families. */
  private ipv4Share(k: number, e: number, want: number): number {
    const T = this.torrents
    const E = this.store.extensions
    const n4 = sizeOf(T[k + T_LEECHERS + 1]!) + sizeOf(T[k + T_SEEDERS + 1]!)
    const n6 = sizeOf(E[e + 1]!) + sizeOf(E[e + 3]!)
    if (n4 + n6 <= want) return want
    return Math.max(want - n6, Math.ceil((want * n4) / (n4 + n6)))
  }

  /** True if private peers must be hidden from this client because its address is public. */
  private shouldHidePrivate(words: Int32Array, at: number): boolean {
    if (this.control[C_SETTINGS + 4] !== ALLOW_PRIVATE_AUTO) return false
    const kind =
      (words[at]! & IPV6) === 0
        ? addressClass4(words[at + 1]!)
        : addressClass6(words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!)
    return kind === PUBLIC
  }
}
