// The error of a failed read or write of the agent's state.

/** It has the fields of a file system error. The code of a full disk or an exceeded quota is `ENOSPC`. */
export class StateError extends Error {
  readonly code: string
  readonly path: string
  readonly syscall: string

  constructor(
    action: string,
    path: string,
    { code = 'EIO', message }: { code?: string | undefined; message: string },
  ) {
    super(`cannot ${action} the state in ${path}: ${message}`)
    this.code = code
    this.path = path
    this.syscall = action
  }
}

/** True if `error` is a failed read or write of the state, or has one among its causes. */
export function isStateError(error: unknown): boolean {
  return error instanceof StateError || (error instanceof Error && isStateError(error.cause))
}
