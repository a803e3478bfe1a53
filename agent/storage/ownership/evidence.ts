// Reads the pieces that fail their hash check, to distinguish holes and interrupted writes from data that the
// agent did not write.

import { hasBit } from '../../torrent/state/bitfield.ts'
import { type FileState, hasId, sameSizeAndTime } from '../fs/file-state.ts'
import type { FileRange } from '../fs/layout.ts'
import { DataUnavailableError } from '../guard/errors.ts'
import { isWritable } from '../guard/ledger.ts'
import type { Folder } from '../io/file-set.ts'
import type { Resume } from '../io/resume.ts'
import type { Evidence } from './decide.ts'

/** The memory page size. An interrupted write ends at a page boundary of the file, or at a block boundary. */
const PAGE_BYTES = 4096
const BLOCK_BYTES = 16 * 1024
const READ_BYTES = 256 * 1024
const ZEROS = Buffer.alloc(READ_BYTES)

/** What one file's part of a piece contains: only zeros, data with all-zero pages, or data in every page. */
type RangeContent = 'zeros' | 'gaps' | 'dense'

export type Pieces = {
  readonly files: Folder
  readonly states: readonly (FileState | null)[]
  readonly saved: Resume | null
  /** Bitfield of the pieces that pass their hash check, high bit first. */
  readonly have: Uint8Array
  /** The actual hash of each piece that was read completely but failed its hash check. */
  readonly failed: ReadonlyMap<number, string>
  /** False for a v2 piece whose expected hash has not arrived yet. */
  readonly isKnown: (piece: number) => boolean
  readonly signal: AbortSignal
}

export class EvidenceReader {
  private readonly pieces: Pieces
  /** Hashes of pieces that are all zeros. With them, the holes of a sparse file are not read again. */
  private readonly zeroHashes = new Set<string>()
  /**
   * Caches, for the piece that was read last, whether each file's part of it is zeros, partly written or
   * fully written. A piece can span files, so the next file may need the same piece.
   */
  private lastReadPiece: { readonly piece: number; readonly fills: Map<number, RangeContent> } | null = null

  constructor(pieces: Pieces) {
    this.pieces = pieces
  }

  /**
   * Summarizes what the hash checks reveal about a file. Only if `read` is set does it read the failing
   * pieces to determine `nonzero`, `unrecorded` and `foreign`.
   */
  async evidenceFor(file: number, read: boolean): Promise<Evidence> {
    const { files, states, saved, have, failed, isKnown, signal } = this.pieces
    const evidence: Evidence = {
      verified: false,
      incomplete: false,
      differs: false,
      lost: 'no',
      wasComplete: true,
      nonzero: false,
      unrecorded: false,
      foreign: false,
    }
    const { first, last } = files.layout.piecesOf(file) ?? { first: 0, last: -1 }
    for (let piece = first; piece <= last; piece++) {
      const wasSaved = saved !== null && hasBit(saved.have, piece)
      evidence.wasComplete &&= wasSaved
      if (hasBit(have, piece)) {
        evidence.verified = true
        continue
      }
      evidence.incomplete = true
      // A piece without a known hash can be neither confirmed nor ruled out.
      const known = isKnown(piece)
      const ranges = this.fileRangesOf(piece)
      if (known && ranges.length === 1) evidence.differs = true
      // If this file's size and mtime are unchanged, a change to an adjacent file explains why a piece that
      // spans both fails.
      const isExplained =
        wasSaved &&
        !this.hasNewSizeOrMtime(file) &&
        ranges.some((range) => this.hasNewSizeOrMtime(range.file))
      if (known && wasSaved && evidence.lost !== 'proven') {
        const { offsetBytes, lengthBytes } = ranges.find((range) => range.file === file)!
        const truncated = states[file]!.sizeBytes < BigInt(offsetBytes + lengthBytes)
        evidence.lost = (failed.has(piece) && !isExplained) || truncated ? 'proven' : 'maybe'
      }
      if (!read || evidence.foreign) continue
      signal.throwIfAborted()
      const fills = await this.classifyPieceContentByFile(piece)
      if (fills.get(file) === 'zeros') continue
      evidence.nonzero = true
      if (!known || isExplained) continue
      evidence.unrecorded ||= saved?.partial.has(piece) !== true
      evidence.foreign =
        !this.sizeFitsAgentWrites(file) ||
        fills
          .entries()
          .every(([one, fill]) => fill === 'dense' && (one === file || this.isWrittenByAgent(one)))
    }
    return evidence
  }

