// Maps ranges of a torrent's byte stream to ranges within its files. It does no I/O.

import { type Contents, fileAt, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import { hasBit } from '../../torrent/state/bitfield.ts'

/** The part of a requested range that lies within one file. */
export type FileRange = {
  /** Index in `Contents.files`. */
  readonly fileIndex: number
  /** Offset within the file. */
  readonly offsetInFile: number
  readonly lengthBytes: number
  /** Offset at which this file's bytes start in the torrent range that was split by file. */
  readonly offsetInRequestedRange: number
}

/** The positions of a torrent's files in its pieces. Pad files and gaps between files read as zeros. */
export class FileLayout {
  readonly contents: Contents

  constructor(contents: Contents) {
    this.contents = contents
  }

  /** Splits a range by file, in order. Bytes that no result covers are zeros. */
  splitRangeByFile(offsetBytes: number, lengthBytes: number): FileRange[] {
    const { files } = this.contents
    const end = offsetBytes + lengthBytes
    const found: FileRange[] = []
    for (
      let fileIndex = fileAt(this.contents, offsetBytes);
      fileIndex < files.length && files[fileIndex]!.offsetBytes < end;
      fileIndex++
    ) {
      const part = this.partInFile(fileIndex, offsetBytes, lengthBytes)
      if (part.lengthBytes > 0 && !files[fileIndex]!.padding) found.push(part)
    }
    return found
  }

  /** Returns the part of a range that lies within a file. Its length is 0 if there is none. */
  partInFile(fileIndex: number, offsetBytes: number, lengthBytes: number): FileRange {
    const { offsetBytes: start, lengthBytes: size } = this.contents.files[fileIndex]!
    const from = Math.max(offsetBytes, start)
    return {
      fileIndex,
      offsetInFile: from - start,
      lengthBytes: Math.max(0, Math.min(offsetBytes + lengthBytes, start + size) - from),
      offsetInRequestedRange: from - offsetBytes,
    }
  }

  /** Returns the length of a piece as peers transfer it. */
  pieceBytes(piece: number): number {
    return pieceBytes(this.contents, piece)
  }

  /** Returns the files that overlap a piece, excluding pad files. */
  filesOverlappingPiece(piece: number): number[] {
    const { pieceLengthBytes } = this.contents
    return this.splitRangeByFile(piece * pieceLengthBytes, this.pieceBytes(piece)).map(
      ({ fileIndex }) => fileIndex,
    )
  }

  /** Returns the pieces that overlap a file. An empty file and a pad file have none. */
  piecesOfFile(file: number): number[] {
    const pieces: number[] = []
    this.somePieceOfFile(file, (piece) => void pieces.push(piece))
    return pieces
  }

  /** True if the bitfield `have` has every piece that overlaps a file. */
  hasAllPiecesOfFile(file: number, have: Uint8Array): boolean {
    return !this.somePieceOfFile(file, (piece) => !hasBit(have, piece))
  }

  /** Returns the other files that share a piece with one of `files`, if the bitfield `have` lacks it. */
  neighborsInMissingPieces(files: readonly number[], have: Uint8Array): Set<number> {
    const pieces = new Set(files.flatMap((file) => this.piecesOfFile(file)))
    const missing = pieces.values().filter((piece) => !hasBit(have, piece))
    return new Set(missing.flatMap((piece) => this.filesOverlappingPiece(piece))).difference(new Set(files))
  }

  /** True if the bitfield `have` has a piece that overlaps a file. */
  hasAnyPieceOfFile(file: number, have: Uint8Array): boolean {
    return this.somePieceOfFile(file, (piece) => hasBit(have, piece))
  }

  /** A generator would cost more than the test, and a torrent can have a million files. */
  private somePieceOfFile(file: number, test: (piece: number) => boolean | undefined): boolean {
    const { lengthBytes, offsetBytes, padding } = this.contents.files[file]!
    const { pieceLengthBytes } = this.contents
    if (lengthBytes === 0 || padding) return false
    const end = (offsetBytes + lengthBytes) / pieceLengthBytes
    for (let piece = Math.floor(offsetBytes / pieceLengthBytes); piece < end; piece++)
      if (test(piece)) return true
    return false
  }
}
