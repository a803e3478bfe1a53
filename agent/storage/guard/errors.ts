// The errors with which the ownership checks stop a torrent.

import type { FileState } from '../fs/file-state.ts'

/** A file is no longer as the torrent left it. The torrent must be closed and inspected again. */
export class FileChangedError extends Error {
  readonly path: string

  constructor(path: string) {
    super(`${path} was changed or removed by another program`)
    this.path = path
  }
}

/** The torrent cannot run until files come back or the user acts. */
export class DataUnavailableError extends Error {
  /** Missing or changed paths. Opening the torrent again is worthwhile once one of them changes. */
  readonly paths: readonly string[]
  /** The files at `paths` as the check found them. They may have been restored while it was still hashing. */
  readonly states: readonly (FileState | null)[] | undefined

  constructor(message: string, paths: readonly string[], states?: DataUnavailableError['states']) {
    super(message)
    this.paths = paths
    this.states = states
  }
}
