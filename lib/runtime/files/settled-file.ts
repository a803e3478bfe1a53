// Reads a file that may be in the middle of a write or on a hung file system. It waits until the file has
// stopped changing, and limits time and size. Rejects anything but regular files.

import { type BigIntStats, constants } from 'node:fs'
import { open, realpath, stat } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { describeFileError } from '../errors.ts'
import { checkSize, textOf } from './user-file.ts'

/** Default size limit in bytes. */
const DEFAULT_MAX_BYTES = 64 * 1024 * 1024
/** A file has settled if two stat calls this many milliseconds apart give the same result. */
const SETTLE_INTERVAL_MS = 100
/** Its modification time must also be at least this many milliseconds old. */
const QUIET_PERIOD_MS = 1000
/** Give up on a file that keeps changing for this long, in milliseconds. */
const SETTLE_TIMEOUT_MS = 30_000
/** Timeout for one file system operation, in milliseconds. */
const READ_TIMEOUT_MS = 10_000

export type TextReadResult =
  | {
      readonly kind: 'text'
      readonly text: string
      readonly stamp: string
      readonly ownership: FileOwnership
    }
  /** The file has not changed since the given stamp. */
  | { readonly kind: 'unchanged' }
  /** An error. `isTransient` is true if it may be transient. */
  | { readonly kind: 'error'; readonly error: string; readonly isTransient: boolean }
  | { readonly kind: 'stopped' }

/** The file's permissions and owner. */
type FileOwnership = { readonly mode: number; readonly uid: number }
type FileStamp = { readonly stamp: string; readonly mtimeMs: number; readonly ownership: FileOwnership }

let hungReadTotal = 0

/**
 * Returns the number of abandoned reads that are still blocked. While there are any, the process cannot exit
 * normally.
 */
export function countHungReads(): number {
  return hungReadTotal
}

function errorResult(text: string, isTransient = false): TextReadResult {
  return {
    kind: 'error',
    error: text,
    isTransient,
  }
}

export class SettledFile {
  private readonly path: string
  private readonly maxBytes: number
  private isHung = false

  /** The second argument is the size limit in bytes. */
  constructor(path: string, maxBytes = DEFAULT_MAX_BYTES) {
    this.path = path
    this.maxBytes = maxBytes
  }

  /**
   * Returns the contents once the file has settled, or `unchanged` if its stamp still equals `lastStamp`.
   * Never rejects.
   */
  readWhenSettled(signal: AbortSignal, lastStamp = ''): Promise<TextReadResult> {
    return this.catchErrors(signal, async () => {
      const deadline = performance.now() + SETTLE_TIMEOUT_MS
      for (let before = await this.readStamp(signal); ;) {
        if (before.stamp === lastStamp) return { kind: 'unchanged' }
        await wait(SETTLE_INTERVAL_MS, undefined, { signal })
        const now = await this.readStamp(signal)
        if (now.stamp === before.stamp && isPastQuietPeriod(now.mtimeMs)) {
          const read = await this.withTimeout(readFileOnce(this.path, this.maxBytes), signal)
          if (read.isComplete && read.stamp === now.stamp) return { kind: 'text', ...read }
        }
        if (performance.now() > deadline) return errorResult('the file keeps changing', true)
        before = now
      }
    })
  }

  /** Returns the current contents without waiting for the file to settle. Never rejects. */
  readNow(signal: AbortSignal = new AbortController().signal): Promise<TextReadResult> {
    return this.catchErrors(signal, async () => {
      // Stat first, because merely opening a FIFO would unblock its writer.
      await this.readStamp(signal)
      return { kind: 'text', ...(await this.withTimeout(readFileOnce(this.path, this.maxBytes), signal)) }
    })
  }

  /**
   * Returns the directory of the path's symlink target. Falls back to the path's own directory if resolving
   * fails or hangs.
   */
  async targetDirectory(signal: AbortSignal): Promise<string> {
    const directory = dirname(resolve(this.path))
    if (this.isHung) return directory
    return await this.withTimeout(realpath(this.path), signal).then(dirname, () => directory)
  }

