// Write side of the swarm table: stores, removes and refreshes peers. Only the state machine calls it, on the
// replica thread. It uses no clock and no randomness, so the same calls produce the same bytes. Every
// modification of a swarm happens under that swarm's seqlock. tracker/swarm/queries/announce.ts classifies
// requests before they are logged.

import { Accounting } from '../credentials/accounting.ts'
import { peerTagIn } from '../credentials/accounts.ts'
import { PASSKEYS_OFF, passkeyMode } from '../credentials/credentials.ts'
import { REFRESH_IPV6, refreshedUnit, refreshWordOf } from '../entries/refreshes.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { addressClass4, addressClass6, PUBLIC } from '../table/address.ts'
import * as change from '../table/change.ts'
import { type Family, sizeOf } from '../table/family.ts'
import * as layout from '../table/layout.ts'
import { freePublication, isByToken, mayPublish, writePublication } from '../table/publications.ts'
import { bufferNumber, lock, type Store } from '../table/store.ts'
import { type FoundPeer, findPeerByTag, forgetTag, rememberTag, tagOf } from './dual-stack.ts'
import { openSocketOwner, socketOwnerBit } from './socket-owners.ts'
import { insertIndex, removeIndex } from './torrent-index.ts'
import { clearWebPeers, hasWebPeers, putWebPeer, releaseOwner, removeWebUnit } from './web-peers.ts'

const { COMPLETED, DETAIL_WORDS, DETAILS, IPV6, SEEDER, WEB } = change
const {
  BUCKET_MS,
  C_BUCKET,
  C_EXTENSION_FREE,
  C_TORRENT_FREE,
  C_TORRENT_TOP,
  C_TORRENTS,
  E_FREE,
  E_LEECHERS,
  E_SEEDERS,
  E_TAGS,
  HAS_PRIVATE,
  TORRENT_RECORD_WORDS,
  T_COMPLETED,
  T_EMPTY_SINCE,
  T_FLAGS,
  T_FREE,
  T_LEECHERS,
  T_PUBLICATION,
  T_SEEDERS,
  T_SEQUENCE,
  T_STATE,
} = layout

/** How long an empty torrent is kept if it is published or has completed downloads, in milliseconds. */
const EMPTY_TORRENT_TTL_MS = 86_400_000

/**
 * From this cluster version on, a client that keeps its address and changes its port counts as moved, like
 * one that keeps its port and changes its address. A `stopped` from a moved client's new endpoint then
 * removes it.
 */
const PORT_MOVE_MIN_VERSION = 2

const TORRENTS_BUFFER = bufferNumber('torrents')

export class Table {
  declare readonly store: Store
  /**
   * The member, and the run of its process, whose batch is being applied. It owns the batch's WebSocket
   * peers.
   */
  member = 0
  incarnation = 0
  declare readonly accounting: Accounting

  constructor(store: Store) {
    this.store = store
    this.accounting = new Accounting(store)
  }

  /**
   * Stores or updates the peer of the logged record at words[at..] (tracker/swarm/table/change.ts). Does
   * nothing if it may not be stored. `guess` is a hint for `Store.torrent`.
   */
  put(words: Int32Array, at: number, guess = -1): void {
    const s = this.store
    const word0 = words[at]!
    const hash = at + ((word0 & IPV6) !== 0 ? 5 : 2)
    if (s.accessActive && !isTorrentAllowed(s, words, hash)) {
      this.store.count('changes_denied')
      return
    }
    let k = s.torrent(words, hash, guess)
    const passkeysEnabled = passkeyMode(s) !== PASSKEYS_OFF
    if (passkeysEnabled && !this.accounting.isAdmitted(words, at, hash)) {
      s.count('peers_refused_by_passkey')
      return
    }
    if (k < 0) k = this.createTorrent(words, hash)
    if (k < 0) {
      this.store.count('torrents_refused_full')
      return
    }
    this.beginWrite(k)
    if (!this.putPeer(k, words, at, hash)) {
      this.store.count('peers_refused_full')
      if (this.isSwarmEmpty(k)) this.markEmpty(k)
    } else if (passkeysEnabled) this.accounting.recordAnnounce(words, at, hash, false)
    this.endWrite(k)
    this.dropIfUnused(k)
  }

