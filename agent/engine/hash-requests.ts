// Exchanges Merkle hashes with peers (BEP 52). It requests missing piece layers from several peers in
// parallel, verifies every response against the tree, and serves hash requests. Requests from peers that do
// not read their responses are dropped.

import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import { decodeHashes, encodeHashes } from '@skep/wire/bittorrent/hash-messages.ts'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import { type HashRequest, NODE_BYTES } from '@skep/wire/bittorrent/merkle.ts'
import { type Handshake, MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import type { PeerConnection } from '../peer/peer-connection.ts'
import type { PeerNumber } from '../torrent/state/events.ts'
import type { PieceRoots } from '../torrent/state/piece-layers.ts'

const TRUNCATED_LEAF_HASH_BYTES = 20
/** Maximum number of outstanding hash requests, to all peers together. */
const MAX_PENDING_HASH_REQUESTS = 64
const MAX_REQUESTS_PER_PEER = 8
/** A hash request that has no response after this time is sent again, possibly to another peer. */
const REQUEST_TIMEOUT_MS = 10_000
/** Interval at which a peer is asked again for hashes that it did not deliver. It may have them by then. */
const ASK_AGAIN_INTERVAL_MS = 30_000
/** A peer's hash requests are ignored while more than this many bytes wait to be sent to it. */
const MAX_PEER_SEND_BUFFER_BYTES = 1024 * 1024

/** Maximum number of failed pieces whose leaf hashes are being requested. The oldest is dropped first. */
const MAX_TRACKED_CORRUPT_PIECES = 16
/** Maximum number of queued leaf hash requests from peers. Each one requires reading and hashing a piece. */
const MAX_QUEUED_LEAF_HASH_READS = 8
/**
 * Maximum number of leaf hash requests served per connection. Honest peers send them only after a hash
 * failure.
 */
const MAX_LEAF_HASH_READS_PER_PEER = 32

export type HashExchangeCallbacks = {
  /** All piece layers are known, so every piece can be verified and the .torrent file is complete. */
  onAllPieceLayersKnown(): void
  onInvalidHashes(peer: PeerNumber): void
  /** Called with the verified 32-byte Merkle leaf hashes of a piece that failed its hash check. */
  onBlockHashes(piece: number, hashes: Uint8Array): void
  /** Returns the leaf hashes of a piece, or null if the piece is missing or unreadable. */
  readLeafHashes(piece: number): Promise<Uint8Array | null>
}

type PendingRequest = {
  readonly peer: PeerNumber
  readonly sentAtMs: number
  /** False for the leaf hashes of a corrupt piece. */
  readonly isForPieceLayer: boolean
  /** True once the peer has rejected the request, and it was sent again without proof layers. */
  isWithoutProof?: true
}

export class HashExchange {
  private readonly infoHashV2: Uint8Array
  private readonly pieceRoots: PieceRoots
  private readonly peers: ReadonlyMap<PeerNumber, PeerConnection>
  private readonly callbacks: HashExchangeCallbacks
  /** Outstanding hash requests, keyed by pieces root, layer and index. */
  private readonly pendingRequests = new Map<string, PendingRequest>()
  private answeredRequestKeys = new Set<string>()
  private readonly corruptPiecesByRequestKey = new Map<
    string,
    { readonly piece: number; readonly request: HashRequest }
  >()
  private leafHashReadQueue: Promise<void> = Promise.resolve()
  private queuedLeafHashReadCount = 0
  private readonly leafReadCountByPeer = new WeakMap<PeerConnection, number>()
  private answersClearedAtMs = 0

  constructor(
    infoHashV2: Uint8Array,
    roots: PieceRoots,
    peers: ReadonlyMap<PeerNumber, PeerConnection>,
    events: HashExchangeCallbacks,
  ) {
    this.infoHashV2 = infoHashV2
    this.pieceRoots = roots
    this.peers = peers
    this.callbacks = events
  }

  /** Drops timed-out hash requests and sends new ones. Call it once per second and when a peer connects. */
  sendDueHashRequests(nowMs: number): void {
    if (this.pieceRoots.hasAllHashes && this.corruptPiecesByRequestKey.size === 0) return
    if (nowMs > this.answersClearedAtMs + ASK_AGAIN_INTERVAL_MS) {
      this.answersClearedAtMs = nowMs
      this.answeredRequestKeys.clear()
    }
    const pendingCountByPeer = new Map<PeerNumber, number>()
    for (const [key, { peer, sentAtMs }] of this.pendingRequests)
      if (!this.peers.has(peer) || nowMs > sentAtMs + REQUEST_TIMEOUT_MS) this.pendingRequests.delete(key)
      else pendingCountByPeer.set(peer, 1 + (pendingCountByPeer.get(peer) ?? 0))
    const leafRequests = [...this.corruptPiecesByRequestKey.values()].map(({ request }) => request)
    for (const request of [
      ...leafRequests,
      ...this.pieceRoots.requestsForMissingHashes(MAX_PENDING_HASH_REQUESTS),
    ]) {
      const key = hashRequestKey(request)
      if (this.pendingRequests.has(key)) continue
      const peer = this.pickLeastLoadedV2Peer(key, pendingCountByPeer)
      if (peer === null) continue
      pendingCountByPeer.set(peer.peerNumber, 1 + (pendingCountByPeer.get(peer.peerNumber) ?? 0))
      const isForPieceLayer = !this.corruptPiecesByRequestKey.has(key)
      this.pendingRequests.set(key, { peer: peer.peerNumber, sentAtMs: nowMs, isForPieceLayer })
      peer.sendMessageWithPayload(MESSAGE.hashRequest, encodeHashes(request))
    }
  }

  /**
   * Requests the leaf hashes of a failed piece that came from several peers, to identify the sender of the
   * bad block.
   */
  requestLeafHashesOfBadPiece(piece: number, nowMs: number): void {
    const request = this.pieceRoots.blockHashRequest(piece)
    if (request === null) return
    this.corruptPiecesByRequestKey.set(hashRequestKey(request), { piece, request })
    dropOldestBeyond(this.corruptPiecesByRequestKey, MAX_TRACKED_CORRUPT_PIECES)
    this.sendDueHashRequests(nowMs)
  }

  /** Stops requesting leaf hashes for a piece that has now passed its hash check. */
  onPieceVerified(piece: number): void {
    for (const [key, failed] of this.corruptPiecesByRequestKey)
      if (failed.piece === piece) this.corruptPiecesByRequestKey.delete(key)
  }

  /** Returns the least loaded v2 peer that has not responded to the request `key`, or null. */
  private pickLeastLoadedV2Peer(
    key: string,
    pendingCountByPeer: ReadonlyMap<PeerNumber, number>,
  ): PeerConnection | null {
    let [best, fewest]: [PeerConnection | null, number] = [null, MAX_REQUESTS_PER_PEER]
    for (const peer of this.peers.values()) {
      const count = pendingCountByPeer.get(peer.peerNumber) ?? 0
      if (
        count >= fewest ||
        !this.supportsV2(peer.remoteHandshake) ||
        this.answeredRequestKeys.has(`${peer.peerNumber} ${key}`)
      )
        continue
      best = peer
      fewest = count
    }
    return best
  }

  /** True if the peer supports v2. A peer that connects with the v2 info-hash may omit the reserved bit. */
  private supportsV2({ v2, infoHash }: Handshake): boolean {
    return v2 || Buffer.compare(infoHash, this.infoHashV2.subarray(0, INFO_HASH_BYTES)) === 0
  }

  /** Handles a `hash request`, `hashes` or `hash reject` message. `kind` is the message ID. */
  handleMessage(peer: PeerConnection, kind: number, body: Uint8Array, nowMs: number): void {
    const decoded = decodeHashes(body)
    if (decoded === null) return
    const { request, hashes } = decoded
    if (kind === MESSAGE.hashRequest) {
      this.respondToHashRequest(peer, request)
      return
    }
    const key = hashRequestKey(request)
    const pending = this.pendingRequests.get(key)
    if (pending?.peer !== peer.peerNumber) return
    const failed = this.corruptPiecesByRequestKey.get(key)
    if (kind === MESSAGE.hashReject && request.proofLayers > 0 && !pending.isWithoutProof) {
      // anacrolix serves hashes only without a proof.
      pending.isWithoutProof = true
      peer.sendMessageWithPayload(MESSAGE.hashRequest, encodeHashes({ ...request, proofLayers: 0 }))
      return
    }
    this.pendingRequests.delete(key)
    // If this response does not settle the request, another peer gets it.
    this.answeredRequestKeys.add(`${peer.peerNumber} ${key}`)
    if (kind === MESSAGE.hashes && pending.isForPieceLayer) {
      if (pending.isWithoutProof) this.pieceRoots.addUnprovenHashes(request, hashes)
      else if (!this.pieceRoots.verifyAndAddHashes(request, hashes))
        this.callbacks.onInvalidHashes(peer.peerNumber)
      if (this.pieceRoots.hasAllHashes) this.callbacks.onAllPieceLayersKnown()
    } else if (failed !== undefined && this.pieceRoots.verifyBlockHashes(failed.piece, hashes)) {
      // Wrong block hashes are no reason for a ban: anacrolix sends piece hashes in their place.
      this.corruptPiecesByRequestKey.delete(key)
      this.callbacks.onBlockHashes(failed.piece, hashes)
    }
    this.sendDueHashRequests(nowMs)
  }

  private respondToHashRequest(peer: PeerConnection, request: HashRequest): void {
    if (peer.transport.unsentBytes > MAX_PEER_SEND_BUFFER_BYTES) return
    const piece = this.pieceRoots.pieceOfBlockHashRequest(request)
    const before = this.leafReadCountByPeer.get(peer) ?? 0
    if (
      piece === null ||
      this.queuedLeafHashReadCount >= MAX_QUEUED_LEAF_HASH_READS ||
      before >= MAX_LEAF_HASH_READS_PER_PEER
    )
      sendHashesOrReject(peer, request, this.pieceRoots.hashesFor(request))
    else {
      // Copy the pieces root, because the request points into a reused receive buffer.
      const copy = { ...request, piecesRoot: Uint8Array.from(request.piecesRoot) }
      this.queuedLeafHashReadCount++
      this.leafReadCountByPeer.set(peer, before + 1)
      this.leafHashReadQueue = this.leafHashReadQueue.then(async () => {
        const leaves = await this.callbacks.readLeafHashes(piece)
        this.queuedLeafHashReadCount--
        if (!this.peers.has(peer.peerNumber)) return
        sendHashesOrReject(
          peer,
          copy,
          leaves === null ? null : this.pieceRoots.blockHashResponse(copy, piece, leaves),
        )
      })
    }
  }
}

/** Sends the hashes, or a `hash reject` if `hashes` is null. */
function sendHashesOrReject(peer: PeerConnection, request: HashRequest, hashes: Uint8Array | null): void {
  if (hashes === null) peer.sendMessageWithPayload(MESSAGE.hashReject, encodeHashes(request))
  else peer.sendMessageWithPayload(MESSAGE.hashes, encodeHashes(request, hashes))
}

function hashRequestKey({ piecesRoot, baseLayer, index }: HashRequest): string {
  return `${latin1(piecesRoot)} ${baseLayer} ${index}`
}

/** Truncates the first `blocks` leaf hashes to 20 bytes each, as smart ban compares them. */
export function truncateLeafHashes(hashes: Uint8Array, blocks: number): Uint8Array {
  const count = Math.min(blocks, hashes.length / NODE_BYTES)
  const truncated = new Uint8Array(count * TRUNCATED_LEAF_HASH_BYTES)
  for (let i = 0; i < count; i++)
    truncated.set(
      hashes.subarray(i * NODE_BYTES, i * NODE_BYTES + TRUNCATED_LEAF_HASH_BYTES),
      i * TRUNCATED_LEAF_HASH_BYTES,
    )
  return truncated
}
