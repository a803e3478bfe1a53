// A torrent's state for one connected peer.

import { bitfieldByteLength } from './bitfield.ts'
import type { Candidate, PeerInfo, PeerNumber, PeerRank } from './events.ts'

/** Request queue size assumed for a peer that sends no `reqq` (BEP 10), as in libtorrent. */
export const DEFAULT_PEER_REQQ = 250
/** Pipeline depth until the peer's first block shows its rate. A slow peer thus holds few blocks. */
const INITIAL_PIPELINE_DEPTH = 4

export class Peer {
  readonly peerNumber: PeerNumber
  readonly address: string
  /** The peer's listen port. For an incoming peer it is 0 until the peer sends `p` (BEP 10). */
  port: number
  readonly isIncoming: boolean
  readonly peerId: string
  readonly supportsFastExtension: boolean
  readonly connectedAtMs: number

  /** The peer's bitfield, or null if it has all pieces. */
  bitfield: Uint8Array | null
  havePieceCount = 0
  /** Number of pieces that the peer has and we want. For a seeder, use the picker's counts instead. */
  wantedPieceCount = 0
  /** Number of wanted pieces that the peer has and whose download has not started yet. */
  wantedUnstartedPieceCount = 0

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
  isWebSeed = false
  /** True for a web seed that ignores the `Range` header and sends whole files. */
  ignoresHttpRange = false
  /** The piece whose download from this peer was started most recently, or -1. */
  lastStartedPiece = -1

  /** Number of block requests that we have sent to the peer and that it has not yet fulfilled. */
  outstandingRequests = 0
  /** Target number of outstanding requests (pipeline depth). */
  targetPipelineDepth = INITIAL_PIPELINE_DEPTH
  maxRequests = DEFAULT_PEER_REQQ
  /** True if the peer has told us the size of its request queue (`reqq`, BEP 10). */
  hasAdvertisedReqq = false
  /** True during slow start, when the request pipeline grows with each received block. */
  inSlowStart = true
  /** True if the pipeline had space but there was nothing to request. */
  hadNothingToRequest = false
  /** Earliest time for sending this peer duplicate requests for other peers' blocks. */
  nextEndgameRequestAtMs = 0
  /** Time of the last block, or of the first request after an idle period. */
  lastProgressAtMs: number
  /**
   * Smoothed time between blocks while requests are outstanding, or 0 if unknown. Idle time does not count.
   */
  msPerBlock = 0
  /** Number of cancelled blocks that may still arrive because they were in transit. */
  canceledBlocksInTransit = 0
  /**
   * True if a request for the last block of a file includes the padding (BEP 47), as in libtorrent. rqbit
   * disconnects if it does not, and anacrolix if it does.
   */
  acceptsPadding = true
  /** True if the peer's requests timed out. It then gets one request at a time. */
  isSnubbed = false

  /** The allowed fast set that we granted (BEP 6), or null if not yet computed. */
  allowedFastSent: number[] | null = null
  /** The allowed fast set that the peer granted us (BEP 6). */
  readonly allowedFastReceived: number[] = []
  /**
   * Pieces for which the peer has rejected our requests. They count as unavailable until a backoff expires.
   */
  readonly rejectedPieces: number[] = []
  retryRejectedAtMs = 0
  rejectBackoffCount = 0
  /** Rejects minus received blocks since the last tick. */
  rejectsMinusBlocksThisTick = 0
  readonly piecesSuggestedByPeer: number[] = []
  /** Number of pieces that we suggested to the peer, less the number that it has begun to request since. */
  suggestionsAhead = 0

  /** True if the peer supports PEX (BEP 11). */
  supportsPex = false
  nextPexSendAtMs = 0
  /** Time of the peer's last PEX message. */
  lastPexReceivedAtMs = Number.NEGATIVE_INFINITY
  /** The peers that we have sent to this peer by PEX. */
  readonly peersSentByPex = new Map<PeerNumber, Candidate>()

  /** The ID of an older, duplicate connection to the same peer, or 0 if there is none. */
  olderDuplicateConnection: PeerNumber = 0
  /** User-assigned priority. */
  userPriority: PeerRank = 'normal'
  /** True once a piece from this peer alone has passed its hash check, which allows more requests. */
  hasVerifiedPiece = false
  /** True if the peer contributed to a corrupt piece. We then download whole pieces from it alone. */
  isSuspectedOfCorruption = false
  /** Penalty points for the peer's messages in the current choking round. Too many get it banned. */
  floodPenaltyPoints = 0

  /** Number of blocks queued for upload to the peer. */
  queuedUploadBlockCount = 0

  downloadedBytes = 0
  uploadedBytes = 0
  /** Smoothed rate at which we download from the peer. */
  downloadBytesPerSecond = 0
  uploadBytesPerSecond = 0
  /** Total bytes downloaded from the peer at the time of the last rate measurement. */
  downloadedAtLastMeasurement = 0
  uploadedAtLastMeasurement = 0
  /** Bytes downloaded from the peer (uploaded to it, when seeding) as of the last choking round. */
  bytesAtLastChokeRound = 0
  chokeRoundBytesPerSecond = 0
  unchokePriorityScore = 0

  constructor(info: PeerInfo, piecesCount: number, nowMs: number) {
    this.peerNumber = info.peer
    this.address = info.address
    this.port = info.incoming ? 0 : info.port
    this.isIncoming = info.incoming
    this.peerId = String.fromCharCode(...info.peerId)
    this.supportsFastExtension = info.supportsFastExtension
    this.connectedAtMs = nowMs
    this.lastProgressAtMs = nowMs
    this.bitfield = new Uint8Array(bitfieldByteLength(piecesCount))
  }

  /** The address and client version. The port and the rest of the peer ID can change with each connection. */
  get clientKey(): string {
    return `${this.address} ${this.peerId.slice(0, 8)}`
  }
}
