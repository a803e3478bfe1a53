// Errors for commands that cannot run in the current state of the torrent or the agent.

import { CommandError } from './command-error.ts'

export function metadataUnknownError(): CommandError {
  return new CommandError('impossible', 'the metadata of the torrent has not been downloaded yet')
}

export function notRunningError(): CommandError {
  return new CommandError(
    'impossible',
    'the torrent is not running; start it with skep agent resume, and add --force if it is queued',
  )
}

export function agentStoppingError(): CommandError {
  return new CommandError('impossible', 'the agent is shutting down')
}
