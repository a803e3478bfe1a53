// Opens listening ports. A port that the user specified must be available. If a default port is taken, a free
// one is used with a warning, so that several agents can run on one machine.

import type { Logger } from '@skep/cli/log.ts'

/** Thrown if a port cannot be bound. The message names the option to change. */
export class PortInUseError extends Error {}

export type Port = {
  /** The flag that sets the port, such as `--control-port`. */
  readonly flag: string
  readonly port: number
  /** True if the user did not specify the port. */
  readonly isDefault: boolean
}

/**
 * Calls `open` with the port, or with 0 if a default port is taken. Rejects with `PortInUseError` if there is
 * no fallback.
 */
export async function openPort<T>(
  { flag, port, isDefault }: Port,
  log: Logger,
  open: (port: number) => Promise<T>,
): Promise<T> {
  try {
    return await open(port)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code !== 'EADDRINUSE' || !isDefault || port === 0)
      throw new PortInUseError(
        code === 'EADDRINUSE'
          ? `port ${port} is already in use; choose another with ${flag}`
          : `cannot listen on port ${port}: ${message}; choose another with ${flag}`,
        { cause: error },
      )
    log.warn(`port ${port} is already in use; using a free port instead (set one with ${flag})`)
    return await open(0)
  }
}
