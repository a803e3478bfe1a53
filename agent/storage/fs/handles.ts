// The open files of all torrents in the process, with a hard limit on their number. At the limit, the least
// recently used idle file is closed. If all files are in use, the caller waits.

import type { FileHandle } from 'node:fs/promises'

type CachedFile = {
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
  /** Maximum number of files that one `reserve` call may hold open at once. */
  readonly groupLimit: number
  private readonly maxOpenFiles: number
  /** Least recently used first. */
  private readonly cachedFiles = new Map<string, CachedFile>()
  /** Descriptors that are open, being opened or being closed. */
  private openCount = 0
  private reservedCount = 0
  private slotWaiters: (() => void)[] = []

  /** `limit` is the maximum number of open files, at least 2. */
  constructor(limit: number) {
    this.maxOpenFiles = limit
    this.groupLimit = Math.min(MAX_GROUP_FILES, limit >> 1)
  }

  /** Runs `work` with the file that is cached under `key`, and calls `open` first if there is none. */
  async use<T>(
    key: string,
    writable: boolean,
    open: () => Promise<FileHandle>,
    work: (file: FileHandle) => Promise<T>,
  ): Promise<T> {
    const entry = this.findCached(key, writable) ?? this.openAndCache(key, writable, open)
    entry.users++
    try {
      return await work(await entry.opened)
    } finally {
      if (--entry.users === 0 && entry.stale) void this.closeEntry(entry)
      else if (entry.users === 0) this.wakeWaiters()
    }
  }

  /**
   * Runs `work`, which may hold up to `count` files open at once through nested `use` calls. All reservations
   * together get at most half of the open-file limit, so they cannot deadlock each other.
   */
  async reserve<T>(count: number, work: () => Promise<T>): Promise<T> {
    while (this.reservedCount + count > this.maxOpenFiles >> 1) await this.waitForChange()
    this.reservedCount += count
    try {
      return await work()
    } finally {
      this.reservedCount -= count
      this.wakeWaiters()
    }
  }

  /** Closes the file under `key`. A file in use is closed when its last user is done. */
  async forget(key: string): Promise<void> {
    const entry = this.cachedFiles.get(key)
    if (entry !== undefined) await this.evictEntry(entry)
  }

  async close(): Promise<void> {
    await Promise.all([...this.cachedFiles.values()].map((entry) => this.evictEntry(entry)))
  }

  private findCached(key: string, writable: boolean): CachedFile | undefined {
    const entry = this.cachedFiles.get(key)
    if (entry === undefined) return undefined
    if (writable && !entry.writable) {
      void this.evictEntry(entry)
      return undefined
    }
    this.cachedFiles.delete(key)
    this.cachedFiles.set(key, entry)
    return entry
  }

  private openAndCache(key: string, writable: boolean, open: () => Promise<FileHandle>): CachedFile {
    const entry: CachedFile = { key, writable, opened: this.takeSlot().then(open), users: 0, stale: false }
    this.cachedFiles.set(key, entry)
    entry.opened.catch(() => this.evictEntry(entry))
    return entry
  }

  private async takeSlot(): Promise<void> {
    while (this.openCount >= this.maxOpenFiles) {
      const idle = this.cachedFiles.values().find(({ users }) => users === 0)
      await (idle === undefined ? this.waitForChange() : this.evictEntry(idle))
    }
    this.openCount++
  }

  private async evictEntry(entry: CachedFile): Promise<void> {
    if (entry.stale) return
    entry.stale = true
    this.cachedFiles.delete(entry.key)
    if (entry.users === 0) await this.closeEntry(entry)
  }

  private async closeEntry(entry: CachedFile): Promise<void> {
    await entry.opened.then((file) => file.close()).catch(() => {})
    this.openCount--
    this.wakeWaiters()
  }

  /** Resolves when a file becomes idle or is closed, or a reservation ends. */
  private waitForChange(): Promise<void> {
    return new Promise((resolve) => this.slotWaiters.push(resolve))
  }

  private wakeWaiters(): void {
    if (this.slotWaiters.length === 0) return
    const { slotWaiters } = this
    this.slotWaiters = []
    for (const resolve of slotWaiters) resolve()
  }
}
