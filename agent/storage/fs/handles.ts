// The open files of all torrents on one disk, with a hard limit on their number. At the limit, the least
// recently used idle file is closed. If all files are in use, the caller waits.

import type { FileHandle } from 'node:fs/promises'

type CachedFile = {
  readonly cacheKey: string
  readonly isWritable: boolean
  readonly handlePromise: Promise<FileHandle>
  userCount: number
  /** True if the file was evicted from the cache. It is closed when its last user is done. */
  isEvicted: boolean
}

/** A least-recently-used cache of open files, which limits the number of file descriptors. */
export class FileHandleCache {
  private readonly maxOpenFiles: number
  /** The open files by cache key, least recently used first. */
  private readonly cachedFiles = new Map<string, CachedFile>()
  /** Descriptors that are open, being opened or being closed. */
  private openDescriptorCount = 0
  private readonly descriptorWaiters: (() => void)[] = []

  /** `limit` is the maximum number of open files. */
  constructor(limit: number) {
    this.maxOpenFiles = limit
  }

  /** Runs `work` with the file that is cached under `key`, and calls `open` first if there is none. */
  async withOpenFile<T>(
    key: string,
    writable: boolean,
    open: () => Promise<FileHandle>,
    work: (file: FileHandle) => Promise<T>,
  ): Promise<T> {
    const entry = this.findCached(key, writable) ?? this.openAndCache(key, writable, open)
    entry.userCount++
    try {
      return await work(await entry.handlePromise)
    } finally {
      if (--entry.userCount === 0 && entry.isEvicted) void this.closeEntry(entry)
      else if (entry.userCount === 0) this.wakeWaiters()
    }
  }

  /** Closes the file under `key`. A file in use is closed when its last user is done. */
  async evictByKey(key: string): Promise<void> {
    const entry = this.cachedFiles.get(key)
    if (entry !== undefined) await this.evictEntry(entry)
  }

  /** Closes the files whose keys start with `prefix`. */
  async close(prefix = ''): Promise<void> {
    await Promise.all(
      [...this.cachedFiles.keys()].map((key) => key.startsWith(prefix) && this.evictByKey(key)),
    )
  }

  private findCached(key: string, writable: boolean): CachedFile | undefined {
    const entry = this.cachedFiles.get(key)
    if (entry === undefined) return undefined
    if (writable && !entry.isWritable) {
      void this.evictEntry(entry)
      return undefined
    }
    this.cachedFiles.delete(key)
    this.cachedFiles.set(key, entry)
    return entry
  }

  private openAndCache(cacheKey: string, isWritable: boolean, open: () => Promise<FileHandle>): CachedFile {
    const entry: CachedFile = {
      cacheKey,
      isWritable,
      handlePromise: this.acquireDescriptorSlot().then(open),
      userCount: 0,
      isEvicted: false,
    }
    this.cachedFiles.set(cacheKey, entry)
    entry.handlePromise.catch(() => this.evictEntry(entry))
    return entry
  }

  private async acquireDescriptorSlot(): Promise<void> {
    while (this.openDescriptorCount >= this.maxOpenFiles) {
      const idle = this.cachedFiles.values().find(({ userCount }) => userCount === 0)
      await (idle === undefined ? this.waitForDescriptorRelease() : this.evictEntry(idle))
    }
    this.openDescriptorCount++
  }

  private async evictEntry(entry: CachedFile): Promise<void> {
    if (entry.isEvicted) return
    entry.isEvicted = true
    this.cachedFiles.delete(entry.cacheKey)
    if (entry.userCount === 0) await this.closeEntry(entry)
  }

  private async closeEntry(entry: CachedFile): Promise<void> {
    await entry.handlePromise.then((file) => file.close()).catch(() => {})
    this.openDescriptorCount--
    this.wakeWaiters()
  }

  /** Resolves when a file becomes idle or is closed. */
  private waitForDescriptorRelease(): Promise<void> {
    return new Promise((resolve) => this.descriptorWaiters.push(resolve))
  }

  private wakeWaiters(): void {
    if (this.descriptorWaiters.length > 0) for (const resolve of this.descriptorWaiters.splice(0)) resolve()
  }
}
