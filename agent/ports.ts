// Opens ports: one that its user gave, or none; one that nobody gave may be another, so that a second agent
// on a machine runs, too. Refuses: to hide which it became.

import type { Logger } from '@skep/cli/log.ts'

/** What cannot be opened, as a sentence that names the option. */
export class PortTaken extends Error {}

export type Port = {
  /** `--control-port`. */
  readonly flag: string
  readonly port: number
  /** Nobody gave it. */
  readonly isDefault: boolean
}

/** Rejects with `PortTaken`. */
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
      throw new PortTaken(
        code === 'EADDRINUSE'
          ? `port ${port} is already in use; choose another with ${flag}`
          : `cannot listen on port ${port}: ${message}; choose another with ${flag}`,
        { cause: error },
      )
    log.warn(`port ${port} is already in use; using a free port instead (set one with ${flag})`)
    return await open(0)
  }
}
