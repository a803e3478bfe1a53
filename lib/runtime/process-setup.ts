// Process setup that every program imports first. It stops SIGUSR1 from opening a debugger, handles a closed
// stdout or stderr, and makes new files private.

// biome-ignore lint/style/noRestrictedImports: this file only closes the inspector
import inspector from 'node:inspector'
import { FAILURE, OK } from './exit-codes.ts'
import { STANDARD_OUTPUT } from './output.ts'
import { withSourceLocations } from './stack-traces.ts'

/** New files and directories are accessible only to the process's user. */
const UMASK = 0o077
/** Time that a server waits for its output to be flushed at exit, in milliseconds. */
const FLUSH_TIMEOUT_MS = 1000

let ignoresOutputErrors = false

/** Keeps the process running when the reader of its output goes away. Servers call this. */
export function ignoreOutputErrors(): void {
  ignoresOutputErrors = true
}

/** Resolves once stdout and stderr are flushed. A server waits for at most one second. */
export async function flushOutput(): Promise<void> {
  STANDARD_OUTPUT.holdIfFile(false)
  const flushed = [process.stdout, process.stderr].map(
    (stream) => new Promise<void>((resolve) => stream.write('', () => resolve())),
  )
  const timeout = new Promise<void>((resolve) => ignoresOutputErrors && setTimeout(resolve, FLUSH_TIMEOUT_MS))
  await Promise.race([Promise.all(flushed), timeout])
}

/** The user's original umask, for files that are meant to be shared. */
export const originalUmask = process.umask(UMASK)

// Node opens its inspector on SIGUSR1 unless the signal has a listener.
process.on('SIGUSR1', () => {})
const inspectRequested = [...process.execArgv, process.env.NODE_OPTIONS ?? ''].some((word) =>
  word.includes('--inspect'),
)
// A signal that arrived before the listener was installed has already opened it.
if (!inspectRequested && inspector.url() !== undefined) inspector.close()

// This runs before Node.js prints an uncaught error.
process.on('uncaughtExceptionMonitor', (error) => {
  STANDARD_OUTPUT.holdIfFile(false)
  withSourceLocations(error)
})

// An unhandled stream error would crash the process. EPIPE, as with `| head -1`, counts as success for a
// command.
for (const stream of [process.stdout, process.stderr])
  stream.on('error', ({ code }: NodeJS.ErrnoException) => {
    if (!ignoresOutputErrors) process.exit(code === 'EPIPE' ? OK : FAILURE)
  })
