// Errors for commands that cannot run in the current state of the torrent or the agent.

import type { Problem } from '@skep/wire/agent/control.ts'
import { isStateError } from '../../storage/database/errors.ts'
import { SpaceShortageError } from '../../storage/fs/space-reserve.ts'
import { problemOf } from '../../storage/guard/errors.ts'
import type { Failure } from '../plan/lifecycle.ts'
import { CommandError } from './command-error.ts'

const MAX_NAMED_NEIGHBORS = 10

export const METADATA_UNKNOWN_MESSAGE = 'the metadata of the torrent has not been downloaded yet'

export function metadataUnknownError(): CommandError {
  return new CommandError('impossible', METADATA_UNKNOWN_MESSAGE)
}

export const NOT_RUNNING_MESSAGE =
  'the torrent is not running; start it with skep agent resume, and add --force if it is queued'

export function notRunningError(): CommandError {
  return new CommandError('impossible', NOT_RUNNING_MESSAGE)
}

/** Returns the error for a torrent's problem. It has the problem's `code` and `path`. */
export function errorOfProblem({ message, code, path }: Problem): Error {
  return Object.assign(new Error(message), { code, path })
}

export function agentStoppingError(): CommandError {
  return new CommandError('impossible', 'the agent is shutting down')
}

/**
 * Returns the failure that an error causes for a torrent. A full disk is handled alike for state and files.
 */
export function failureOf(error: Error): Failure {
  const problem = problemOf(error)
  if (error instanceof SpaceShortageError) return { problem, neededBytes: error.neededBytes }
  return { problem, isStateFault: problem.code !== 'ENOSPC' && isStateError(error) }
}

/**
 * Adds to the problem of a share which `neighbors` its missing or changed files block, and how to share the
 * rest. Without `neighbors`, the problem is about the whole directory or its disk.
 */
export function withAdviceForShare(
  problem: Problem,
  neighbors: ReadonlySet<number> | undefined,
  pathOf: (file: number) => string,
): Problem {
  if (neighbors === undefined) return problem
  const sentences = [problem.message]
  if (neighbors.size > 0) {
    const named = neighbors.values().take(MAX_NAMED_NEIGHBORS).map(pathOf).toArray()
    const more = neighbors.size > named.length ? ` and ${neighbors.size - named.length} more` : ''
    sentences.push(`Files that share a piece with them cannot be sent either: ${named.join(', ')}${more}`)
  }
  if (problem.code === 'missing-files')
    sentences.push('To share the remaining files, share their directory again, which makes a new link')
  return { ...problem, message: sentences.join('. ') }
}
