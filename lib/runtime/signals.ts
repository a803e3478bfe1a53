// Signal handling: the first signal requests a graceful shutdown, and a second forces an exit. A duplicate
// that follows immediately is ignored, as when a supervisor signals both the process group and the process.

import { STOP_MESSAGE } from './platform.ts'

/**
 * A second signal within this many milliseconds is a duplicate. The window is shorter for Ctrl-C at a
 * terminal.
 */
const DUPLICATE_WINDOW_MS = 1000
const TERMINAL_DUPLICATE_WINDOW_MS = 150

/** True if a signal that arrives `sinceMs` after the first should force an exit. */
export function forcesExit(signal: string, sinceMs: number, terminal: boolean): boolean {
  return sinceMs >= (signal === 'SIGINT' && terminal ? TERMINAL_DUPLICATE_WINDOW_MS : DUPLICATE_WINDOW_MS)
}

export type Signals = {
  readonly first: Promise<string>
  /** Rejects when a second signal forces an exit. */
  readonly second: Promise<never>
  /**
   * Aborts on the first signal. It cancels startup, during which a replica may wait a long time for its
   * peers.
   */
  readonly startupSignal: AbortSignal
}

export class ForcedExitError extends Error {}

let installedSignals: Signals | undefined

/**
 * Installs the signal handlers on the first call. Later calls return the same object. If `survivesHangup` is
 * true in the first call, SIGHUP is caught but requests no shutdown.
 */
export function catchSignals(survivesHangup = false): Signals {
  installedSignals ??= installSignalHandlers(survivesHangup)
  return installedSignals
}

function installSignalHandlers(survivesHangup: boolean): Signals {
  const first = Promise.withResolvers<string>()
  const second = Promise.withResolvers<never>()
  second.promise.catch(() => {})
  const startup = new AbortController()
  let firstMs: number | null = null
  const onSignal = (signal: string): void => {
    if (signal === 'SIGHUP' && survivesHangup) return
    const nowMs = performance.now()
    if (firstMs === null) {
      firstMs = nowMs
      first.resolve(signal)
      startup.abort()
    } else if (forcesExit(signal, nowMs - firstMs, process.stdin.isTTY === true))
      second.reject(new ForcedExitError(`received a second ${signal}; exiting immediately`))
  }
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => onSignal(signal))
  process.on('message', (message) => message === STOP_MESSAGE && onSignal('SIGTERM'))
  // Also shut down when the parent's IPC channel closes, so that child replicas exit with their parent.
  process.once('disconnect', () => onSignal('the parent process exited'))
  return { first: first.promise, second: second.promise, startupSignal: startup.signal }
}
