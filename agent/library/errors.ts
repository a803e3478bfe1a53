// Gives the library's calls one error class.

import { toSkepError } from '@skep/runtime/library-error.ts'
import { AGENT_OPTION_TABLE } from '../startup/options.ts'

/**
 * Settles as `call` does, but an expected failure becomes a `SkepError`. Once `signal` has aborted, any
 * failure is its reason.
 */
export async function withSkepErrors<T>(call: () => Promise<T> | T, signal?: AbortSignal): Promise<T> {
  try {
    signal?.throwIfAborted()
    return await call()
  } catch (error) {
    throw signal?.aborted ? signal.reason : toSkepError(error as Error, AGENT_OPTION_TABLE)
  }
}
