// Runs a `skep` command as a child process with an IPC channel. Servers stop when that channel closes.

import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { FAILURE } from '@skep/runtime/exit-codes.ts'
import { IS_WINDOWS } from '@skep/runtime/platform.ts'

const SKEP_SCRIPT_PATH = fileURLToPath(new URL('../../skep.ts', import.meta.url))

export type ExitStatus = {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  /** Why the process could not be started. */
  readonly error?: string
}

export type Child<Ready = unknown> = {
  readonly process: ChildProcess
  /** Resolves with the child's first message. It stays pending if the child exits without one. */
  readonly ready: Promise<Ready>
  readonly exited: Promise<ExitStatus>
}

/** Starts `skep ARGS`, and passes each line of its output to `onLine`. */
export function spawnSkep<Ready>(
  args: readonly string[],
  onLine: (line: string, stream: 'stdout' | 'stderr') => void,
  env = process.env,
): Child<Ready> {
  const child = spawn(process.execPath, [...process.execArgv, SKEP_SCRIPT_PATH, ...args], {
    stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    env,
    // Use a separate process group. Otherwise Ctrl-C would signal the child twice, which forces an unclean
    // stop.
    detached: !IS_WINDOWS,
    windowsHide: true,
  })
  // The streams are missing if the process could not be spawned for lack of file descriptors.
  for (const stream of ['stdout', 'stderr'] as const)
    if (child[stream]) createInterface({ input: child[stream] }).on('line', (line) => onLine(line, stream))
  const ready = new Promise<Ready>((resolve) => child.once('message', resolve as never))
  const exited = new Promise<ExitStatus>((resolve) => {
    child.on('error', ({ message }) => resolve({ code: FAILURE, signal: null, error: message }))
    child.once('close', (code, signal) => resolve({ code, signal }))
  })
  return { process: child, ready, exited }
}

export function formatExit({ code, signal, error }: ExitStatus): string {
  return error ?? signal ?? `exit code ${code}`
}