  /**
   * Applies the publication record at words[at..] (tracker/swarm/table/publications.ts). An existing
   * publication is replaced only by a token holder.
   */
  publish(words: Int32Array, at: number): void {
    const s = this.store
    if (!mayPublish(s, isByToken(words, at)) || (s.accessActive && !isTorrentAllowed(s, words, at + 1))) {
      s.count('changes_denied')
      return
    }
    let k = s.torrent(words, at + 1)
    if (k >= 0 && s.torrents[k + T_PUBLICATION] !== 0 && !isByToken(words, at)) {
      s.count('duplicate_publications')
      return
    }
    if (k < 0) k = this.createTorrent(words, at + 1)
    if (k < 0) {
      s.count('torrents_refused_full')
      return
    }
    this.beginWrite(k)
    s.count(writePublication(s, k, words, at) ? 'publications' : 'publications_refused_full')
    if (this.isSwarmEmpty(k)) this.markEmpty(k)
    this.endWrite(k)
    this.dropIfUnused(k)
  }

  private putPeer(k: number, words: Int32Array, at: number, hash: number): boolean {
    const s = this.store
    if ((words[at]! & WEB) !== 0) {
      this.readKey(words, at)
      return putWebPeer(s, k, words, at, openSocketOwner(s, this.member, this.incarnation))
    }
    const v6 = (words[at]! & IPV6) !== 0
    const base = v6 ? s.ensureExtension(k) : k
    if (base < 0) return false
    const family = this.readKey(words, at)
    const set = v6 ? s.extensions : s.torrents
    const seeder = (words[at]! & SEEDER) !== 0
    let tag = peerTagIn(words, at, hash)
    const target = this.peerSetOffset(base, v6, seeder)
    const other = this.peerSetOffset(base, v6, !seeder)
    let unit = family.find(set, target)
    const here = unit >= 0
    const old = here ? unit : family.find(set, other)
    const oldTag = old >= 0 ? tagOf(family, old) : 0
    if (here && oldTag === tag) {
      this.writeUnit(family, unit, tag, words, at, hash)
      return true
    }
    let known = old >= 0
    let wasSeeder = known && here === seeder
    if (known) forgetTag(this.store, k, v6, oldTag, wasSeeder, family.hashOf(old))
    if (tag !== 0 && oldTag !== tag) {
      const sameTag = findPeerByTag(s, k, v6, tag)
      if (sameTag !== null && !this.hasMoved(family, sameTag.unit)) {
        // Two clients have the same identity tag by chance. Keep both, and store the new one without a tag.
        tag = 0
        this.store.count('tag_collisions')
      } else if (sameTag !== null) {
        this.removeMovedEntry(k, v6, family, tag, sameTag)
        if (!known) wasSeeder = sameTag.seeder
        known = true
      }
    }
    if (here)
      unit = family.find(set, target) // removing the moved peer may have shifted it
    else {
      unit = family.insert(set, target)
      if (unit < 0) {
        if (old >= 0 && oldTag !== 0) rememberTag(this.store, k, v6, oldTag, !seeder, family.hashKey())
        return false
      }
      if (old >= 0) family.remove(set, other, family.find(set, other))
      this.markPrivate(k, words, at)
    }
    this.writeUnit(family, unit, tag, words, at, hash)
    const otherFamilySeeds = rememberTag(this.store, k, v6, tag, seeder, family.hashOf(unit))
    this.countDownload(k, seeder, wasSeeder, known, (words[at]! & COMPLETED) !== 0, otherFamilySeeds)
    if (!known) this.store.count('joins')
    s.torrents[k + T_EMPTY_SINCE] = 0
    return true
  }

  /**
   * Updates the `downloaded` count (BEP 48) when a stored leecher becomes a seeder, or an unknown seeder
   * announces `completed`.
   */
  private countDownload(
    k: number,
    seeder: boolean,
    wasSeeder: boolean,
    known: boolean,
    event: boolean,
    otherFamilySeeds: boolean,
  ): void {
    if (!seeder || wasSeeder || otherFamilySeeds || (!known && !event)) return
    this.store.torrents[k + T_COMPLETED]!++
    this.store.count('completions')
  }

