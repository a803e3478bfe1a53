// The piece picker: highest priority first, then rarest first, with random tie-breaking so that peers fetch
// different pieces.
//
// Pieces are kept in buckets by priority and availability, so an update moves one piece and nothing is
// sorted. Seeders are not counted, since they do not affect relative rarity. The tables exist only while
// pieces are wanted.

import { bytesOfBits, hasBit } from './bitfield.ts'

/** Priorities of pieces and files: 0 skip, 1 low, 2 normal, 3 high. */
const HIGH_PRIORITY = 3
const NORMAL_PRIORITY = 2

/** Number of buckets per priority. Higher availabilities share the last bucket. */
const BUCKETS_PER_PRIORITY = 256
/** A piece is rare if fewer peers than this have it. */
export const RARE_AVAILABILITY_THRESHOLD = 3
/** Number of pieces scanned in rarity order before falling back to scanning the peer's bitfield. */
const MAX_PIECES_SCANNED = 1024
/** Number of pieces compared when the picker falls back to scanning the peer's bitfield. */
const MAX_PIECES_SAMPLED = 64

/** Piece state: not started. It is in a bucket if it is wanted. */
const PIECE_NOT_STARTED = 0
/** Piece state: being downloaded or verified. */
const PIECE_IN_PROGRESS = 1
const PIECE_COMPLETE = 2

/** A peer's pieces. `bitfield` is null if it has all of them. */
export type PieceSource = { readonly bitfield: Uint8Array | null }

type RarityTables = {
  readonly state: Uint8Array
  readonly priority: Uint8Array
  readonly availability: Uint16Array
  /** Each piece's index in its bucket. */
  readonly indexInBucket: Uint32Array
  readonly buckets: number[][]
  /** Number of bucketed pieces per priority. */
  readonly countByPriority: number[]
}

export class Picker {
  readonly pieceCount: number
  /** Number of wanted pieces that we lack, including partial ones. */
  missingCount = 0
  /** Number of wanted pieces that are neither complete nor started. */
  startableCount = 0
  private readonly random: () => number
  private readonly have: Uint8Array
  /** The pieces' states, priorities and availability, or null while no piece is wanted. */
  private tables: RarityTables | null = null

  /** `have` belongs to the torrent. The picker only reads it. */
  constructor(count: number, have: Uint8Array, random: () => number) {
    this.pieceCount = count
    this.have = have
    this.random = random
  }

  get isActive(): boolean {
    return this.tables !== null
  }

  /**
   * Rebuilds the tables with new priorities. Availability is reset, so the caller must replay it with
   * `addAvailability`.
   */
  activate(priorities: Uint8Array | null): void {
    const { pieceCount } = this
    this.missingCount = 0
    this.startableCount = 0
    const tables = {
      state: new Uint8Array(pieceCount),
      priority: priorities?.slice() ?? new Uint8Array(pieceCount).fill(NORMAL_PRIORITY),
      availability: new Uint16Array(pieceCount),
      indexInBucket: new Uint32Array(pieceCount),
      buckets: Array.from({ length: HIGH_PRIORITY * BUCKETS_PER_PRIORITY }, () => []),
      countByPriority: [0, 0, 0, 0],
    }
    this.tables = tables
    for (let piece = 0; piece < pieceCount; piece++)
      if (hasBit(this.have, piece)) tables.state[piece] = PIECE_COMPLETE
      else if (tables.priority[piece] !== 0) {
        this.missingCount++
        this.insert(tables, piece)
      }
  }

  /** Frees the tables once nothing is missing. */
  deactivate(): void {
    this.tables = null
  }

  /** True if the piece is wanted and not complete. */
  wants(piece: number): boolean {
    const t = this.tables
    return t !== null && t.state[piece] !== PIECE_COMPLETE && t.priority[piece] !== 0
  }

  /** True if the piece is wanted and can be started now. */
  isStartable(piece: number): boolean {
    const t = this.tables
    return t !== null && t.state[piece] === PIECE_NOT_STARTED && t.priority[piece] !== 0
  }

