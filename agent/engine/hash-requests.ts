// Exchanges Merkle hashes with peers (BEP 52). It requests missing piece layers from several peers in
// parallel, verifies every response against the tree, and serves hash requests. Requests from peers that do
// not read their responses are dropped.

import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import { decodeHashes, encodeHashes } from '@skep/wire/bittorrent/hash-messages.ts'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import { type HashRequest, NODE_BYTES } from '@skep/wire/bittorrent/merkle.ts'
import { type Handshake, MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import type { PeerConnection } from '../peer/peer-connection.ts'
import type { PeerNumber } from '../torrent/state/events.ts'
import type { PieceRoots } from '../torrent/state/piece-layers.ts'

const BLOCK_HASH_BYTES = 20
/** Maximum number of outstanding requests, in total and per peer. */
const MAX_PENDING_REQUESTS = 64
const MAX_REQUESTS_PER_PEER = 8
/** A hash request that has no response after this time is sent again, possibly to another peer. */
const REQUEST_TIMEOUT_MS = 10_000
/** Interval at which `hash reject` responses are forgotten, since the peer may have the hashes by then. */
const REJECTION_RESET_MS = 30_000
/** Requests from a peer are ignored while its send buffer exceeds this size. */
const MAX_UNSENT_BYTES = 1024 * 1024

/** Maximum number of failed pieces whose leaf hashes are being requested. The oldest is dropped first. */
const MAX_FAILED_PIECES = 16
/** Maximum number of queued leaf hash requests from peers. Each one requires reading and hashing a piece. */
const MAX_QUEUED_READS = 8
/**
 * Maximum number of leaf hash requests served per connection. Honest peers send them only after a hash
 * failure.
 */
const MAX_READS_PER_PEER = 32

export type HashEvents = {
  /** All piece layers are known, so every piece can be verified and the .torrent file is complete. */
  onLayersComplete(): void
  onInvalidHashes(peer: PeerNumber): void
  /** Delivers the correct 32-byte leaf hashes of a failed piece. */
  onBlockHashes(piece: number, hashes: Uint8Array): void
  /** Returns the leaf hashes of a piece, or null if the piece is missing or unreadable. */
  read(piece: number): Promise<Uint8Array | null>
}

type PendingRequest = { readonly peer: PeerNumber; readonly atMs: number }

export class HashExchange {
  private readonly infoHashV2: Uint8Array
  private readonly roots: PieceRoots
  private readonly peers: ReadonlyMap<PeerNumber, PeerConnection>
  private readonly events: HashEvents
  /** Outstanding requests, keyed by pieces root, layer and index. */
  private readonly pendingRequests = new Map<string, PendingRequest>()
  private rejectedRequestKeys = new Set<string>()
  private readonly failedPieces = new Map<string, { readonly piece: number; readonly request: HashRequest }>()
  private readQueue: Promise<void> = Promise.resolve()
  private queuedReadCount = 0
  private readonly leafReadCountByPeer = new WeakMap<PeerConnection, number>()
  private rejectionsResetAtMs = 0

  constructor(
    infoHashV2: Uint8Array,
    roots: PieceRoots,
    peers: ReadonlyMap<PeerNumber, PeerConnection>,
    events: HashEvents,
  ) {
    this.infoHashV2 = infoHashV2
    this.roots = roots
    this.peers = peers
    this.events = events
  }

  /** Expires and sends requests. Call it once per second and when a peer connects. */
  sendRequests(nowMs: number): void {
    if (this.roots.complete && this.failedPieces.size === 0) return
    if (nowMs > this.rejectionsResetAtMs + REJECTION_RESET_MS) {
      this.rejectionsResetAtMs = nowMs
      this.rejectedRequestKeys.clear()
    }
    const counts = new Map<PeerNumber, number>()
    for (const [key, { peer, atMs }] of this.pendingRequests)
      if (!this.peers.has(peer) || nowMs > atMs + REQUEST_TIMEOUT_MS) this.pendingRequests.delete(key)
      else counts.set(peer, 1 + (counts.get(peer) ?? 0))
    const leafRequests = [...this.failedPieces.values()].map(({ request }) => request)
    for (const request of [...leafRequests, ...this.roots.missingRequests(MAX_PENDING_REQUESTS)]) {
      const key = hashRequestKey(request)
      if (this.pendingRequests.has(key)) continue
      const peer = this.pickPeer(key, counts)
      if (peer === null) continue
      counts.set(peer.number, 1 + (counts.get(peer.number) ?? 0))
      this.pendingRequests.set(key, { peer: peer.number, atMs: nowMs })
      peer.sendLongMessage(MESSAGE.hashRequest, encodeHashes(request))
    }
  }

  /**
   * Requests the leaf hashes of a failed piece that came from several peers, to identify the sender of the
   * bad block.
   */
  onCorruptPiece(piece: number, nowMs: number): void {
    const request = this.roots.blockHashRequest(piece)
    if (request === null) return
    this.failedPieces.set(hashRequestKey(request), { piece, request })
    if (this.failedPieces.size > MAX_FAILED_PIECES)
      this.failedPieces.delete(this.failedPieces.keys().next().value!)
    this.sendRequests(nowMs)
  }

  /** Stops requesting leaf hashes for a piece that has now passed its hash check. */
  onPieceVerified(piece: number): void {
    for (const [key, failed] of this.failedPieces) if (failed.piece === piece) this.failedPieces.delete(key)
  }

  /** Returns the eligible peer with the fewest outstanding requests, or null if there is none. */
  private pickPeer(key: string, counts: ReadonlyMap<PeerNumber, number>): PeerConnection | null {
    let [best, fewest]: [PeerConnection | null, number] = [null, MAX_REQUESTS_PER_PEER]
    for (const peer of this.peers.values()) {
      const count = counts.get(peer.number) ?? 0
      if (
        count >= fewest ||
        !this.supportsV2(peer.handshake) ||
        this.rejectedRequestKeys.has(`${peer.number} ${key}`)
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
      this.respond(peer, request)
      return
    }
    const key = hashRequestKey(request)
    if (this.pendingRequests.get(key)?.peer !== peer.number) return
    this.pendingRequests.delete(key)
    const failed = this.failedPieces.get(key)
    if (kind === MESSAGE.hashReject) this.rejectedRequestKeys.add(`${peer.number} ${key}`)
    else if (failed !== undefined) {
      if (this.roots.verifyBlockHashes(failed.piece, hashes)) {
        this.failedPieces.delete(key)
        this.events.onBlockHashes(failed.piece, hashes)
      } else this.events.onInvalidHashes(peer.number)
    } else if (!this.roots.addHashes(request, hashes)) this.events.onInvalidHashes(peer.number)
    else if (this.roots.complete) this.events.onLayersComplete()
    this.sendRequests(nowMs)
  }

  private respond(peer: PeerConnection, request: HashRequest): void {
    if (peer.transport.bufferedBytes > MAX_UNSENT_BYTES) return
    const piece = this.roots.requestedPiece(request)
    const before = this.leafReadCountByPeer.get(peer) ?? 0
    if (piece === null || this.queuedReadCount >= MAX_QUEUED_READS || before >= MAX_READS_PER_PEER)
      sendHashes(peer, request, this.roots.hashesFor(request))
    else {
      // Copy the root, because the request points into a reused receive buffer.
      const copy = { ...request, piecesRoot: Uint8Array.from(request.piecesRoot) }
      this.queuedReadCount++
      this.leafReadCountByPeer.set(peer, before + 1)
      this.readQueue = this.readQueue.then(async () => {
        const leaves = await this.events.read(piece)
        this.queuedReadCount--
        if (!this.peers.has(peer.number)) return
        sendHashes(peer, copy, leaves === null ? null : this.roots.blockHashResponse(copy, piece, leaves))
      })
    }
  }
}

/** Sends the hashes, or a `hash reject` if `hashes` is null. */
function sendHashes(peer: PeerConnection, request: HashRequest, hashes: Uint8Array | null): void {
  if (hashes === null) peer.sendLongMessage(MESSAGE.hashReject, encodeHashes(request))
  else peer.sendLongMessage(MESSAGE.hashes, encodeHashes(request, hashes))
}

const hashRequestKey = ({ piecesRoot, baseLayer, index }: HashRequest): string =>
  `${latin1(piecesRoot)} ${baseLayer} ${index}`

/** Truncates the first `blocks` leaf hashes to the 20 bytes that the torrent core compares. */
export function truncateLeafHashes(hashes: Uint8Array, blocks: number): Uint8Array {
  const count = Math.min(blocks, hashes.length / NODE_BYTES)
  const truncated = new Uint8Array(count * BLOCK_HASH_BYTES)
  for (let i = 0; i < count; i++)
    truncated.set(hashes.subarray(i * NODE_BYTES, i * NODE_BYTES + BLOCK_HASH_BYTES), i * BLOCK_HASH_BYTES)
  return truncated
}
