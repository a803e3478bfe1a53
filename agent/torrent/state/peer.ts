// A torrent's state for one connected peer.

import { bytesOfBits } from './bitfield.ts'
import type { Candidate, PeerInfo, PeerNumber, PeerRank } from './events.ts'

/** Request queue size assumed for a peer that sends no `reqq` (BEP 10), as in libtorrent. */
export const DEFAULT_PEER_REQQ = 250
/** Initial pipeline depth, before the peer's rate is known. */
const INITIAL_PIPELINE_DEPTH = 16

export class Peer {
  readonly number: PeerNumber
  readonly address: string
  /** The peer's listen port. For an incoming peer it is 0 until the peer sends `p` (BEP 10). */
  port: number
  readonly incoming: boolean
  readonly peerId: string
  readonly fast: boolean
  readonly connectedMs: number

  /**
   * The peer's bitfield, or null if it has all pieces. `sentBitfield` is true once its bitfield, have-all or
   * have-none has arrived.
   */
  bitfield: Uint8Array | null
  sentBitfield = false
  pieces = 0
  /** Number of pieces that the peer has and we want. For a seeder, use the picker's counts instead. */
  wantedPieces = 0
  /** Number of wanted pieces that the peer has and whose download has not started yet. */
  startablePieces = 0

  /** True if the peer is choking us. */
  peerChoking = true
  /** True if we are choking the peer. */
  amChoking = true
  /** True if the peer is interested in us. */
  peerInterested = false
  /** True if we have told the peer that we are interested. */
  amInterested = false
  /** True if the peer is upload-only (BEP 21). */
  uploadOnly = false

  /** True if the peer is a web seed, that is, an HTTP server (BEP 19). */
  webSeed = false
  /** True for a web seed that ignores the `Range` header and sends whole files. */
  ignoresRange = false
  /** The piece whose download from this peer was started most recently, or -1. */
  lastPiece = -1

  /** Number of block requests that we have sent to the peer and that it has not yet fulfilled. */
  outstandingRequests = 0
  /** Target number of outstanding requests (pipeline depth). */
  queueDepth = INITIAL_PIPELINE_DEPTH
  maxRequests = DEFAULT_PEER_REQQ
  /** True if the peer has told us the size of its request queue (`reqq`, BEP 10). */
  sentReqq = false
  /** True during slow start, when the request pipeline grows with each received block. */
  inSlowStart = true
  /** True if the pipeline had space but there was nothing to request. */
  isStarved = false
  /** Earliest time for sending this peer duplicate requests for other peers' blocks. */
  nextDuplicateMs = 0
  /** Time of the last block, or of the first request after an idle period. */
  lastProgressMs: number
  /** Number of cancelled blocks that may still arrive because they were in transit. */
  canceledInFlight = 0
  /** True if the peer's requests timed out. It then gets one request at a time. */
  snubbed = false

  /** The allowed fast set that we granted (BEP 6), or null if not yet computed. */
  allowedFastSent: number[] | null = null
  /** The allowed fast set that the peer granted us (BEP 6). */
  readonly allowedFastReceived: number[] = []
  /**
   * Pieces that the peer rejected. They count as unavailable until `rejectedUntilMs`, and `rejectBackoffMs`
   * is the current backoff.
   */
  readonly rejectedPieces: number[] = []
  rejectedUntilMs = 0
  rejectBackoffMs = 0
  /** Rejects minus received blocks since the last tick. */
  excessRejects = 0
  readonly suggestedPieces: number[] = []

  /** True if the peer supports PEX (BEP 11). The next message is due at `nextPexMs`. */
  supportsPex = false
  nextPexMs = 0
  /** Time of the peer's last PEX message. */
  lastPexMs = Number.NEGATIVE_INFINITY
  /** The peers that we have sent to this peer by PEX. */
  readonly pexSent = new Map<PeerNumber, Candidate>()

  /** The number of an older, duplicate connection to the same peer, or 0 if there is none. */
  duplicateOf: PeerNumber = 0
  /** User-assigned priority. */
  rank: PeerRank = 'normal'
  /** True once a piece from this peer alone has passed its hash check, which allows more requests. */
  hasVerifiedPiece = false
  /** True if the peer contributed to a corrupt piece. We then download whole pieces from it alone. */
  onParole = false
  /** Number of unrequested blocks received. */
  unrequestedBlocks = 0
  /** Penalty points for the peer's messages in the current choking round. Too many get it banned. */
  floodCost = 0

  /** Number of blocks queued for upload to the peer. */
  queuedUploads = 0

  downBytes = 0
  upBytes = 0
  /** Smoothed rates in bytes per second. */
  downRate = 0
  upRate = 0
  /** `downBytes` and `upBytes` at the last measurement. */
  lastDownBytes = 0
  lastUpBytes = 0
  /** Choker state: the byte count at the last round, the smoothed rate and the resulting score. */
  lastRoundBytes = 0
  roundRate = 0
  chokeScore = 0

  constructor(info: PeerInfo, piecesCount: number, nowMs: number) {
    this.number = info.peer
    this.address = info.address
    this.port = info.incoming ? 0 : info.port
    this.incoming = info.incoming
    this.peerId = String.fromCharCode(...info.peerId)
    this.fast = info.fast
    this.connectedMs = nowMs
    this.lastProgressMs = nowMs
    this.bitfield = new Uint8Array(bytesOfBits(piecesCount))
  }
}
