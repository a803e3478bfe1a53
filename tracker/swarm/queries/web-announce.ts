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
import { EXTENSION, IPV6_ENDPOINT_UINT16S } from '../records/torrent.ts'
import {
  CHANGE,
  CHANGE_ADDRESS_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_PEER_DETAILS_OFFSET,
  isLeave,
  isSeeder,
  type KIND_PUT_PEER,
  type KIND_REMOVE_PEER,
  networkPortOf,
  WEBSOCKET_PEER_FLAG,
  word0For,
} from '../table/change.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import { sizeOfSet } from '../table/peer-set.ts'
import type { Store } from '../table/store.ts'
import { type AnnounceDecision, Announcer } from './announce.ts'
import { unitOfHandle } from './peer-selection.ts'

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
  const port = peerId[18]! | (peerId[19]! << 8)
  words[CHANGE.offsets.word0] = kind | flags | WEBSOCKET_PEER_FLAG | word0For(port, true, false)
  bytes.set(peerId.subarray(2, 18), CHANGE_ADDRESS_OFFSET * 4)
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
  private readonly peerIdSuffixes = new Uint16Array(MAX_OFFER_RECIPIENTS * IPV6_ENDPOINT_UINT16S)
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

  /** `want` must not exceed MAX_OFFER_RECIPIENTS. It never returns 'refresh'. */
  override announce(words: Int32Array, at: number, want: number): AnnounceDecision {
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
    const age = this.store.bucketsSince(family.timeBucketOf(unit))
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

  protected override findClient(k: number, words: Int32Array, at: number, seeder: boolean): number {
    const e = this.store.extensionOffsetOf(k)
    if (e < 0) return -1
    const { peers6, extensionRecords } = this.store
    peers6.setLookupEndpoint(words, at + CHANGE_ADDRESS_OFFSET, networkPortOf(words[at]!))
    const unit = peers6.findByLookupKey(extensionRecords, webPeerSetOffset(e, seeder))
    return hasDifferentPeerIdPrefix(peers6, unit, words, at) ? -1 : unit
  }

  protected override classifyAnnounce(
    k: number,
    words: Int32Array,
    at: number,
    want: number,
  ): AnnounceDecision {
    this.locateClientInSwarm(k, words, at)
    if (
      this.clientPeerSlot < 0 ||
      this.hasSeederStateChanged ||
      (ownerReplicaMaskOf(this.store.peers6, this.clientPeerSlot) & this.localReplicaOwnerBit) === 0
    )
      return 'needs commit'
    this.writeResponseCountsAndPeers(k, words, at, want)
    return 'no update'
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
    if (want <= 0 || e < 0 || isLeave(words[at]!)) return
    const { peers6, extensionRecords } = this.store
    const w = this.selector
    w.isClientSeeder = isSeeder(words[at]!)
    w.hidesPrivateIps = false
    w.excludedIdentityTag = 0
    w.excludedPasskey = this.excludedPasskeyOf(words, at)
    w.clientPeerSlot = this.clientPeerSlot
    w.hasSeederStateChanged = this.hasSeederStateChanged
    w.selectedSlotCount = 0
    const leechers = sizeOfSet(extensionRecords, webPeerSetOffset(e, false))
    const limit = w.isClientSeeder ? Math.min(want, leechers) : want
    if (limit === 0) return
    const end = w.writeRandomPeers(
      peers6,
      extensionRecords,
      e + EXTENSION.offsets.web,
      limit,
      this.peerIdSuffixes,
      0,
    )
    this.selectedPeerCount = Math.floor(end / IPV6_ENDPOINT_UINT16S)
    for (let i = 0; i < this.selectedPeerCount; i++) {
      const unit = unitOfHandle(this.selectedPeerSlots[i]!)
      const first = peerIdPrefixOf(peers6, unit)
      this.selectedPeerIds[i * 20] = first
      this.selectedPeerIds[i * 20 + 1] = first >>> 8
      this.selectedPeerIds.set(this.peerIdSuffixBytes.subarray(i * 18, i * 18 + 18), i * 20 + 2)
      this.ownerReplicaMasks[i] = ownerReplicaMaskOf(peers6, unit)
      this.firstOwnerBits[i] = firstOwnerBitOf(peers6, unit)
    }
  }
}
