// The error class of the library. docs/reference/library.md describes its codes.

import { UsageError } from './command.ts'
import type { OptionTable } from './options/options.ts'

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
 * Converts an error of Skep's own code, which becomes the `cause`. The flags of `table` in its message become
 * option names. An error without a code is a bug or comes from the caller, and is returned unchanged.
 * @internal
 */
export function toSkepError<C>(cause: Error & { code?: unknown }, { options }: OptionTable<C>): Error {
  const code = cause instanceof UsageError ? 'invalid-option' : cause?.code
  if (typeof code !== 'string' || cause instanceof SkepError) return cause
  let { message } = cause
  for (const name in options)
    message = message.replace(new RegExp(`(?<!\\S)--${options[name].flag}(?![\\w-])`, 'g'), name)
  return new SkepError(code as SkepErrorCode, message, { cause })
}
