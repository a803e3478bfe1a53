// The piece picker: highest priority first, then rarest first, with random tie-breaking so that peers fetch
// different pieces.
//
// Pieces are kept in buckets by priority and availability, so an update moves one piece and nothing is
// sorted. Seeders are not counted, since they do not affect relative rarity. The tables exist only while
// pieces are wanted.

import { bitfieldByteLength, countSetBits, hasBit } from './bitfield.ts'

/** The highest priority of a piece or file. The others are 0 (skip), 1 (low) and 2 (normal). */
const HIGH_PRIORITY = 3
const NORMAL_PRIORITY = 2

/** Number of buckets per priority. Higher availabilities share the last bucket. */
const BUCKETS_PER_PRIORITY = 256
/** A piece is rare if fewer peers than this have it. */
export const RARE_IF_FEWER_PEERS_THAN = 3
/** Number of pieces scanned in rarity order before falling back to scanning the peer's bitfield. */
const MAX_SCANNED_IN_RARITY_ORDER = 1024
/** Number of pieces compared when the picker falls back to scanning the peer's bitfield. */
const MAX_SAMPLED_FROM_BITFIELD = 64

/** Piece state: not started. It is in a bucket if it is wanted. */
const PIECE_NOT_STARTED = 0
/** Piece state: being downloaded or verified. */
const PIECE_IN_PROGRESS = 1
const PIECE_COMPLETE = 2

/** A peer's pieces. `bitfield` is null if it has all of them. */
export type PeerWithBitfield = { readonly bitfield: Uint8Array | null }

type RarityTables = {
  readonly stateByPiece: Uint8Array
  readonly priorityByPiece: Uint8Array
  readonly peerCountByPiece: Uint16Array
  /** Each piece's index in its bucket. */
  readonly indexInBucket: Uint32Array
  /** Buckets are created on demand, because all of them would take 30 KB for each download. */
  readonly piecesByPriorityAndRarity: number[][][]
  /** For each priority, the number of wanted pieces whose download has not started. */
  readonly unstartedCountByPriority: number[]
}

export class PiecePicker {
  readonly pieceCount: number
  /** Number of wanted pieces that we lack, including partial ones. */
  missingWantedCount = 0
  /** Number of wanted pieces that are neither complete nor started. */
  wantedUnstartedCount = 0
  private readonly random: () => number
  private readonly have: Uint8Array
  /** The pieces' states, priorities and availability, or null while no piece is wanted. */
  private rarityTables: RarityTables | null = null

  /** `have` is the torrent's bitfield of verified pieces. The picker reads it but never changes it. */
  constructor(count: number, have: Uint8Array, random: () => number) {
    this.pieceCount = count
    this.have = have
    this.random = random
  }

  get hasRarityTables(): boolean {
    return this.rarityTables !== null
  }

  /**
   * Rebuilds the tables with new priorities. Availability is reset, so the caller must replay it with
   * `addAvailability`.
   */
  rebuildRarityTables(priorities: Uint8Array | null): void {
    const { pieceCount } = this
    this.missingWantedCount = 0
    this.wantedUnstartedCount = 0
    this.rarityTables = null
    if (countSetBits(this.have) === pieceCount) return
    const tables = {
      stateByPiece: new Uint8Array(pieceCount),
      priorityByPiece: priorities?.slice() ?? new Uint8Array(pieceCount).fill(NORMAL_PRIORITY),
      peerCountByPiece: new Uint16Array(pieceCount),
      indexInBucket: new Uint32Array(pieceCount),
      piecesByPriorityAndRarity: [[], [], [], []],
      unstartedCountByPriority: [0, 0, 0, 0],
    }
    this.rarityTables = tables
    for (let piece = 0; piece < pieceCount; piece++)
      if (hasBit(this.have, piece)) tables.stateByPiece[piece] = PIECE_COMPLETE
      else if (tables.priorityByPiece[piece] !== 0) {
        this.missingWantedCount++
        this.addToBucket(tables, piece)
      }
  }

  /** Frees the priority and availability tables. Call it once no wanted piece is missing. */
  freeRarityTables(): void {
    this.rarityTables = null
  }

  /** True if the piece is wanted and not complete. */
  isWantedAndMissing(piece: number): boolean {
    const t = this.rarityTables
    return t !== null && t.stateByPiece[piece] !== PIECE_COMPLETE && t.priorityByPiece[piece] !== 0
  }

  /** True if the piece is wanted and can be started now. */
  isWantedAndUnstarted(piece: number): boolean {
    const t = this.rarityTables
    return t !== null && t.stateByPiece[piece] === PIECE_NOT_STARTED && t.priorityByPiece[piece] !== 0
  }

  /** Adjusts a piece's availability by +1 or -1. Seeders are not counted. */
  addAvailability(piece: number, delta: number): void {
    const t = this.rarityTables
    if (t === null) return
    const listed = this.isWantedAndUnstarted(piece)
    if (listed) this.removeFromBucket(t, piece)
    t.peerCountByPiece[piece]! += delta
    if (listed) this.addToBucket(t, piece)
  }

