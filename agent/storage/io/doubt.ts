// A doubted file was complete and verified, and has kept its size, but its other metadata has changed, as
// after `chown` or a copy to another disk. It is seeded at once, and each of its pieces is hashed before it
// is first read. Until all have passed, the resume data keeps the file's old metadata. So the doubt survives
// a restart, and an inspection before a move or a deletion hashes the file.

import { hash } from 'node:crypto'
import { hasBit, setBit } from '../../torrent/state/bitfield.ts'
import type { FileStatSnapshot } from '../fs/file-state.ts'
import { FileChangedError } from '../guard/errors.ts'
import { type HashPiecesOptions, hashPieces } from './check.ts'
import type { PieceVerifier } from './digest.ts'
import type { ResumeData } from './resume.ts'

/** The metadata of each doubted file when it was last verified, and now. */
export type DoubtedFileStats = Map<number, { saved: FileStatSnapshot; now: FileStatSnapshot }>

type Options = Pick<HashPiecesOptions, 'fileSet' | 'hashPool' | 'signal'> & {
  readonly verifier: PieceVerifier
  onPiecePassed(): void
}

export class DoubtedFiles {
  private readonly options: Options
  private readonly files: DoubtedFileStats
  private readonly passedPieces: Uint8Array
  /** The checks that are running or have failed. */
  private readonly checks = new Map<number, Promise<void>>()
  private readonly failedFiles = new Set<number>()

  constructor(options: Options, files: DoubtedFileStats, progress: ResumeData['doubtProgress']) {
    const { layout, fileGuard } = options.fileSet
    this.options = options
    this.files = files
    const isCurrent = progress && this.fingerprint().equals(progress.fingerprint)
    this.passedPieces = isCurrent
      ? progress.pieces
      : new Uint8Array(files.size && Math.ceil(layout.contents.piecesCount / 8))
    // The guard reads a file whose inode differs, but does not write to it.
    for (const [file, { now }] of files) fileGuard.knownStats[file] = now.withoutInode()
  }

  /** Resolves if the piece may be read. Throws `FileChangedError` if it fails its hash check. */
  async verify(piece: number): Promise<void> {
    if (this.files.size > 0 && !hasBit(this.passedPieces, piece))
      await this.checks.getOrInsertComputed(piece, () => this.check(piece))
  }

  /** Adds the doubts to resume data. The next start hashes the files in which a piece has failed. */
  addTo(state: ResumeData): ResumeData {
    if (this.files.size === 0) return state
    return {
      ...state,
      fileStats: state.fileStats.map((stat, file) => this.files.get(file)?.saved ?? stat),
      unverifiedFiles: state.unverifiedFiles.union(this.failedFiles),
      doubtProgress: { fingerprint: this.fingerprint(), pieces: this.passedPieces },
    }
  }

  private async check(piece: number): Promise<void> {
    const { fileSet, verifier, onPiecePassed } = this.options
    const { layout, fileGuard } = fileSet
    const doubted = layout.filesOverlappingPiece(piece).filter((file) => this.files.has(file))
    await hashPieces({
      ...this.options,
      pieceIndexes: doubted.length > 0 ? [piece] : [],
      hashKind: verifier.hashKind,
      onHashed: (_, actual) => {
        if (verifier.matchesExpectedHash(piece, actual)) setBit(this.passedPieces, piece)
        else for (const file of doubted) this.failedFiles.add(file)
      },
    })
    if (doubted.length > 0 && !hasBit(this.passedPieces, piece))
      throw new FileChangedError(fileGuard.ledger.pathOf(doubted[0]!))
    this.checks.delete(piece)
    for (const file of doubted) {
      onPiecePassed()
      if (!this.files.has(file) || !layout.hasAllPiecesOfFile(file, this.passedPieces)) continue
      fileGuard.knownStats[file] = this.files.get(file)!.now
      this.files.delete(file)
    }
  }

  /** Changes with each further change to a doubted file, which makes the passed pieces doubtful again. */
  private fingerprint(): Buffer {
    const lines = Array.from(this.files, ([file, { now }]) => [file, now.inode, now.mtimeNs, now.ctimeNs])
    return hash('sha1', lines.join(), 'buffer')
  }
}