  /** Adjusts a piece's availability by +1 or -1. Seeders are not counted. */
  addAvailability(piece: number, delta: number): void {
    const t = this.tables
    if (t === null) return
    const listed = this.isStartable(piece)
    if (listed) this.remove(t, piece)
    t.availability[piece]! += delta
    if (listed) this.insert(t, piece)
  }

  /** Returns the number of non-seeder peers that have the piece. */
  availabilityOf(piece: number): number {
    return this.tables?.availability[piece] ?? 0
  }

  /** True if a wanted piece that fewer than three non-seeders have is not yet started. */
  get hasRare(): boolean {
    const t = this.tables
    if (t === null || this.startableCount === 0) return false
    for (let first = 0; first < t.buckets.length; first += BUCKETS_PER_PRIORITY)
      for (let bucket = first; bucket < first + RARE_AVAILABILITY_THRESHOLD; bucket++)
        if (t.buckets[bucket]!.length > 0) return true
    return false
  }

  /**
   * Returns the best piece to start with this peer, or -1. It stays available until `markStarted` is called.
   */
  pick(source: PieceSource): number {
    const t = this.tables
    if (t === null || this.startableCount === 0) return -1
    let scansLeft = MAX_PIECES_SCANNED
    for (let priority = HIGH_PRIORITY; priority > 0; priority--) {
      if (t.countByPriority[priority] === 0) continue
      const first = (HIGH_PRIORITY - priority) * BUCKETS_PER_PRIORITY
      for (let bucket = first; bucket < first + BUCKETS_PER_PRIORITY; bucket++) {
        const pieces = t.buckets[bucket]!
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
    const bytes = bytesOfBits(this.pieceCount)
    const from = Math.floor(this.random() * bytes)
    let best = -1
    let samplesLeft = MAX_PIECES_SAMPLED
    for (let i = 0; i < bytes && samplesLeft > 0; i++) {
      const byte = from + i < bytes ? from + i : from + i - bytes
      if ((bits[byte]! & ~this.have[byte]!) === 0) continue
      for (let piece = byte * 8; piece < Math.min(byte * 8 + 8, this.pieceCount); piece++) {
        if (!hasBit(bits, piece) || !this.isStartable(piece)) continue
        if (best < 0 || bucketOf(t, piece) < bucketOf(t, best)) best = piece
        samplesLeft--
      }
    }
    return best
  }

  markStarted(piece: number): void {
    const t = this.tables
    if (t === null) return
    if (t.priority[piece] !== 0) this.remove(t, piece)
    t.state[piece] = PIECE_IN_PROGRESS
  }

  /** Makes a discarded or lost piece available again. */
  release(piece: number): void {
    const t = this.tables
    if (t === null) return
    if (t.state[piece] === PIECE_COMPLETE && t.priority[piece] !== 0) this.missingCount++
    t.state[piece] = PIECE_NOT_STARTED
    if (t.priority[piece] !== 0) this.insert(t, piece)
  }

  /** Marks a started piece as complete. */
  markComplete(piece: number): void {
    const t = this.tables
    if (t === null) return
    t.state[piece] = PIECE_COMPLETE
    if (t.priority[piece] !== 0) this.missingCount--
  }

  private insert(t: RarityTables, piece: number): void {
    t.indexInBucket[piece] = t.buckets[bucketOf(t, piece)]!.push(piece) - 1
    t.countByPriority[t.priority[piece]!]!++
    this.startableCount++
  }

  private remove(t: RarityTables, piece: number): void {
    const pieces = t.buckets[bucketOf(t, piece)]!
    const last = pieces.pop()!
    if (last !== piece) {
      pieces[t.indexInBucket[piece]!] = last
      t.indexInBucket[last] = t.indexInBucket[piece]!
    }
    t.countByPriority[t.priority[piece]!]!--
    this.startableCount--
  }
}

const bucketOf = (t: RarityTables, piece: number): number =>
  (HIGH_PRIORITY - t.priority[piece]!) * BUCKETS_PER_PRIORITY +
  Math.min(t.availability[piece]!, BUCKETS_PER_PRIORITY - 1)
