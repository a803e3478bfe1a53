// A doubted file has verified pieces and has kept its size, but its other metadata has changed, as after
// `chown`, a new hard link or a copy to another disk. It is seeded at once, and each of its pieces is hashed
// before it is first sent. Until all have passed, the resume data keeps the file's old metadata. So the doubt
// survives a restart, and an inspection before a move or a deletion hashes the file.
//
// A new ctime alone rarely means new content, and causes nothing else. After a new mtime, the inspection
// hashes a sample, and the other pieces are hashed slowly without waiting for a read.

import { hash } from 'node:crypto'
import { limitConcurrency, sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import { clearBit, hasBit, setBit } from '../../torrent/state/bitfield.ts'
import { type FileStatSnapshot, hasSameSizeAndMtime } from '../fs/file-state.ts'
import type { FileLayout } from '../fs/layout.ts'
import { PerDisk } from '../fs/mount-points.ts'
import { FileChangedError } from '../guard/errors.ts'
import { hashPieces } from './check.ts'
import type { CompletedFileCheckOptions } from './final-check.ts'
import type { ResumeData } from './resume.ts'

const SAMPLED_PIECES = 4
/** Otherwise the samples of a library of small torrents would be most of its data. */
const MIN_SAMPLE_STEP = 6
/** The slow check leaves the disk to starting torrents, and to the program that is changing the files. */
const SLOW_CHECK_DELAY_MS = 10_000
const SLOW_CHECK_BYTES_PER_MS = 20_000

/** On each disk, one torrent at a time runs its slow check. */
const slowChecks = new PerDisk(() => limitConcurrency(1))

/** The metadata of each doubted file when it was last verified, and now. */
export type DoubtedFileStats = Map<number, { saved: FileStatSnapshot; now: FileStatSnapshot }>

type Options = CompletedFileCheckOptions & { onPiecePassed(): void }

/** Returns a few pieces that are spread evenly over the files with a new mtime. */
export function samplePieces(layout: FileLayout, files: DoubtedFileStats): number[] {
  const pieces = piecesWithNewMtime(layout, files)
  const step = Math.max(MIN_SAMPLE_STEP, Math.ceil(pieces.length / SAMPLED_PIECES))
  return pieces.filter((_, i) => i % step === Math.min(step, pieces.length) >> 1)
}

function piecesWithNewMtime(layout: FileLayout, files: DoubtedFileStats): number[] {
  return [...files].flatMap(([file, { saved, now }]) =>
    hasSameSizeAndMtime(saved, now) ? [] : layout.piecesOfFile(file),
  )
}

export class DoubtedFiles {
  /** True until the files with a new mtime have passed their hashes. */
  isHashing = false
  private readonly options: Options
  private readonly files: DoubtedFileStats
  private readonly passedPieces: Uint8Array
  /** The checks that are running or have failed. */
  private readonly checks = new Map<number, Promise<boolean>>()
  private readonly failedFiles = new Set<number>()

  constructor(options: Options, files: DoubtedFileStats, progress: ResumeData['doubtProgress']) {
    const { layout, fileGuard } = options.fileSet
    this.options = options
    this.files = files
    const isCurrent = progress && this.fingerprint().equals(progress.fingerprint)
    this.passedPieces = isCurrent
      ? progress.pieces
      : new Uint8Array(Math.ceil(layout.contents.piecesCount / 8))
    // The guard reads a file whose inode differs, but does not write to it.
    for (const [file, { now }] of files) fileGuard.knownStats[file] = now.withoutInode()
    fileGuard.onNewCtime = (file, now) => {
      const known = files.get(file)
      if (file === fileGuard.ledger.partsFileIndex || known?.now.ctimeNs === now.ctimeNs) return
      files.set(file, { saved: known?.saved ?? fileGuard.knownStats[file]!, now })
      for (const piece of layout.piecesOfFile(file)) clearBit(this.passedPieces, piece)
    }
    this.hashSlowly(piecesWithNewMtime(layout, files)).catch(
      ({ path }: FileChangedError) => options.signal.aborted || options.onFileChanged(path),
    )
  }

  /**
   * Resolves if the piece may be read, with true if it had to be hashed. Throws `FileChangedError` if it
   * fails its hash check.
   */
  async verify(piece: number): Promise<boolean> {
    return (
      this.files.size > 0 &&
      this.options.hasPiece(piece) &&
      !hasBit(this.passedPieces, piece) &&
      (await this.checks.getOrInsertComputed(piece, () => this.check(piece)))
    )
  }

  /** Adds the doubts to resume data. The next start hashes the files in which a piece has failed. */
  addTo(state: ResumeData): ResumeData {
    if (this.files.size === 0) return state
    return {
      ...state,
      // Without its inode, a failed file does not count as unchanged for having a new hard link.
      fileStats: state.fileStats.map((stat, file) => {
        const saved = this.files.get(file)?.saved ?? stat
        return saved && this.failedFiles.has(file) ? saved.withoutInode() : saved
      }),
      unverifiedFiles: state.unverifiedFiles.union(this.failedFiles),
      doubtProgress: { fingerprint: this.fingerprint(), pieces: this.passedPieces },
    }
  }

  private async hashSlowly(pieces: readonly number[]): Promise<void> {
    const { fileSet, signal } = this.options
    this.isHashing = pieces.length > 0
    if (!this.isHashing || !(await sleepUnlessAborted(SLOW_CHECK_DELAY_MS, signal))) return
    await slowChecks.of(fileSet.fileGuard.ledger.root)(async () => {
      for (const piece of pieces)
        if (
          !hasBit(this.passedPieces, piece) &&
          (await sleepUnlessAborted(fileSet.layout.pieceBytes(piece) / SLOW_CHECK_BYTES_PER_MS, signal))
        )
          await this.verify(piece)
    })
    this.isHashing = false
  }

  private async check(piece: number): Promise<boolean> {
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
      // The thread has hashed the file at the path, which may have replaced the open one.
      void fileGuard.closeFileHandle(file)
      if (!this.files.has(file) || !layout.hasAllPiecesOfFile(file, this.passedPieces)) continue
      fileGuard.knownStats[file] = this.files.get(file)!.now
      this.files.delete(file)
    }
    return doubted.length > 0
  }

  /** Changes with each further change to a doubted file, which makes the passed pieces doubtful again. */
  private fingerprint(): Buffer {
    const lines = Array.from(this.files, ([file, { now }]) => [file, now.inode, now.mtimeNs, now.ctimeNs])
    return hash('sha1', lines.join(), 'buffer')
  }
}
