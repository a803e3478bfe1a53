// Read side of a WebSocket (WebTorrent) announce: decides whether it needs a change, and returns the counts
// and the peers that can receive its offers. Its records are change records with the WEBSOCKET_PEER_FLAG
// flag. An announce never refreshes such a peer. The replica that holds its socket refreshes it periodically
// (`encodeRefreshIfDue`), until the socket closes or the announces stop.

import { encodePeerRefresh } from '../entries/refreshes.ts'
import { ownerBitOf } from '../peers/socket-owners.ts'
import {
  firstOwnerBitOf,
  hasDifferentPeerIdPrefix,
  ownerReplicaMaskOf,
  peerIdPrefixOf,
  webPeerSetOffset,
} from '../peers/web-peers.ts'
import {
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_KIND_MASK,
  CHANGE_PEER_DETAILS_OFFSET,
  IPV6_FLAG,
  type KIND_PUT_PEER,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
  WEBSOCKET_PEER_FLAG,
} from '../table/change.ts'
import { peerSetSizeOf } from '../table/family.ts'
import { CTRL_TIME_BUCKET_OFFSET, EXT_WEB_LEECHER_SET_OFFSET, TIME_BUCKET_MS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { ANNOUNCE_NEEDS_COMMIT, ANNOUNCE_NO_UPDATE, Announcer } from './announce.ts'

/** Maximum number of peers that are selected to receive the WebRTC offers of one announce. */
export const MAX_OFFER_RECIPIENTS = 32

/** Writes the change record of a WebSocket peer. `peerId` and `infoHash` have 20 bytes each. */
export function writeWebChangeRecord(
  words: Int32Array,
  kind: typeof KIND_PUT_PEER | typeof KIND_REMOVE_PEER,
  flags: number,
  peerId: Uint8Array,
  infoHash: Uint8Array,
): void {
  const bytes = new Uint8Array(words.buffer, words.byteOffset)
  words[0] = kind | flags | WEBSOCKET_PEER_FLAG | IPV6_FLAG | ((peerId[18]! | (peerId[19]! << 8)) << 16)
  bytes.set(peerId.subarray(2, 18), 4)
  bytes.set(peerId, CHANGE_PEER_DETAILS_OFFSET * 4)
  bytes.set(infoHash, CHANGE_INFO_HASH_OFFSET * 4)
  words[CHANGE_IDENTITY_TAG_OFFSET] = peerId[0]! | (peerId[1]! << 8)
}

export class WebAnnouncer extends Announcer {
  /** Number of peers that the last announce selected to receive WebRTC offers. */
  selectedPeerCount = 0
  /** The peer_ids of the peers selected by the last announce, 20 bytes each. */
  readonly selectedPeerIds = new Uint8Array(MAX_OFFER_RECIPIENTS * 20)
  /**
   * For each peer, the bit mask of the replicas that own a socket of it
   * (tracker/swarm/peers/socket-owners.ts).
   */
  readonly ownerReplicaMasks = new Uint16Array(MAX_OFFER_RECIPIENTS)
  /** For each peer, the bit of the replica at which it connected first, or 0 if that is unknown. */
  readonly firstOwnerBits = new Uint16Array(MAX_OFFER_RECIPIENTS)
  private readonly selectedPeerSlots = new Int32Array(MAX_OFFER_RECIPIENTS)
  private readonly peerIdSuffixes = new Uint16Array(MAX_OFFER_RECIPIENTS * 9)
  private readonly peerIdSuffixBytes = new Uint8Array(this.peerIdSuffixes.buffer)
  private readonly localMember: { readonly id: number; readonly incarnation: number }

  /** `self` identifies the member, and the run of its process, that holds the sockets. */
  constructor(store: Store, seed: number, self: { readonly id: number; readonly incarnation: number }) {
    super(store, seed)
    this.localMember = self
    this.selector.selectsBrowsers = true
  }

  /** The bit that marks WebSocket peers connected to this replica, or 0 if it has none. */
  get localReplicaOwnerBit(): number {
    return ownerBitOf(this.store, this.localMember.id, this.localMember.incarnation)
  }

  /** `want` must not exceed MAX_OFFER_RECIPIENTS. It never returns ANNOUNCE_RENEWS_TIMESTAMP. */
  override announce(words: Int32Array, at: number, want: number): number {
    return super.announce(words, at, want, 0, this.peerIdSuffixes, 0, this.selectedPeerSlots)
  }

  override buildResponse(words: Int32Array, at: number, want: number): boolean {
    this.selectedPeerCount = 0
    return super.buildResponse(words, at, want, 0, this.peerIdSuffixes, 0, this.selectedPeerSlots)
  }

  /**
   * Returns an encoded timestamp refresh for the WebSocket peer in `words` if its last refresh was at least
   * `afterMs` ago, and 0 if none is due. Returns null if the table does not list the peer at this replica
   * with the same seeder state.
   */
  encodeRefreshIfDue(words: Int32Array, afterMs: number): number | null {
    const k = this.store.findTorrentOffset(words, CHANGE_INFO_HASH_OFFSET)
    if (k < 0) return null
    this.locateClientInSwarm(k, words, 0)
    const family = this.store.peers6
    const unit = this.clientPeerSlot
    if (
      unit < 0 ||
      this.hasSeederStateChanged ||
      (ownerReplicaMaskOf(family, unit) & this.localReplicaOwnerBit) === 0
    )
      return null
    const age =
      (this.controlWords[CTRL_TIME_BUCKET_OFFSET]! -
        family.unitUint16s[unit * family.uint16sPerUnit + family.uint16sPerKey]!) &
      0xffff
    return age * TIME_BUCKET_MS < afterMs ? 0 : encodePeerRefresh(family, unit)
  }

  /**
   * Returns the bit mask of the replicas that hold a socket of the peer in `words`, or 0 if the peer is not
   * stored.
   */
  ownerReplicaMaskOf(words: Int32Array): number {
    const k = this.store.findTorrentOffset(words, CHANGE_INFO_HASH_OFFSET)
    if (k < 0) return 0
    this.locateClientInSwarm(k, words, 0)
    return this.clientPeerSlot < 0 ? 0 : ownerReplicaMaskOf(this.store.peers6, this.clientPeerSlot)
  }

  protected override locateClientInSwarm(k: number, words: Int32Array, at: number): void {
    this.clientPeerSlot = -1
    this.hasSeederStateChanged = false
    const e = this.store.extensionOffsetOf(k)
    if (e < 0) return
    const { peers6, extensionRecords } = this.store
    const seeder = (words[at]! & SEEDER_FLAG) !== 0
    for (let i = 0; i < 4; i++) {
      peers6.lookupKey[2 * i] = words[at + 1 + i]!
      peers6.lookupKey[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    peers6.lookupKey[8] = words[at]! >>> 16
    this.clientPeerSlot = peers6.findByLookupKey(extensionRecords, webPeerSetOffset(e, seeder))
    if (this.clientPeerSlot < 0) {
      this.clientPeerSlot = peers6.findByLookupKey(extensionRecords, webPeerSetOffset(e, !seeder))
      this.hasSeederStateChanged = this.clientPeerSlot >= 0
    }
    if (!hasDifferentPeerIdPrefix(peers6, this.clientPeerSlot, words, at)) return
    this.clientPeerSlot = -1
    this.hasSeederStateChanged = false
  }

  protected override classifyAnnounce(k: number, words: Int32Array, at: number, want: number): number {
    this.locateClientInSwarm(k, words, at)
    if (
      this.clientPeerSlot < 0 ||
      this.hasSeederStateChanged ||
      (ownerReplicaMaskOf(this.store.peers6, this.clientPeerSlot) & this.localReplicaOwnerBit) === 0
    )
      return ANNOUNCE_NEEDS_COMMIT
    this.writeResponseCountsAndPeers(k, words, at, want)
    return ANNOUNCE_NO_UPDATE
  }

  /**
   * Reads the swarm's counts and selects the WebSocket peers that get the client's offers. A seeder gets only
   * leechers.
   */
  protected override writeResponseCountsAndPeers(
    k: number,
    words: Int32Array,
    at: number,
    want: number,
  ): void {
    this.readSwarmCounts(k)
    this.selectedPeerCount = 0
    const e = this.store.extensionOffsetOf(k)
    if (want <= 0 || e < 0 || (words[at]! & CHANGE_KIND_MASK) === KIND_REMOVE_PEER) return
    const { peers6, extensionRecords } = this.store
    const w = this.selector
    w.isClientSeeder = (words[at]! & SEEDER_FLAG) !== 0
    w.hidesPrivateIps = false
    w.excludedIdentityTag = 0
    w.excludedPasskey = this.excludedPasskeyOf(words, at)
    w.clientPeerSlot = this.clientPeerSlot
    w.hasSeederStateChanged = this.hasSeederStateChanged
    w.selectedSlotCount = 0
    const leechers = peerSetSizeOf(extensionRecords[e + EXT_WEB_LEECHER_SET_OFFSET + 1]!)
    const limit = w.isClientSeeder ? Math.min(want, leechers) : want
    if (limit === 0) return
    const end = w.writeRandomPeers(
      peers6,
      extensionRecords,
      e + EXT_WEB_LEECHER_SET_OFFSET,
      limit,
      this.peerIdSuffixes,
      0,
    )
    this.selectedPeerCount = Math.floor(end / 9)
    for (let i = 0; i < this.selectedPeerCount; i++) {
      const unit = this.selectedPeerSlots[i]! & 0x7fffffff
      const first = peerIdPrefixOf(peers6, unit)
      this.selectedPeerIds[i * 20] = first
      this.selectedPeerIds[i * 20 + 1] = first >>> 8
      this.selectedPeerIds.set(this.peerIdSuffixBytes.subarray(i * 18, i * 18 + 18), i * 20 + 2)
      this.ownerReplicaMasks[i] = ownerReplicaMaskOf(peers6, unit)
      this.firstOwnerBits[i] = firstOwnerBitOf(peers6, unit)
    }
  }
}
