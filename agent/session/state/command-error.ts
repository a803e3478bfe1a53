// An expected command failure, with a code and a message for the client. Any other exception is treated as a
// bug and reported as an internal error.

import type { ErrorCode } from '@skep/wire/agent/control.ts'

export class CommandError extends Error {
  readonly code: ErrorCode
  constructor(code: ErrorCode, message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }
}

export class UnknownTorrentError extends CommandError {
  readonly infoHash: string
  constructor(infoHash: string) {
    super('unknown', `unknown torrent ${infoHash}`)
    this.infoHash = infoHash
  }
}