  /**
   * True if the stored peer `unit`, which has the announcing client's identity tag, is that client at its old
   * endpoint. It must have the same port as `family.key` or, from cluster version 2 on, the same address.
   */
  private hasMoved(family: Family, unit: number): boolean {
    return (
      hasSamePort(family, unit) ||
      (this.store.clusterVersion >= PORT_MOVE_MIN_VERSION && hasSameAddress(family, unit))
    )
  }

  /** Removes the old entry of a client that has moved to the endpoint in `family.key`. */
  private removeMovedEntry(k: number, v6: boolean, family: Family, tag: number, from: FoundPeer): void {
    forgetTag(this.store, k, v6, tag, from.seeder, family.hashOf(from.unit))
    const set = v6 ? this.store.extensions : this.store.torrents
    const base = v6 ? this.store.extensionOffsetOf(k) : k
    family.remove(set, this.peerSetOffset(base, v6, from.seeder), from.unit)
    this.store.count('moves')
  }

  private writeUnit(
    family: Family,
    unit: number,
    tag: number,
    words: Int32Array,
    at: number,
    hash: number,
  ): void {
    family.guardWords(unit, 1)
    const u = family.units
    const q = unit * family.stride + family.keyLength
    u[q] = this.store.control[C_BUCKET]!
    u[q + 1] = tag
    u[q + 2] = tag >>> 16
    if (family.details.length === 0) return
    const has = (words[at]! & DETAILS) !== 0
    for (let i = 0; i < DETAIL_WORDS; i++) family.details[unit * 12 + i] = has ? words[hash + 6 + i]! : 0
  }

  /** Removes the peer of a record with event `stopped`. */
  leave(words: Int32Array, at: number): void {
    const s = this.store
    const v6 = (words[at]! & IPV6) !== 0
    const hash = at + (v6 ? 5 : 2)
    if (passkeyMode(s) !== PASSKEYS_OFF) this.accounting.recordAnnounce(words, at, hash, true)
    const k = s.torrent(words, hash)
    if (k < 0) return
    const base = v6 ? s.extensionOffsetOf(k) : k
    if (base < 0) return
    const family = this.readKey(words, at)
    if ((words[at]! & WEB) !== 0) {
      this.removeWebPeer(k, base, words, at)
      return
    }
    const set = v6 ? s.extensions : s.torrents
    let known = false
    for (const seeder of [true, false]) {
      const setAt = this.peerSetOffset(base, v6, seeder)
      const unit = family.find(set, setAt)
      if (unit < 0) continue
      known = true
      this.removeFromSet(k, v6, seeder, unit)
    }
    if (!known && s.clusterVersion >= PORT_MOVE_MIN_VERSION)
      this.removeMovedPeer(k, v6, family, peerTagIn(words, at, hash))
    this.dropIfUnused(k)
  }

  private removeWebPeer(k: number, e: number, words: Int32Array, at: number): void {
    const s = this.store
    const gone = releaseOwner(s, e, words, at, socketOwnerBit(s, this.member, this.incarnation))
    if (gone === null) return
    this.beginWrite(k)
    removeWebUnit(s, e, gone.seeder, gone.unit)
    if (this.isSwarmEmpty(k)) this.markEmpty(k)
    this.endWrite(k)
    s.count('leaves')
    this.dropIfUnused(k)
  }

  private removeFromSet(k: number, v6: boolean, seeder: boolean, unit: number): void {
    this.beginWrite(k)
    this.removePeer(k, v6, seeder, unit)
    this.endWrite(k)
    this.store.count('leaves')
  }

  /** Removes a client that moved and sent `stopped` before any other announce from its new endpoint. */
  private removeMovedPeer(k: number, v6: boolean, family: Family, tag: number): void {
    const sameTag = tag === 0 ? null : findPeerByTag(this.store, k, v6, tag)
    if (sameTag !== null && this.hasMoved(family, sameTag.unit))
      this.removeFromSet(k, v6, sameTag.seeder, sameTag.unit)
  }

