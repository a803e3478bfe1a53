// The errors with which the ownership checks stop a torrent.

import type { FileState } from '../fs/file-state.ts'

/** Ends the problem of a torrent that waits for the user. Each interface adds how to make the choice. */
export const CONFLICT_ADVICE = 'Repair them in place or keep both versions'

/**
 * Thrown if another program has changed or removed a torrent's file. The torrent must be closed and its files
 * checked again.
 */
export class FileChangedError extends Error {
  readonly path: string

  constructor(path: string) {
    super(`${path} was changed or removed by another program`)
    this.path = path
  }
}

/**
 * Thrown if missing or changed files keep a torrent from running until they are restored or the user acts.
 */
export class DataUnavailableError extends Error {
  /** Missing or changed paths. Opening the torrent again is worthwhile once one of them changes. */
  readonly missingOrChangedPaths: readonly string[]
  /**
   * The metadata of the files at `paths` when the check began. Comparing with it detects files that were
   * restored during the check.
   */
  readonly fileStatsAtCheckStart: readonly (FileState | null)[] | undefined

  constructor(
    message: string,
    paths: readonly string[],
    states?: DataUnavailableError['fileStatsAtCheckStart'],
  ) {
    super(message)
    this.missingOrChangedPaths = paths
    this.fileStatsAtCheckStart = states
  }
}
