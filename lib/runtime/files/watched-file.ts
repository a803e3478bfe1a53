// Polls a small file, or a group of related files, and keeps the last value that parsed successfully.
// settled-file.ts guards against partial writes and hung file systems.

import { shareNextCall } from '../concurrency.ts'
import { repeatEvery } from '../periodic.ts'
import { SettledFile, type TextReadResult } from './settled-file.ts'

/** Default polling interval in milliseconds. */
const POLL_INTERVAL_MS = 1000

/** For each file that this process watches, a function that checks it now and never rejects. */
export const fileChecks = new Set<() => unknown>()

export type WatchedFileOptions<T> = {
  /** Describes the file at the start of error messages, such as `network key`. */
  readonly label: string
  readonly paths: readonly string[]
  /** Maximum size of each file. */
  readonly maxBytes: number
  /** Parses the contents, in the order of `paths`. Throws an error that names the file and the problem. */
  readonly parse: (...texts: string[]) => T | Promise<T>
  /**
   * The initial value. `stamps` has the files' stamps at that time, with an empty string for a file that was
   * not read.
   */
  readonly value: T
  readonly stamps: readonly string[]
  /** Polling interval in milliseconds. With the default, a change applies within two seconds. */
  readonly intervalMs?: number | undefined
}

export class WatchedFile<T> {
  private readonly options: WatchedFileOptions<T>
  private readonly files: readonly SettledFile[]
  private readonly stopController = new AbortController()
  private readonly listeners = new Set<(value: T) => void>()
  private readonly stopPolling: () => void
  /** Called once for each new error. */
  onError: ((message: string) => void) | undefined
  private lastStamps: readonly string[]
  /** The active value. */
  value: T
  /** The reason why the current files are unusable, or empty. The last good value stays active. */
  error = ''

  /** Starts polling. This also detects the symlink swap of a mounted Secret or ConfigMap. */
  constructor(options: WatchedFileOptions<T>) {
    this.options = options
    this.value = options.value
    this.lastStamps = options.stamps
    this.files = options.paths.map((path) => new SettledFile(path, options.maxBytes))
    fileChecks.add(this.checkNow)
    this.stopPolling = repeatEvery(options.intervalMs ?? POLL_INTERVAL_MS, this.checkNow)
  }

  /** Calls the listener on each later change. */
  subscribe(listener: (value: T) => void): void {
    this.listeners.add(listener)
  }

  /**
   * Checks the files now, serialized with other checks. Resolves when the current contents have been
   * processed.
   */
  readonly checkNow = shareNextCall(() => this.poll())

  /** Stops polling without waiting for a read in progress, which may hang. */
  stop(): void {
    this.stopPolling()
    fileChecks.delete(this.checkNow)
    this.stopController.abort()
  }

  private async poll(): Promise<void> {
    let reads = await this.readAll(this.lastStamps)
    if (reads.every(({ kind }) => kind === 'unchanged')) return
    // If one file has changed, reread all of them.
    if (reads.some(({ kind }) => kind === 'unchanged')) reads = await this.readAll([])
    const texts: string[] = []
    const stamps: string[] = []
    for (const [i, read] of reads.entries()) {
      if (read.kind === 'error') {
        this.setError(`${this.options.label} ${this.options.paths[i]}: ${read.error}`)
        this.lastStamps = []
      }
      if (read.kind !== 'text') return
      texts.push(read.text)
      stamps.push(read.stamp)
    }
    this.lastStamps = stamps
    try {
      this.value = await this.options.parse(...texts)
      this.error = ''
      for (const listener of this.listeners) listener(this.value)
    } catch (error) {
      this.setError((error as Error).message)
    }
  }

  private setError(message: string): void {
    if (message !== this.error) this.onError?.(message)
    this.error = message
  }

  private readAll(seen: readonly string[]): Promise<TextReadResult[]> {
    return Promise.all(this.files.map((file, i) => file.readWhenSettled(this.stopController.signal, seen[i])))
  }
}
