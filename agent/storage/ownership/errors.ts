// The errors with which the ownership checks stop a torrent.

/** A file is no longer as the torrent left it. The torrent must be closed and inspected again. */
export class FileChanged extends Error {
  readonly path: string

  constructor(path: string) {
    super(`${path} was changed or removed by another program`)
    this.path = path
  }
}

/** The torrent cannot run until files come back or the user acts. */
export class DataUnavailable extends Error {
  /** Missing or changed paths. Opening the torrent again is worthwhile once one of them changes. */
  readonly paths: readonly string[]

  constructor(message: string, paths: readonly string[]) {
    super(message)
    this.paths = paths
  }
}
