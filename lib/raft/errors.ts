// Errors thrown by the core. Expected failures are returned as a `Result` instead.
import type { RaftErrorCode } from './types.ts'

/** An invalid call, such as bad options, an unknown handle or an entry that is not a configuration change. */
export class RaftError extends Error {
  override readonly name = 'RaftError'
  readonly code: RaftErrorCode
  constructor(code: RaftErrorCode, message: string) {
    super(message)
    this.code = code
  }
}

/**
 * Thrown when the core detects an invariant violation or `readEntries` throws. The instance is then unusable:
 * every later call throws the same error, and any outstanding Ready must be discarded.
 */
export class RaftPanic extends Error {
  override readonly name = 'RaftPanic'
  /** The panic message and stack trace printed by the Go runtime. */
  readonly trace: string
  constructor(message: string, trace: string, options?: ErrorOptions) {
    super(message, options)
    this.trace = trace
  }
}
