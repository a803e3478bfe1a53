// Read side of a WebSocket (WebTorrent) announce: decides whether it needs a change, and returns the counts
// and the peers that can receive its offers. Its records are change records with the WEB flag. An announce
// never refreshes such a peer. The peer lives as long as its socket, and the owning replica refreshes it
// periodically (`refreshWordOf`).

import { refreshWordOf } from '../entries/refreshes.ts'
import { socketOwnerBit } from '../peers/socket-owners.ts'
import { isOtherPeer, ownersOf, peerIdPrefixOf, webPeerSetOffset } from '../peers/web-peers.ts'
import { IPV6, KIND_MASK, LEAVE, type PUT, SEEDER, WEB, WORD_HASH, WORD_TAG } from '../table/change.ts'
import { sizeOf } from '../table/family.ts'
import { BUCKET_MS, C_BUCKET, E_WEB_LEECHERS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { Announcer, CHANGE, NONE } from './announce.ts'

/** Maximum number of peers in one result. */
export const MAX_OFFER_PEERS = 32

/** Writes the change record of a WebSocket peer. `peerId` and `infoHash` have 20 bytes each. */
export function writeWebChangeRecord(
  words: Int32Array,
  kind: typeof PUT | typeof LEAVE,
  flags: number,
  peerId: Uint8Array,
  infoHash: Uint8Array,
): void {
  const bytes = new Uint8Array(words.buffer, words.byteOffset)
  words[0] = kind | flags | WEB | IPV6 | ((peerId[18]! | (peerId[19]! << 8)) << 16)
  bytes.set(peerId.subarray(2, 18), 4)
  bytes.set(infoHash, WORD_HASH * 4)
  words[WORD_TAG] = peerId[0]! | (peerId[1]! << 8)
}

export class WebAnnouncer extends Announcer {
  /** Number of peers in the last result. */
  peerCount = 0
  /** The peer_ids of the peers selected by the last announce, 20 bytes each. */
  readonly peerIds = new Uint8Array(MAX_OFFER_PEERS * 20)
  /**
   * For each peer, the bit mask of the replicas that own a socket of it
   * (tracker/swarm/peers/socket-owners.ts).
   */
  readonly owners = new Uint16Array(MAX_OFFER_PEERS)
  private readonly handles = new Int32Array(MAX_OFFER_PEERS)
  private readonly keys = new Uint16Array(MAX_OFFER_PEERS * 9)
  private readonly keyBytes = new Uint8Array(this.keys.buffer)
  private readonly self: { readonly id: number; readonly incarnation: number }

  /** `self` identifies the member, and the run of its process, that holds the sockets. */
  constructor(store: Store, seed: number, self: { readonly id: number; readonly incarnation: number }) {
    super(store, seed)
    this.self = self
  }

  /** The bit that marks WebSocket peers connected to this replica, or 0 if it has none. */
  get ownerBit(): number {
    return socketOwnerBit(this.store, this.self.id, this.self.incarnation)
  }

  /** `announce` for WebSocket peers. Returns NONE, CHANGE, DENIED or BUSY. */
  announceWeb(words: Int32Array, want: number): number {
    return this.announce(words, 0, Math.min(want, MAX_OFFER_PEERS), 0, this.keys, 0, this.handles)
  }

  /** `buildResponse` for WebSocket peers. */
  buildWebResponse(words: Int32Array, at: number, want: number): boolean {
    this.peerCount = 0
    return this.buildResponse(words, at, Math.min(want, MAX_OFFER_PEERS), 0, this.keys, 0, this.handles)
  }

  /**
   * Returns the refresh word for this record's peer if it was last refreshed at least `afterMs` ago, and 0 if
   * no refresh is due. Returns null if the table does not have the peer in this state at this replica.
   */
  refreshWordOf(words: Int32Array, afterMs: number): number | null {
    const k = this.store.torrent(words, WORD_HASH)
    if (k < 0) return null
    this.locateOwnEntry(k, words, 0)
    const family = this.store.peers6
    const unit = this.ownSlot
    if (unit < 0 || this.ownSlotInOtherSet || (ownersOf(family, unit) & this.ownerBit) === 0) return null
    const age = (this.control[C_BUCKET]! - family.units[unit * family.stride + family.keyLength]!) & 0xffff
    return age * BUCKET_MS < afterMs ? 0 : refreshWordOf(family, unit)
  }

  /**
   * Returns the bit mask of the replicas that hold a socket of the peer in `words`, or 0 if the peer is not
   * stored.
   */
  ownersOf(words: Int32Array): number {
    const k = this.store.torrent(words, WORD_HASH)
    if (k < 0) return 0
    this.locateOwnEntry(k, words, 0)
    return this.ownSlot < 0 ? 0 : ownersOf(this.store.peers6, this.ownSlot)
  }

  protected override locateOwnEntry(k: number, words: Int32Array, at: number): void {
    this.ownSlot = -1
    this.ownSlotInOtherSet = false
    const e = this.store.extensionOffsetOf(k)
    if (e < 0) return
    const { peers6, extensions } = this.store
    const seeder = (words[at]! & SEEDER) !== 0
    for (let i = 0; i < 4; i++) {
      peers6.key[2 * i] = words[at + 1 + i]!
      peers6.key[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    peers6.key[8] = words[at]! >>> 16
    this.ownSlot = peers6.find(extensions, webPeerSetOffset(e, seeder))
    if (this.ownSlot < 0) {
      this.ownSlot = peers6.find(extensions, webPeerSetOffset(e, !seeder))
      this.ownSlotInOtherSet = this.ownSlot >= 0
    }
    if (!isOtherPeer(peers6, this.ownSlot, words, at)) return
    this.ownSlot = -1
    this.ownSlotInOtherSet = false
  }

  protected override classifyAnnounce(k: number, words: Int32Array, at: number, want: number): number {
    this.locateOwnEntry(k, words, at)
    if (
      this.ownSlot < 0 ||
      this.ownSlotInOtherSet ||
      (ownersOf(this.store.peers6, this.ownSlot) & this.ownerBit) === 0
    )
      return CHANGE
    this.fillResponse(k, words, at, want)
    return NONE
  }

  /**
   * Reads the swarm's counts and selects the WebSocket peers that get the client's offers. A seeder gets only
   * leechers.
   */
  protected override fillResponse(k: number, words: Int32Array, at: number, want: number): void {
    this.readSwarmCounts(k)
    this.peerCount = 0
    const e = this.store.extensionOffsetOf(k)
    if (want <= 0 || e < 0 || (words[at]! & KIND_MASK) === LEAVE) return
    const { peers6, extensions } = this.store
    const w = this.selector
    w.seeder = (words[at]! & SEEDER) !== 0
    w.hidePrivate = false
    w.tag = 0
    w.ownSlot = this.ownSlot
    w.ownSlotInOtherSet = this.ownSlotInOtherSet
    w.handle = 0
    const leechers = sizeOf(extensions[e + E_WEB_LEECHERS + 1]!)
    const limit = w.seeder ? Math.min(want, leechers) : want
    if (limit === 0) return
    const end = w.write(peers6, extensions, e + E_WEB_LEECHERS, limit, this.keys, 0)
    this.peerCount = Math.floor(end / 9)
    for (let i = 0; i < this.peerCount; i++) {
      const unit = this.handles[i]! & 0x7fffffff
      const first = peerIdPrefixOf(peers6, unit)
      this.peerIds[i * 20] = first
      this.peerIds[i * 20 + 1] = first >>> 8
      this.peerIds.set(this.keyBytes.subarray(i * 18, i * 18 + 18), i * 20 + 2)
      this.owners[i] = ownersOf(peers6, unit)
    }
  }
}
