// Maps ranges of a torrent's byte stream to ranges within its files. It does no I/O.

import { type Contents, pieceBytes } from '../../../lib/wire/bittorrent/contents.ts'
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

/**
 * Index of the files that occupy disk space, in torrent order. Pad files and gaps between files read as
 * zeros.
 */
export class FileLayout {
  readonly contents: Contents
  private readonly dataFileIndexes: Int32Array
  private readonly dataFileStartOffsets: Float64Array

  constructor(contents: Contents) {
    this.contents = contents
    const dataFiles = contents.files.flatMap((f, i) => (f.padding || f.lengthBytes === 0 ? [] : [i]))
    this.dataFileIndexes = Int32Array.from(dataFiles)
    this.dataFileStartOffsets = Float64Array.from(dataFiles, (i) => contents.files[i]!.offsetBytes)
  }

  /** Splits a range by file, in order. Bytes that no result covers are zeros. */
  splitRangeByFile(offsetBytes: number, lengthBytes: number): FileRange[] {
    const end = offsetBytes + lengthBytes
    const found: FileRange[] = []
    for (let i = Math.max(0, this.dataFileIndexAtOffset(offsetBytes)); i < this.dataFileIndexes.length; i++) {
      const begin = this.dataFileStartOffsets[i]!
      if (begin >= end) break
      const fileIndex = this.dataFileIndexes[i]!
      const from = Math.max(begin, offsetBytes)
      const to = Math.min(begin + this.contents.files[fileIndex]!.lengthBytes, end)
      if (from < to)
        found.push({
          fileIndex,
          offsetInFile: from - begin,
          lengthBytes: to - from,
          offsetInRequestedRange: from - offsetBytes,
        })
    }
    return found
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

  /** Yields the pieces that overlap a file. An empty file and a pad file have none. */
  *piecesOfFile(file: number): Generator<number> {
    const { lengthBytes, offsetBytes, padding } = this.contents.files[file]!
    const { pieceLengthBytes } = this.contents
    if (lengthBytes === 0 || padding) return
    const end = (offsetBytes + lengthBytes) / pieceLengthBytes
    for (let piece = Math.floor(offsetBytes / pieceLengthBytes); piece < end; piece++) yield piece
  }

  /** True if the bitfield `have` has every piece that overlaps a file. */
  hasAllPiecesOfFile(file: number, have: Uint8Array): boolean {
    return this.piecesOfFile(file).every((piece) => hasBit(have, piece))
  }

  /** True if the bitfield `have` has a piece that overlaps a file. */
  hasAnyPieceOfFile(file: number, have: Uint8Array): boolean {
    return this.piecesOfFile(file).some((piece) => hasBit(have, piece))
  }

  /** Returns the pieces that consist only of padding (BEP 47). */
  paddingOnlyPieces(): number[] {
    const { files, piecesCount } = this.contents
    const hasData = new Uint8Array(piecesCount)
    for (const file of files.keys()) for (const piece of this.piecesOfFile(file)) hasData[piece] = 1
    return [...hasData.keys().filter((piece) => !hasData[piece])]
  }

  /**
   * Returns the index, among the files with data, of the last one that starts at or before the offset, or -1.
   */
  private dataFileIndexAtOffset(offsetBytes: number): number {
    let [low, high] = [0, this.dataFileStartOffsets.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.dataFileStartOffsets[middle]! <= offsetBytes) low = middle + 1
      else high = middle
    }
    return low - 1
  }
}
