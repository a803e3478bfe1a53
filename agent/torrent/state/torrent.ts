// The state of one torrent: its pieces, peers and transfers. `agent/torrent/step.ts` modifies it, and the I/O
// layer only reads it. Time and randomness are injected.

import { type Contents, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import { bytesOfBits, countBits, hasBit } from './bitfield.ts'
import { Candidates } from './candidates.ts'
import type { PeerNumber, PeerRank } from './events.ts'
import { InFlight } from './in-flight.ts'
import type { Peer } from './peer.ts'
import { Picker } from './picker.ts'
import { priorityOfPieces } from './priorities.ts'

export type Settings = {
  /** Number of peers unchoked at once, including the optimistic unchoke. */
  uploadSlots: number
  /** Maximum number of connections, incoming and outgoing. */
  maxConnections: number
  /** Our 20-byte peer ID, used to detect connections to ourselves. */
  peerId: Uint8Array
  /** File priorities: 0 skip, 1 low, 2 normal, 3 high. Null means normal for all files. */
  files: readonly number[] | null
  /** SHA-1 function for computing allowed fast sets (BEP 6). Null disables them. */
  sha1: ((bytes: Uint8Array) => Uint8Array) | null
}

const DEFAULT_TORRENT_SETTINGS: Settings = {
  uploadSlots: 8,
  maxConnections: 200,
  peerId: new Uint8Array(),
  files: null,
  sha1: null,
}

export class Torrent {
  readonly contents: Contents
  readonly settings: Settings
  /** Our peer ID as a Latin-1 string, or empty if not set. */
  readonly peerId: string
  /** Returns a random number in [0, 1). */
  readonly random: () => number
  /** Bitfield of the pieces that are verified and written, in wire order. */
  readonly have: Uint8Array
  havePieces: number
  readonly picker: Picker
  readonly inFlight: InFlight
  readonly peers = new Map<PeerNumber, Peer>()
  readonly candidates: Candidates
  /** User-assigned ranks by address. Other addresses are `normal`. */
  readonly rankByAddress = new Map<string, PeerRank>()
  /** Hash failures whose corrupt sender has not been identified yet. */
  hashFailures: HashFailure[] = []
  /** True if blocks or buffers became free in this step. Waiting peers then get requests at its end. */
  hasFreedBlocks = false
  /** Piece priorities from 0 to 3, or null if all are normal. */
  priorities: Uint8Array | null
  /** Streaming readers, by an ID that the I/O layer assigns. */
  readonly readers = new Map<number, ReaderRange>()
  /** The cursor of sequential mode, or null for rarest-first. */
  sequential: ReaderRange | null = null
  paused = false
  /** The current disk error, or null if the disk is working. */
  diskError: string | null = null
  /** True if all wanted pieces are complete. */
  complete: boolean

  /**
   * State for suggesting pieces while seeding (agent/torrent/initial-seeding.ts), or null until first needed.
   */
  initialSeeding: InitialSeedingState | null = null

  /** Payload bytes downloaded, wasted and uploaded. */
  downBytes = 0
  wastedBytes = 0
  upBytes = 0
  readonly counts = { failedPieces: 0, banned: 0, snubbed: 0, duplicated: 0 }

  /** Time of the event that is being processed, in milliseconds. */
  nowMs = 0
  /** Times of the last rate measurement and the last choking round. */
  lastMeasuredAtMs = 0
  lastChokeRoundAtMs = Number.NEGATIVE_INFINITY
  /** Time when a candidate was last dialed to replace an idle peer. */
  lastReplacementAtMs = 0
  /** The optimistically unchoked peer, and the number of rounds for which it has had the slot. */
  optimisticPeer: PeerNumber = 0
  optimisticRounds = 0

  constructor(
    contents: Contents,
    have: Uint8Array | null,
    random: () => number,
    settings: Partial<Settings> = {},
  ) {
    this.contents = contents
    this.random = random
    this.settings = { ...DEFAULT_TORRENT_SETTINGS, ...settings }
    this.peerId = String.fromCharCode(...this.settings.peerId)
    this.have = have === null ? new Uint8Array(bytesOfBits(contents.piecesCount)) : new Uint8Array(have)
    this.havePieces = countBits(this.have)
    this.picker = new Picker(contents.piecesCount, this.have, random)
    this.priorities = priorityOfPieces(contents, this.settings.files)
    this.candidates = new Candidates(contents.private)
    this.inFlight = new InFlight(contents.piecesCount, contents.pieceLengthBytes)
    this.rebuildPicker()
    this.complete = this.picker.missingCount === 0
  }

  /** Rebuilds the picker and the per-peer counters after the set of wanted pieces has changed. */
  rebuildPicker(): void {
    const { picker } = this
    const { piecesCount } = this.contents
    picker.activate(this.priorities)
    for (const partial of this.inFlight) picker.markStarted(partial.piece)
    for (const peer of this.peers.values()) {
      peer.wantedPieces = 0
      peer.startablePieces = 0
      for (let piece = 0; piece < piecesCount && peer.bitfield !== null; piece++) {
        if (!hasBit(peer.bitfield, piece)) continue
        picker.addAvailability(piece, 1)
        if (picker.wants(piece)) peer.wantedPieces++
        if (picker.isStartable(piece)) peer.startablePieces++
      }
    }
    if (picker.missingCount === 0) picker.deactivate()
  }

  get seeding(): boolean {
    return this.havePieces === this.contents.piecesCount
  }

  /** True if the piece has an unresolved hash failure. */
  hasHashFailure(piece: number): boolean {
    return this.hashFailures.length > 0 && this.hashFailures.some((failure) => failure.piece === piece)
  }

  lengthOf(piece: number): number {
    return pieceBytes(this.contents, piece)
  }
}

/**
 * Creates a torrent. `have` is the bitfield of complete pieces, or null for none. `random` returns a number
 * in [0, 1).
 */
export const newTorrent = (
  contents: Contents,
  have: Uint8Array | null,
  random: () => number,
  settings: Partial<Settings> = {},
): Torrent => new Torrent(contents, have, random, settings)

/** The inclusive range of pieces that a streaming reader wants. */
export type ReaderRange = { first: number; last: number }

/** A piece that failed its hash check, with each block's hash and sender. */
export type HashFailure = {
  readonly piece: number
  readonly hashes: Uint8Array
  readonly senders: Uint32Array
  /** The senders' addresses, since they may disconnect before the failure is resolved. */
  readonly addresses: ReadonlyMap<PeerNumber, string>
}

export type InitialSeedingState = {
  /** Bitfield of the pieces that have been uploaded or seen at another peer. */
  readonly distributed: Uint8Array
  remaining: number
  /** Scan cursor, shared so that different peers get different suggestions. */
  next: number
}