  /**
   * Evicts the IPv4 and IPv6 peers with this tag from the torrent. WebSocket peers are removed when their
   * sockets close.
   */
  evictByTag(infoHash: Int32Array, tag: number): void {
    const k = this.store.torrent(infoHash, 0)
    if (k < 0) return
    for (const v6 of [false, true]) {
      const found = findPeerByTag(this.store, k, v6, tag)
      if (found !== null) this.removeFromSet(k, v6, found.seeder, found.unit)
    }
    this.dropIfUnused(k)
  }

  /**
   * Renews the timestamp of the peer that an encoded refresh refers to (tracker/swarm/entries/refreshes.ts).
   * The refresh is dropped if the peer is no longer at that table position. Its next announce makes up for
   * that, because a peer lives for at least two intervals.
   */
  refresh(word: number): void {
    const family = (word & REFRESH_IPV6) !== 0 ? this.store.peers6 : this.store.peers4
    const unit = refreshedUnit(family, word)
    if (unit >= family.pages.highWaterMark * 64 || refreshWordOf(family, unit) !== word) {
      this.store.count('stale_refreshes')
      return
    }
    family.guardWords(unit, 1)
    family.units[unit * family.stride + family.keyLength] = this.store.control[C_BUCKET]!
    this.store.count('refreshes')
  }

  /** Removes a peer. The caller must hold the swarm's seqlock. */
  removePeer(k: number, v6: boolean, seeder: boolean, unit: number): void {
    const family = v6 ? this.store.peers6 : this.store.peers4
    const tag = tagOf(family, unit)
    if (tag !== 0) forgetTag(this.store, k, v6, tag, seeder, family.hashOf(unit))
    const set = v6 ? this.store.extensions : this.store.torrents
    family.remove(set, this.peerSetOffset(v6 ? this.store.extensionOffsetOf(k) : k, v6, seeder), unit)
    if (this.isSwarmEmpty(k)) this.markEmpty(k)
  }

  peerSetOffset(base: number, v6: boolean, seeder: boolean): number {
    if (v6) return base + (seeder ? E_SEEDERS : E_LEECHERS)
    return base + (seeder ? T_SEEDERS : T_LEECHERS)
  }

