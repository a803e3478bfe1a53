// Runs a `skep` command as a child process with an IPC channel. Servers stop when that channel closes.

import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { FAILURE } from '@skep/runtime/exit-codes.ts'
import { IS_WINDOWS } from '@skep/runtime/platform.ts'
import { SKEP_SCRIPT_PATH } from './agent.ts'

export type ExitStatus = { readonly code: number | null; readonly signal: NodeJS.Signals | null }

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
  for (const stream of ['stdout', 'stderr'] as const)
    createInterface({ input: child[stream]! }).on('line', (line) => onLine(line, stream))
  const ready = new Promise<Ready>((resolve) => child.once('message', resolve as never))
  const exited = new Promise<ExitStatus>((resolve) => {
    child.on('error', () => resolve({ code: FAILURE, signal: null }))
    child.once('close', (code, signal) => resolve({ code, signal }))
  })
  return { process: child, ready, exited }
}

export function formatExit({ code, signal }: ExitStatus): string {
  return signal === null ? `exit code ${code}` : `${signal}`
}
