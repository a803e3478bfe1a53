// The errors with which the ownership checks stop a torrent, and the problems that errors cause.

import type { Problem } from '@skep/wire/agent/control.ts'
import type { FileState } from '../fs/file-state.ts'
import { isDiskFullError } from '../fs/free-space.ts'
import { SpaceShortageError } from '../fs/space-reserve.ts'

/** Returns the problem that an error causes for a torrent. */
export function problemOf(error: NodeJS.ErrnoException): Problem {
  const { code, message, path } = error
  if (error instanceof SpaceShortageError)
    return { code: 'ENOSPC', message: `${message}. The torrent then continues by itself` }
  if (isDiskFullError(error))
    return {
      code: 'ENOSPC',
      message: `the disk is full${path ? ` at ${path}` : ''}; the download resumes automatically when space is available`,
      path,
    }
  const isKnown = error instanceof DataUnavailableError || /^E[A-Z]+$/.test(code ?? '')
  return { code: isKnown ? (code as Problem['code']) : 'other', message, path }
}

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
  readonly code: Problem['code']
  readonly path: string
  /** Missing or changed paths. Opening the torrent again is worthwhile once one of them changes. */
  readonly missingOrChangedPaths: readonly string[]
  /**
   * The metadata of the files at `paths` when the check began. Comparing with it detects files that were
   * restored during the check.
   */
  readonly fileStatsAtCheckStart: readonly (FileState | null)[] | undefined
  /** The indexes of the files that are unusable only because they share a piece with those at the paths. */
  readonly neighbors: ReadonlySet<number> | undefined

  constructor(
    code: Problem['code'],
    message: string,
    paths: readonly string[],
    states?: DataUnavailableError['fileStatsAtCheckStart'],
    neighbors?: ReadonlySet<number>,
  ) {
    super(message)
    this.code = code
    this.path = paths[0]!
    this.missingOrChangedPaths = paths
    this.fileStatsAtCheckStart = states
    this.neighbors = neighbors
  }
}
