// Builds the ledger of a torrent that a version up to 0.4.0 added. Its files keep the paths that they had.

import { sep } from 'node:path'
import { exists } from '../fs/file-state.ts'
import { legacyFilePaths } from '../fs/names.ts'
import { fullPath, type OwnershipLedger } from '../guard/ledger.ts'
import type { ResumeData } from '../io/resume.ts'

export type TorrentFromOldVersion = {
  readonly downloadDir: string
  /** The previous download directories, if a move did not finish. */
  readonly previousDownloadDirs: readonly string[]
  readonly customPathsByFileIndex: ReadonlyMap<number, string>
  readonly isCreatedFromLocalFiles: boolean
}

/**
 * Fills the ledger, in memory, with the paths that versions up to 0.4.0 used. The next inspection decides
 * which of the files the agent created.
 */
export async function buildLedgerForOldTorrent(
  ledger: OwnershipLedger,
  torrent: TorrentFromOldVersion,
  saved: ResumeData | null,
): Promise<void> {
  const { downloadDir, previousDownloadDirs, customPathsByFileIndex, isCreatedFromLocalFiles } = torrent
  // Without resume data, the torrent has never started and has no files.
  if (saved === null && !isCreatedFromLocalFiles) return
  const paths = legacyFilePaths(ledger.contents).map((path) => path.join(sep))
  ledger.setTentativePaths(
    downloadDir,
    paths.map((path, file) => customPathsByFileIndex.get(file) ?? path),
    isCreatedFromLocalFiles ? 'published' : 'legacy',
  )
  for (const [file, { path }] of ledger.files.entries()) {
    // Look for the file at its earlier paths too, where an interrupted move or rename may have left it.
    const savedPath = saved === null ? path : (saved.names.get(file) ?? paths[file] ?? path)
    if (previousDownloadDirs.length === 0 && savedPath === path) continue
    const candidates = [...previousDownloadDirs, downloadDir].map((at) => ({ root: at, path: savedPath }))
    for (const candidate of candidates.reverse())
      if (await exists(fullPath(candidate))) ledger.updateFileRecord(file, candidate)
  }
  ledger.hasFinalPaths = true
}
