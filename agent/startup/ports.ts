// Opens listening ports. A port that the user specified must be available. If a default port is taken, a free
// one is used with a warning, so that several agents can run on one machine.

import type { Logger } from '@skep/runtime/log.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'

/** Thrown if a port cannot be bound. The message names the option to change. */
export class PortInUseError extends Error {
  readonly code = 'port-in-use'
}

export type ListenPortOption = {
  /** The flag that sets the port, without dashes, such as `control-port`. */
  readonly flagName: string
  readonly port: number
  /** True if the user did not specify the port. */
  readonly isDefaultPort: boolean
}

/**
 * Calls `open` with the port. If that is a default port and is taken, calls `open` again with 0, for any free
 * port. Other failures of the first call reject with `PortInUseError`.
 */
export async function listenWithPortFallback<T>(
  { flagName, port, isDefaultPort }: ListenPortOption,
  log: Logger,
  open: (port: number) => Promise<T>,
): Promise<T> {
  const option = agentOptionName(flagName)
  try {
    return await open(port)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const culprit = code === 'EADDRNOTAVAIL' ? agentOptionName(flagName.replace('port', 'host')) : option
    if (code !== 'EADDRINUSE' || !isDefaultPort || port === 0)
      throw new PortInUseError(
        code === 'EADDRINUSE'
          ? `port ${port} is already in use; choose another with ${option}`
          : `cannot listen on port ${port}: ${message}; choose another with ${culprit}`,
        { cause: error },
      )
    log.warn(`port ${port} is already in use; using a free port instead (set one with ${option})`)
    return await open(0)
  }
}