  /** Returns the number of non-seeder peers that have the piece. */
  availabilityOf(piece: number): number {
    return this.rarityTables?.peerCountByPiece[piece] ?? 0
  }

  /** True if a wanted piece that fewer than three non-seeders have is not yet started. */
  get hasUnstartedRarePiece(): boolean {
    const t = this.rarityTables
    if (t === null || this.wantedUnstartedCount === 0) return false
    for (const buckets of t.piecesByPriorityAndRarity)
      for (let rarity = 0; rarity < Math.min(buckets.length, RARE_IF_FEWER_PEERS_THAN); rarity++)
        if (buckets[rarity]!.length > 0) return true
    return false
  }

  /**
   * Returns the best piece to start with this peer, or -1. It stays available until `markStarted` is called.
   */
  pickPieceFor(source: PeerWithBitfield): number {
    const t = this.rarityTables
    if (t === null || this.wantedUnstartedCount === 0) return -1
    let scansLeft = MAX_SCANNED_IN_RARITY_ORDER
    for (let priority = HIGH_PRIORITY; priority > 0; priority--) {
      if (t.unstartedCountByPriority[priority] === 0) continue
      for (const pieces of t.piecesByPriorityAndRarity[priority]!) {
        const from = pieces.length > 1 ? Math.floor(this.random() * pieces.length) : 0
        for (let i = 0; i < pieces.length; i++) {
          const piece = pieces[from + i < pieces.length ? from + i : from + i - pieces.length]!
          if (source.bitfield === null || hasBit(source.bitfield, piece)) return piece
          if (--scansLeft === 0) return this.pickFromSample(t, source.bitfield)
        }
      }
    }
    return -1
  }

  /**
   * Fallback for a peer without rare pieces: returns the best of a sample of its pieces, from a random
   * offset.
   */
  private pickFromSample(t: RarityTables, bits: Uint8Array): number {
    const bytes = bitfieldByteLength(this.pieceCount)
    const from = Math.floor(this.random() * bytes)
    let best = -1
    let samplesLeft = MAX_SAMPLED_FROM_BITFIELD
    for (let i = 0; i < bytes && samplesLeft > 0; i++) {
      const byte = from + i < bytes ? from + i : from + i - bytes
      if ((bits[byte]! & ~this.have[byte]!) === 0) continue
      for (let piece = byte * 8; piece < Math.min(byte * 8 + 8, this.pieceCount); piece++) {
        if (!hasBit(bits, piece) || !this.isWantedAndUnstarted(piece)) continue
        if (best < 0 || rankOf(t, piece) < rankOf(t, best)) best = piece
        samplesLeft--
      }
    }
    return best
  }

  markStarted(piece: number): void {
    const t = this.rarityTables
    if (t === null) return
    if (t.priorityByPiece[piece] !== 0) this.removeFromBucket(t, piece)
    t.stateByPiece[piece] = PIECE_IN_PROGRESS
  }

  /** Makes a discarded or lost piece available again. */
  markNotStarted(piece: number): void {
    const t = this.rarityTables
    if (t === null) return
    if (t.stateByPiece[piece] === PIECE_COMPLETE && t.priorityByPiece[piece] !== 0) this.missingWantedCount++
    t.stateByPiece[piece] = PIECE_NOT_STARTED
    if (t.priorityByPiece[piece] !== 0) this.addToBucket(t, piece)
  }

  /** Marks a started piece as complete. */
  markComplete(piece: number): void {
    const t = this.rarityTables
    if (t === null) return
    t.stateByPiece[piece] = PIECE_COMPLETE
    if (t.priorityByPiece[piece] !== 0) this.missingWantedCount--
  }

  private addToBucket(t: RarityTables, piece: number): void {
    t.indexInBucket[piece] = bucketOf(t, piece).push(piece) - 1
    t.unstartedCountByPriority[t.priorityByPiece[piece]!]!++
    this.wantedUnstartedCount++
  }

  private removeFromBucket(t: RarityTables, piece: number): void {
    const pieces = bucketOf(t, piece)
    const last = pieces.pop()!
    if (last !== piece) {
      pieces[t.indexInBucket[piece]!] = last
      t.indexInBucket[last] = t.indexInBucket[piece]!
    }
    t.unstartedCountByPriority[t.priorityByPiece[piece]!]!--
    this.wantedUnstartedCount--
  }
}

function bucketOf(t: RarityTables, piece: number): number[] {
  const buckets = t.piecesByPriorityAndRarity[t.priorityByPiece[piece]!]!
  const index = bucketIndexOf(t, piece)
  while (buckets.length <= index) buckets.push([])
  return buckets[index]!
}

function bucketIndexOf(t: RarityTables, piece: number): number {
  return Math.min(t.peerCountByPiece[piece]!, BUCKETS_PER_PRIORITY - 1)
}

/** A piece with a lower rank is picked first. */
function rankOf(t: RarityTables, piece: number): number {
  return (HIGH_PRIORITY - t.priorityByPiece[piece]!) * BUCKETS_PER_PRIORITY + bucketIndexOf(t, piece)
}
