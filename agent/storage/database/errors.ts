// The error of a failed read or write of the agent's state.

import { isDamage } from './table.ts'

/** It has the fields of a file system error. The code of a full disk or an exceeded quota is `ENOSPC`. */
export class StateError extends Error {
  readonly code: string
  readonly path: string
  readonly syscall: string

  constructor(action: string, path: string, cause: NodeJS.ErrnoException) {
    const advice = isDamage(cause) ? '. If this lasts, restart the agent to repair the state' : ''
    super(`cannot ${action} the state in ${path}: ${cause.message}${advice}`)
    this.code = cause.code?.match(/^E[A-Z]+$/)?.[0] ?? 'EIO'
    this.path = path
    this.syscall = action
  }
}

/** True if `error` is a failed read or write of the state, or has one among its causes. */
export function isStateError(error: unknown): boolean {
  return error instanceof StateError || (error instanceof Error && isStateError(error.cause))
}
