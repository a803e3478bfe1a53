// The error class of the library. docs/reference/library.md describes its codes.

import { ExitError, UsageError } from './command.ts'

export type SkepErrorCode =
  | 'invalid-option'
  | 'port-in-use'
  | 'data-dir-in-use'
  | 'malformed'
  | 'unknown'
  | 'forbidden'
  | 'impossible'
  | 'busy'
  | 'internal'
  | 'missing-files'
  | 'conflict'
  | 'closed'
  | 'unreachable'
  | 'unauthorized'
  | `E${string}`

/** An expected failure. Decide by `code`, because `message` is for people. */
export class SkepError extends Error {
  override readonly name = 'SkepError'
  readonly code: SkepErrorCode

  constructor(code: SkepErrorCode, message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }
}

/**
 * Converts an error of Skep's own code, which becomes the `cause`. The flags of the table in its message
 * become option names. An error without a code is a bug or comes from the caller, and is returned unchanged.
 * @internal
 */
export function toSkepError(cause: Error, { options }: { options: Record<string, { flag: string }> }): Error {
  const code = codeOf(cause)
  if (typeof code !== 'string' || cause instanceof SkepError) return cause
  let { message } = cause
  for (const [name, { flag }] of Object.entries(options))
    message = message.replace(new RegExp(`(?<!\\S)--${flag}(?![\\w-])`, 'g'), name)
  return new SkepError(code as SkepErrorCode, message, { cause })
}

function codeOf(error: NodeJS.ErrnoException): unknown {
  if (error instanceof ExitError) return error instanceof UsageError ? 'invalid-option' : 'impossible'
  return error?.code === 'EADDRINUSE' ? 'port-in-use' : error?.code
}