  /** Copies a logged record's address and port into its family's `key` and returns that family. */
  private readKey(words: Int32Array, at: number): Family {
    const v6 = (words[at]! & IPV6) !== 0
    const family = v6 ? this.store.peers6 : this.store.peers4
    const n = v6 ? 4 : 1
    for (let i = 0; i < n; i++) {
      family.key[2 * i] = words[at + 1 + i]!
      family.key[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    family.key[2 * n] = words[at]! >>> 16
    return family
  }

  /** Creates an empty torrent and returns its offset, or -1 if the table is full. */
  createTorrent(words: Int32Array, hash: number): number {
    const s = this.store
    const c = s.control
    let number = c[C_TORRENT_FREE]! - 1
    if (number >= 0) c[C_TORRENT_FREE] = s.torrents[number * TORRENT_RECORD_WORDS + T_FREE]!
    else {
      number = c[C_TORRENT_TOP]!
      if (number >= s.buffers.limits.torrents) return -1
      c[C_TORRENT_TOP] = number + 1
    }
    const k = number * TORRENT_RECORD_WORDS
    this.beginWrite(k)
    for (let i = 0; i < 5; i++) s.torrents[k + i] = words[hash + i]!
    for (let i = T_COMPLETED; i < TORRENT_RECORD_WORDS; i++) s.torrents[k + i] = 0
    s.torrents[k + T_STATE] = 1
    c[C_TORRENTS]!++
    this.endWrite(k)
    insertIndex(s, number + 1)
    return k
  }

  isSwarmEmpty(k: number): boolean {
    const T = this.store.torrents
    const e = this.store.extensionOffsetOf(k)
    const v4 = sizeOf(T[k + T_LEECHERS + 1]!) + sizeOf(T[k + T_SEEDERS + 1]!)
    if (v4 > 0 || e < 0) return v4 === 0
    const E = this.store.extensions
    return sizeOf(E[e + E_LEECHERS + 1]!) + sizeOf(E[e + E_SEEDERS + 1]!) === 0 && !hasWebPeers(this.store, e)
  }

  markEmpty(k: number): void {
    this.store.torrents[k + T_EMPTY_SINCE] = this.store.control[C_BUCKET]! | 0x10000
  }

  /**
   * Drops an empty torrent. One that is published or has completed downloads is kept for
   * EMPTY_TORRENT_TTL_MS.
   */
  dropIfUnused(k: number): void {
    const s = this.store
    const since = s.torrents[k + T_EMPTY_SINCE]!
    if (since === 0) return
    const age = (s.control[C_BUCKET]! - since) & 0xffff
    const kept = s.torrents[k + T_COMPLETED]! > 0 || s.torrents[k + T_PUBLICATION] !== 0
    if (kept && age * BUCKET_MS < EMPTY_TORRENT_TTL_MS && !this.isDenied(k)) return
    this.dropTorrent(k)
  }

  /** Removes a torrent and frees everything that it holds. */
  dropTorrent(k: number): void {
    const s = this.store
    this.beginWrite(k)
    removeIndex(s, k / TORRENT_RECORD_WORDS + 1)
    const e = s.extensionOffsetOf(k)
    for (const at of [T_LEECHERS, T_SEEDERS]) s.peers4.clear(s.torrents, k + at)
    if (e >= 0) {
      for (const at of [E_LEECHERS, E_SEEDERS]) s.peers6.clear(s.extensions, e + at)
      clearWebPeers(s, e)
      s.tags.clear(s.extensions, e + E_TAGS)
      s.extensions[e + E_FREE] = s.control[C_EXTENSION_FREE]!
      s.control[C_EXTENSION_FREE] = e / TORRENT_RECORD_WORDS + 1
    }
    freePublication(s, k)
    s.torrents.fill(0, k, k + T_SEQUENCE)
    s.torrents.fill(0, k + T_COMPLETED, k + TORRENT_RECORD_WORDS)
    s.torrents[k + T_FREE] = s.control[C_TORRENT_FREE]!
    s.control[C_TORRENT_FREE] = k / TORRENT_RECORD_WORDS + 1
    s.control[C_TORRENTS]!--
    this.endWrite(k)
  }

  private isDenied(k: number): boolean {
    return this.store.accessActive && !isTorrentAllowed(this.store, this.store.torrents, k)
  }

  /** Flags a swarm that has a non-public address, so that responses to public clients filter its peers. */
  private markPrivate(k: number, words: Int32Array, at: number): void {
    const v6 = (words[at]! & IPV6) !== 0
    const kind = v6
      ? addressClass6(words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!)
      : addressClass4(words[at + 1]!)
    if (kind !== PUBLIC) this.store.torrents[k + T_FLAGS]! |= HAS_PRIVATE
  }

  /** Takes the swarm's seqlock for writing. Readers discard what they read until `endWrite`. */
  beginWrite(k: number): void {
    const s = this.store
    if (s.cow.active) {
      s.cow.beforeWrite(TORRENTS_BUFFER, k * 4, (k + TORRENT_RECORD_WORDS) * 4)
      const e = s.extensionOffsetOf(k)
      if (e >= 0) s.guardExtension(e)
    }
    s.savePreviousCounts(k)
    if (s.buffers.ordered) Atomics.add(s.torrents, k + T_SEQUENCE, 1)
    else lock(s.torrents, k + T_SEQUENCE)
  }

  endWrite(k: number): void {
    const T = this.store.torrents
    Atomics.store(T, k + T_SEQUENCE, (T[k + T_SEQUENCE]! + 1) & 0x3fffffff)
  }
}

/** True if the stored peer `unit` has the same port as `family.key`. */
const hasSamePort = (family: Family, unit: number): boolean => {
  const last = family.keyLength - 1
  return family.units[unit * family.stride + last] === family.key[last]
}

/** True if the stored peer `unit` has the same address as `family.key`. */
const hasSameAddress = (family: Family, unit: number): boolean => {
  const q = unit * family.stride
  for (let i = family.keyLength - 2; i >= 0; i--) if (family.units[q + i] !== family.key[i]) return false
  return true
}
