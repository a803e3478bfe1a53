// What a torrent knows of one connected peer. Refuses: to decide anything.

import { bytesOfBits } from './bits.ts'
import type { Candidate, Greeting, PeerNumber, Rank } from './events.ts'

/** Requests that a peer takes if it does not say (BEP 10, `reqq`): what libtorrent assumes of others. */
export const REQUESTS_ASSUMED = 250
/** Asked of a peer whose speed is not known yet. */
const DEPTH_FIRST = 16

export class Peer {
  readonly number: PeerNumber
  readonly address: string
  /** Where it can be dialled; of one that dialled us 0 until it says so (BEP 10, `p`). */
  port: number
  readonly incoming: boolean
  readonly peerId: string
  readonly fast: boolean
  readonly connectedMs: number

  /**
   * Null: everything. `said`: there was a first message about it, or another message, which ends its time.
   */
  bits: Uint8Array | null
  said = false
  pieces = 0
  /** Pieces that it has and we want; of a peer with everything the picker's own counts say it. */
  wanted = 0
  /** Those of them that could be begun now. */
  open = 0

  /** It does not serve us. */
  choking = true
  /** We do not serve it. */
  choked = true
  /** It wants what we have. */
  interested = false
  /** We told it that it has what we want. */
  interesting = false
  /** BEP 21: it will never ask. */
  uploadOnly = false

  /** An HTTP server (BEP 19), and whether it sends whole files instead of ranges. */
  webSeed = false
  ignoresRange = false
  /** The piece that was last begun with it, or -1. */
  lastPiece = -1

  /** Requests that it has not answered. */
  asked = 0
  /** Requests that it should have at any time. */
  depth = DEPTH_FIRST
  requestsMost = REQUESTS_ASSUMED
  /** It has told us how many it takes. */
  saysMost = false
  /** Its depth still grows with each block, as its speed is not reached. */
  starting = true
  /** It could be asked for more, and there was nothing. */
  hungry = false
  /** It may race for blocks of others from then on. */
  raceMs = 0
  /** When it last sent a block, or was asked after a time without requests. */
  movedMs: number
  /** Blocks that it may still send though they were taken back: they were on their way. */
  late = 0
  /** Was asked and sent nothing for too long; a single request shows whether it is back. */
  snubbed = false

  /** Pieces that it may have though we choke it (BEP 6); null: not thought about yet. */
  gifts: number[] | null = null
  /** Pieces that it lets us have though it chokes us, and such that it suggests (BEP 6). */
  readonly allowed: number[] = []
  /** Pieces that it has refused, which count as missing until `doubtedMs`, for `doubtMs` in all. */
  readonly refused: number[] = []
  doubtedMs = 0
  doubtMs = 0
  /** By how many its refusals since the last tick outnumber the blocks that came. */
  refusals = 0
  readonly suggested: number[] = []

  /** It takes messages about other peers (BEP 11), the next not before `tellMs`. */
  takesPeers = false
  tellMs = 0
  /** When it last told of others. */
  heardMs = Number.NEGATIVE_INFINITY
  /** Of whom it has heard from us. */
  readonly told = new Map<PeerNumber, Candidate>()

  /** An older connection to the same peer, until one of the two is closed; 0: there is none. */
  twin: PeerNumber = 0
  /** What the user says of it. */
  rank: Rank = 'normal'
  /** A piece that it sent alone was right: it may be asked for more at once. */
  proven = false
  /** It sent a part of a wrong piece: now it is asked for pieces of its own only. */
  parole = false
  /** Blocks that nobody had asked it for. */
  unasked = 0
  /** What its messages have cost in this round (blame.ts). */
  nuisance = 0

  /** Blocks of ours in the shell's queue for it. */
  serving = 0

  downBytes = 0
  upBytes = 0
  /** Bytes a second, smoothed over some seconds. */
  downRate = 0
  upRate = 0
  /** `downBytes` and `upBytes` at the last measurement. */
  downMark = 0
  upMark = 0
  /** Of the choker: bytes at the last round, a second over the last rounds, and what that is worth. */
  roundMark = 0
  roundRate = 0
  merit = 0

  constructor(greeting: Greeting, piecesCount: number, nowMs: number) {
    this.number = greeting.peer
    this.address = greeting.address
    this.port = greeting.incoming ? 0 : greeting.port
    this.incoming = greeting.incoming
    this.peerId = String.fromCharCode(...greeting.peerId)
    this.fast = greeting.fast
    this.connectedMs = nowMs
    this.movedMs = nowMs
    this.bits = new Uint8Array(bytesOfBits(piecesCount))
  }
}
