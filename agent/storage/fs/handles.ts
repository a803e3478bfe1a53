// The open files of all torrents in the process, with a hard limit on their number. At the limit, the least
// recently used idle file is closed. If all files are in use, the caller waits.

import type { FileHandle } from 'node:fs/promises'

type Entry = {
  readonly key: string
  readonly writable: boolean
  readonly opened: Promise<FileHandle>
  users: number
  /** The entry has left the cache and is closed when its last user is done. */
  stale: boolean
}

/** Maximum number of files that one `reserve` call may hold open. */
const MAX_GROUP_FILES = 16

/** A least-recently-used cache of open files, which limits the number of file descriptors. */
export class FileHandleCache {
  /** Maximum `count` for `reserve`. */
  readonly groupLimit: number
  private readonly limit: number
  /** Least recently used first. */
  private readonly entries = new Map<string, Entry>()
  /** Descriptors that are open, being opened or being closed. */
  private open = 0
  private reserved = 0
  private waiting: (() => void)[] = []

  /** `limit` is the maximum number of open files, at least 2. */
  constructor(limit: number) {
    this.limit = limit
    this.groupLimit = Math.min(MAX_GROUP_FILES, limit >> 1)
  }

  /** Runs `work` with the file that is cached under `key`, and calls `open` first if there is none. */
  async use<T>(
    key: string,
    writable: boolean,
    open: () => Promise<FileHandle>,
    work: (file: FileHandle) => Promise<T>,
  ): Promise<T> {
    const entry = this.cached(key, writable) ?? this.add(key, writable, open)
    entry.users++
    try {
      return await work(await entry.opened)
    } finally {
      if (--entry.users === 0 && entry.stale) void this.closeEntry(entry)
      else if (entry.users === 0) this.wake()
    }
  }

  /**
   * Runs `work`, which may nest up to `count` calls of `use`. Such groups share half of the limit, so they
   * cannot deadlock by each waiting for the files of another.
   */
  async reserve<T>(count: number, work: () => Promise<T>): Promise<T> {
    while (this.reserved + count > this.limit >> 1) await this.waitForChange()
    this.reserved += count
    try {
      return await work()
    } finally {
      this.reserved -= count
      this.wake()
    }
  }

  /** Closes the file under `key`. A file in use is closed when its last user is done. */
  async forget(key: string): Promise<void> {
    const entry = this.entries.get(key)
    if (entry !== undefined) await this.retire(entry)
  }

  async close(): Promise<void> {
    await Promise.all([...this.entries.values()].map((entry) => this.retire(entry)))
  }

  private cached(key: string, writable: boolean): Entry | undefined {
    const entry = this.entries.get(key)
    if (entry === undefined) return undefined
    if (writable && !entry.writable) {
      void this.retire(entry)
      return undefined
    }
    this.entries.delete(key)
    this.entries.set(key, entry)
    return entry
  }

  private add(key: string, writable: boolean, open: () => Promise<FileHandle>): Entry {
    const entry: Entry = { key, writable, opened: this.takeSlot().then(open), users: 0, stale: false }
    this.entries.set(key, entry)
    entry.opened.catch(() => this.retire(entry))
    return entry
  }

  private async takeSlot(): Promise<void> {
    while (this.open >= this.limit) {
      const idle = this.entries.values().find(({ users }) => users === 0)
      await (idle === undefined ? this.waitForChange() : this.retire(idle))
    }
    this.open++
  }

  private async retire(entry: Entry): Promise<void> {
    if (entry.stale) return
    entry.stale = true
    this.entries.delete(entry.key)
    if (entry.users === 0) await this.closeEntry(entry)
  }

  private async closeEntry(entry: Entry): Promise<void> {
    await entry.opened.then((file) => file.close()).catch(() => {})
    this.open--
    this.wake()
  }

  /** Resolves when a file becomes idle or is closed, or a reservation ends. */
  private waitForChange(): Promise<void> {
    return new Promise((resolve) => this.waiting.push(resolve))
  }

  private wake(): void {
    if (this.waiting.length === 0) return
    const { waiting } = this
    this.waiting = []
    for (const resolve of waiting) resolve()
  }
}
