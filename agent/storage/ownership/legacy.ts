// Builds the ledger of a torrent that a version up to 0.4.0 added. Its files keep the paths that they had.

import { sep } from 'node:path'
import { exists } from '../fs/file-state.ts'
import { legacyNamesOf } from '../fs/names.ts'
import { fullPath, type Ledger } from '../guard/ledger.ts'
import type { Resume } from '../io/resume.ts'

export type LegacyTorrent = {
  readonly root: string
  /** The previous download directories, if a move did not finish. */
  readonly previousRoots: readonly string[]
  readonly names: ReadonlyMap<number, string>
  readonly published: boolean
}

/**
 * Fills the ledger, in memory, with the paths that versions up to 0.4.0 used. The next inspection decides
 * which of the files the agent created.
 */
export async function importLegacy(
  ledger: Ledger,
  torrent: LegacyTorrent,
  saved: Resume | null,
): Promise<void> {
  const { root, previousRoots, names, published } = torrent
  // Without resume data, the torrent has never started and has no files.
  if (saved === null && !published) return
  const paths = legacyNamesOf(ledger.contents).map((path) => path.join(sep))
  ledger.propose(
    root,
    paths.map((path, file) => names.get(file) ?? path),
    published ? 'published' : 'legacy',
  )
  for (const [file, { path }] of ledger.files.entries()) {
    // An interrupted move or rename leaves a file at one of its earlier paths.
    const savedPath = saved === null ? path : (saved.names.get(file) ?? paths[file] ?? path)
    if (previousRoots.length === 0 && savedPath === path) continue
    const candidates = [...previousRoots, root].map((at) => ({ root: at, path: savedPath }))
    for (const candidate of candidates.reverse())
      if (await exists(fullPath(candidate))) ledger.update(file, candidate)
  }
  ledger.placed = true
}
