// The differences between Windows and POSIX systems. Other modules call these functions, or decide by
// `IS_WINDOWS`. `npm run e2e -- platforms` tests them under Wine.

import type { ChildProcess } from 'node:child_process'
import fs from 'node:fs/promises'
import { setTimeout } from 'node:timers/promises'

/** Windows has no signals or process groups, and its files report neither an owner nor who may read them. */
export const IS_WINDOWS = process.platform === 'win32'

/** The IPC message that replaces SIGTERM on Windows, where `kill` ends a process at once. */
export const STOP_MESSAGE = 'stop'

const MAX_RENAME_ATTEMPTS = 50
const RENAME_RETRY_DELAY_MS = 100

/**
 * Syncs a file, or the entries of a directory. Windows syncs only what is open for writing, so directories
 * and read-only files are skipped there.
 */
export async function syncPath(path: string): Promise<void> {
  if (IS_WINDOWS) {
    const stats = await fs.stat(path)
    if (stats.isDirectory() || !(stats.mode & fs.constants.S_IWUSR)) return
  }
  await using handle = await fs.open(path, IS_WINDOWS ? 'r+' : 'r')
  await handle.sync()
}

/**
 * Like `fs.rename`. Windows cannot replace a file that is open, for example in a virus scanner, so this
 * retries there for five seconds.
 */
export async function rename(from: string, to: string, attempt = 1): Promise<void> {
  await fs.rename(from, to).catch(async (error) => {
    if (!IS_WINDOWS || !['EPERM', 'EBUSY'].includes(error.code) || attempt === MAX_RENAME_ATTEMPTS)
      throw error
    await setTimeout(RENAME_RETRY_DELAY_MS)
    await rename(from, to, attempt + 1)
  })
}

/** Asks a child process with an IPC channel to shut down (see signals.ts). Returns false if it has ended. */
export function requestStop(child: ChildProcess): boolean {
  return IS_WINDOWS ? child.send(STOP_MESSAGE, () => {}) : child.kill('SIGTERM')
}