  /**
   * True if the agent wrote the file, or an earlier version may have. Any other file can be the reason why a
   * piece that spans several files fails.
   */
  private isWrittenByAgent(file: number): boolean {
    const { role, id } = this.pieces.files.guard.ledger.files[file]!
    const state = this.pieces.states[file]!
    return role === 'legacy' || (isWritable(role) && state !== null && hasId(state, id))
  }

  private hasNewSizeOrMtime(file: number): boolean {
    const { files, saved, states } = this.pieces
    return !files.skipped.has(file) && !sameSizeAndTime(saved?.stamps[file] ?? null, states[file]!)
  }

  private fileRangesOf(piece: number): FileRange[] {
    const { layout } = this.pieces.files
    return layout.fileRanges(piece * layout.contents.pieceLengthBytes, layout.pieceBytes(piece))
  }

  /** True if the agent's own writes can leave the file with its current size. */
  private sizeFitsAgentWrites(file: number): boolean {
    const { files, pieceLengthBytes } = this.pieces.files.layout.contents
    const { offsetBytes, lengthBytes } = files[file]!
    const size = Number(this.pieces.states[file]!.sizeBytes)
    const inPiece = (offsetBytes + size) % pieceLengthBytes
    return size === lengthBytes || size % PAGE_BYTES === 0 || inPiece % BLOCK_BYTES === 0
  }

  private async classifyPieceContentByFile(piece: number): Promise<Map<number, RangeContent>> {
    if (this.lastReadPiece?.piece === piece) return this.lastReadPiece.fills
    const hash = this.pieces.failed.get(piece)
    const isHole = hash !== undefined && this.zeroHashes.has(hash)
    const fills = new Map<number, RangeContent>()
    for (const range of this.fileRangesOf(piece))
      fills.set(range.file, isHole ? 'zeros' : await this.classifyRangeContent(range))
    if (hash !== undefined && fills.values().every((fill) => fill === 'zeros')) this.zeroHashes.add(hash)
    this.lastReadPiece = { piece, fills }
    return fills
  }

  /**
   * Handles a read error. A system error on a file that the torrent has claimed aborts the check. Otherwise
   * `bytes` is filled with ones, so that the file is not mistaken for an empty one.
   */
  private onUnreadable(file: number, bytes: Buffer, { syscall, message }: NodeJS.ErrnoException): void {
    const { ledger } = this.pieces.files.guard
    const path = ledger.pathOf(file)
    if (syscall !== undefined && ledger.files[file]!.role !== 'none')
      throw new DataUnavailableError(
        `cannot check the files: ${message}. Check its permissions and its disk`,
        [path],
      )
    bytes.fill(1)
  }

  private async classifyRangeContent({ file, offsetBytes, lengthBytes }: FileRange): Promise<RangeContent> {
    const { files, states } = this.pieces
    const size = files.skipped.has(file) ? 0 : Number(states[file]?.sizeBytes ?? 0)
    const end = Math.min(size, offsetBytes + lengthBytes)
    let [data, gaps] = [false, end < offsetBytes + lengthBytes]
    for (let at = offsetBytes; at < end && !(data && gaps); ) {
      const bytes = Buffer.allocUnsafe(Math.min(end - at, READ_BYTES - (at % PAGE_BYTES)))
      await files.readFile(file, at, [bytes]).catch((error) => this.onUnreadable(file, bytes, error))
      for (let from = 0; from < bytes.length; ) {
        const to = Math.min(bytes.length, from + PAGE_BYTES - ((at + from) % PAGE_BYTES))
        if (bytes.compare(ZEROS, 0, to - from, from, to) === 0) gaps = true
        else data = true
        from = to
      }
      at += bytes.length
    }
    return !data ? 'zeros' : gaps ? 'gaps' : 'dense'
  }
}
