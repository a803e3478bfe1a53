// Gives the library's calls one error class.

import { toSkepError } from '@skep/runtime/library-error.ts'
import { AGENT_OPTION_TABLE } from '../startup/options.ts'

/** Settles as `call` does, but an expected failure becomes a `SkepError`. The reason of `signal` does not. */
export async function withSkepErrors<T>(call: () => Promise<T> | T, signal?: AbortSignal): Promise<T> {
  try {
    return await call()
  } catch (error) {
    throw error === signal?.reason ? error : toSkepError(error as Error, AGENT_OPTION_TABLE)
  }
}
