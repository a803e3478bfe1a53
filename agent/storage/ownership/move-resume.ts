// Keeps a torrent's resume data true while its files move, so that the next start hashes only the files that
// need it.

import { hasBit } from '../../torrent/state/bitfield.ts'
import { hasSameSize, isFileStatUnchanged, statRegularFile } from '../fs/file-state.ts'
import type { ResumeData } from '../io/resume.ts'
import type { FileInspectionResult, TorrentFilesContext } from './inspect.ts'
import { isFileComplete } from './move-plan.ts'

export class MovedResumeData {
  private readonly data: TorrentFilesContext
  private readonly inspection: FileInspectionResult
  private readonly saved: ResumeData | null
  private readonly fileStats: ResumeData['fileStats'][number][]
  private readonly unverifiedFiles: Set<number>

  constructor(data: TorrentFilesContext, inspection: FileInspectionResult, saved: ResumeData | null) {
    this.data = data
    this.inspection = inspection
    this.saved = saved
    // A doubted file that has passed its hashes needs no more, even if it does not move.
    this.fileStats = (saved?.fileStats ?? []).map((stat, file) => {
      const now = inspection.fileStats[file]
      const wasDoubted = hasSameSize(stat, now) && !isFileStatUnchanged(stat, now)
      return wasDoubted && isFileComplete(data, inspection, file) ? now! : stat
    })
    this.unverifiedFiles = new Set(saved?.unverifiedFiles)
  }

  /** Returns true if the file is as it was when its pieces were verified. Call it before the file moves. */
  async isTrusted(file: number): Promise<boolean> {
    const { data, saved, inspection } = this
    const known = stillHasResumeDataPieces(data, saved, inspection, file)
      ? inspection.fileStats[file]
      : this.fileStats[file]
    return isFileStatUnchanged(known, await statRegularFile(data.ledger.pathOf(file)))
  }

  /** Records the state of a trusted file at its new path. */
  async trust(file: number): Promise<void> {
    this.fileStats[file] = await statRegularFile(this.data.ledger.pathOf(file))
  }

  /** Makes the next check hash all of the file. */
  distrust(file: number): void {
    this.fileStats[file] = null
  }

  markUnverified(file: number): void {
    this.unverifiedFiles.add(file)
  }

  async save(): Promise<void> {
    const { data, saved, inspection, fileStats, unverifiedFiles } = this
    if (saved !== null)
      await data.saveResumeData({ ...withVerifiedPieces(saved, inspection), fileStats, unverifiedFiles })
  }
}

/**
 * True if the file still has all pieces that the resume data lists, so that its current metadata can be saved
 * as trusted.
 */
function stillHasResumeDataPieces(
  { layout, ledger }: TorrentFilesContext,
  saved: ResumeData | null,
  { have }: FileInspectionResult,
  file: number,
): boolean {
  if (saved === null || file === ledger.partsFileIndex) return false
  return layout.piecesOfFile(file).every((piece) => !hasBit(saved.have, piece) || hasBit(have, piece))
}

/**
 * Adds the pieces that an inspection has verified to the resume data. Pieces that now fail stay listed, so
 * that the next start reports the loss.
 */
function withVerifiedPieces(saved: ResumeData, { have }: FileInspectionResult): ResumeData {
  return {
    ...saved,
    have: saved.have.map((byte, index) => byte | have[index]!),
    partial: new Map(saved.partial.entries().filter(([piece]) => !hasBit(have, piece))),
  }
}