  private async catchErrors(
    signal: AbortSignal,
    read: () => Promise<TextReadResult>,
  ): Promise<TextReadResult> {
    // A hung read occupies a thread pool thread, so do not start another.
    if (this.isHung) return errorResult(TIMEOUT_MESSAGE, true)
    try {
      return await read()
    } catch (error) {
      if (signal.aborted) return { kind: 'stopped' }
      if (error instanceof ReadTimeoutError) return errorResult(TIMEOUT_MESSAGE, true)
      return errorResult(describeFileError(error))
    }
  }

  private readStamp(signal: AbortSignal): Promise<FileStamp> {
    return this.withTimeout(readFileStamp(this.path, this.maxBytes), signal)
  }

  private async withTimeout<T>(reading: Promise<T>, signal: AbortSignal): Promise<T> {
    const { promise: timeout, reject } = Promise.withResolvers<never>()
    const timer = setTimeout(() => reject(new ReadTimeoutError()), READ_TIMEOUT_MS)
    const onAbort = (): void => reject(signal.reason)
    signal.addEventListener('abort', onAbort)
    if (signal.aborted) onAbort()
    // A read cannot be cancelled. After an abort or timeout it is counted as hung until it returns.
    let settled = false
    reading.then(
      () => (settled = true),
      () => (settled = true),
    )
    try {
      return await Promise.race([reading, timeout])
    } catch (error) {
      if (!settled) {
        hungReadTotal++
        this.isHung = true
        const onSettled = (): void => {
          hungReadTotal--
          this.isHung = false
        }
        reading.then(onSettled, onSettled)
      }
      throw error
    } finally {
      clearTimeout(timer)
      signal.removeEventListener('abort', onAbort)
    }
  }
}

class ReadTimeoutError extends Error {}
const TIMEOUT_MESSAGE = `the file system did not respond within ${READ_TIMEOUT_MS / 1000} s`

/** True if the modification time is not recent. A future time indicates clock skew and also counts. */
function isPastQuietPeriod(mtimeMs: number): boolean {
  return Math.abs(Date.now() - mtimeMs) >= QUIET_PERIOD_MS
}

async function readFileStamp(path: string, maxBytes: number): Promise<FileStamp> {
  return stampFromStats(await stat(path, { bigint: true }), maxBytes)
}

function stampFromStats(found: BigIntStats, maxBytes: number): FileStamp {
  if (!found.isFile())
    throw new Error(
      `it is ${found.isDirectory() ? 'a directory' : found.isFIFO() ? 'a named pipe' : 'a device'}, not a regular file`,
    )
  checkSize(Number(found.size), maxBytes)
  const { ino, size, mtimeNs, ctimeNs, mode, uid } = found
  return {
    stamp: `${ino} ${size} ${mtimeNs} ${ctimeNs}`,
    mtimeMs: Number(mtimeNs / 1_000_000n),
    ownership: { mode: Number(mode), uid: Number(uid) },
  }
}

type FileReadAttempt = {
  readonly stamp: string
  readonly ownership: FileOwnership
  readonly text: string
  readonly isComplete: boolean
}

/** `isComplete` is true if the file did not change during the read. */
async function readFileOnce(path: string, maxBytes: number): Promise<FileReadAttempt> {
  // O_NONBLOCK avoids blocking on a FIFO that has replaced the file since the stat.
  await using file = await open(path, constants.O_RDONLY | (constants.O_NONBLOCK ?? 0))
  const { stamp } = stampFromStats(await file.stat({ bigint: true }), maxBytes)
  const text = textOf(await file.readFile())
  const after = stampFromStats(await file.stat({ bigint: true }), maxBytes)
  return { stamp, text, isComplete: after.stamp === stamp, ownership: after.ownership }
}
