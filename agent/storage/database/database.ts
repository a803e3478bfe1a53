// The agent's state database, as the main thread uses it. Writes run in a thread, which exits when it is
// idle, because it uses several megabytes. While there is no thread, reads open the file directly.

import { statSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import { errnoError } from '../fs/file-state.ts'
import { Connection, copyPathOf, type WriteOptions } from './connection.ts'
import type { StateError } from './errors.ts'
import type { Change } from './table.ts'
import type { Method } from './thread.ts'
import { DatabaseThread } from './thread-client.ts'

const SYNC_DELAY_MS = 1000
const IDLE_TIMEOUT_MS = 10_000
const MINUTE_MS = 60_000
/** The database is copied after one minute per megabyte of its size, within these limits. */
const MIN_COPY_INTERVAL_MINUTES = 10
const MAX_COPY_INTERVAL_MINUTES = 24 * 60

/** A function is called when the transaction starts, so that it can skip what an earlier one has saved. */
type Changes = readonly Change[] | (() => readonly Change[])
type Transaction = { readonly writes: (WriteOptions & { changes: Changes })[]; readonly done: Promise<void> }

/** Where a torrent's state is stored. Its keys are `KIND/INFOHASH`. */
export type SavedTorrent = { readonly database: StateDatabase; readonly infoHash: string }

export class StateDatabase {
  /** Why the state cannot be read or saved at present, or null. */
  readonly problem: StateError | null = null
  private readonly path: string
  private readonly local: Connection
  private readonly oneAtATime = limitConcurrency(1)
  private readonly idleTimer = setTimeout(() => this.release(), IDLE_TIMEOUT_MS).unref()
  private thread: DatabaseThread | undefined
  private nextTransaction: Transaction | undefined
  private syncTimer: NodeJS.Timeout | undefined
  private copyTimer: NodeJS.Timeout | undefined
  private copying: Promise<void> | undefined
  private hasChangedSinceCopy = true
  private isSynced = true
  private isClosed = false

  /** The file must exist. */
  constructor(path: string) {
    this.path = path
    this.local = new Connection(path)
  }

  /** Returns the values at and below `key`, sorted by key. It waits for a running transaction. */
  readAllSync(key: string): Buffer[] {
    const values = this.activeThread() ? this.thread!.callSync('read', key) : this.local.read(key)
    return (values as Uint8Array[]).map(asBuffer)
  }

  readSync(key: string): Buffer | null {
    return this.readAllSync(key)[0] ?? null
  }

  /** Like `readSync`, but does not block while a transaction runs. */
  async read(key: string): Promise<Buffer | null> {
    return ((await this.call('read', key)) as Uint8Array[]).map(asBuffer)[0] ?? null
  }

  /**
   * Saves changes in the order of the calls. Writes without an `await` between them are in one transaction,
   * and so are all writes that arrive during the previous one. Rejects with a file system error.
   */
  write(changes: Changes, options: WriteOptions = {}): Promise<void> {
    this.nextTransaction ??= { writes: [], done: this.oneAtATime(() => this.commit()) }
    this.nextTransaction.writes.push({ isDurable: true, ...options, changes })
    return this.nextTransaction.done
  }

  /** Replaces the copy from which a damaged database is restored. */
  copy(): Promise<void> {
    this.hasChangedSinceCopy = false
    return (this.copying ??= this.oneAtATime(() => this.startThread())
      .then(async () => void (await this.call('copy')))
      .finally(() => {
        this.copying = undefined
        this.idleTimer.refresh()
      }))
  }

  /** Copies the database from time to time, and now if there is no copy. */
  startCopying(onError: (error: Error) => void): void {
    let copiedAtMs = statSync(copyPathOf(this.path), { throwIfNoEntry: false })?.mtimeMs ?? 0
    const megabytes = (): number => (statSync(this.path, { throwIfNoEntry: false })?.size ?? 0) / 1e6
    const copyIfDue = async (): Promise<void> => {
      const minutes = Math.abs(Date.now() - copiedAtMs) / MINUTE_MS
      if (!this.hasChangedSinceCopy || minutes < MIN_COPY_INTERVAL_MINUTES) return
      if (minutes < Math.min(megabytes(), MAX_COPY_INTERVAL_MINUTES)) return
      copiedAtMs = Date.now()
      await this.copy()
    }
    if (copiedAtMs === 0) copyIfDue().catch(onError)
    this.copyTimer = setInterval(() => copyIfDue().catch(onError), MINUTE_MS).unref()
  }

  /** Closes the file and ends the thread, until the next read or write. Does nothing during a copy. */
  release(): Promise<void> {
    return this.oneAtATime(async () => {
      if (this.copying) return
      if (!this.thread?.hasExited) await this.thread?.call('checkpoint')
      // A read must not find the file locked by a thread that is about to exit.
      if (!this.thread?.hasExited) this.thread?.callSync('close')
      this.thread = undefined
      this.local.close()
    }).catch(() => {})
  }

  /** Finishes the pending writes. Later reads and writes fail. */
  async close(): Promise<void> {
    clearInterval(this.copyTimer)
    await this.copying?.catch(() => {})
    await this.oneAtATime(async () => (this.isClosed = true))
    await this.release()
    clearTimeout(this.syncTimer)
    clearTimeout(this.idleTimer)
  }

  private async commit(): Promise<void> {
    await setImmediate()
    await this.startThread()
    const { writes } = this.nextTransaction!
    this.nextTransaction = undefined
    const isDurable = writes.some((write) => write.isDurable)
    const usesReserve = writes.some((write) => write.usesReserve)
    const all = writes.flatMap(({ changes }) => (typeof changes === 'function' ? changes() : changes))
    if (all.length === 0 && this.isSynced) return
    this.hasChangedSinceCopy = true
    await this.call('commit', all.map(withOwnBuffer), { isDurable, usesReserve })
    this.isSynced = isDurable
    if (isDurable) this.syncTimer = void clearTimeout(this.syncTimer)
    else this.syncTimer ??= setTimeout(() => this.syncInBackground(), SYNC_DELAY_MS).unref()
  }

  private syncInBackground(): void {
    this.syncTimer = undefined
    // If this fails, the next checkpoint syncs the log.
    this.write([]).catch(() => {})
  }

  private async startThread(): Promise<void> {
    if (this.isClosed || this.activeThread()) return
    try {
      const thread = new DatabaseThread(this.path)
      await thread.started
      this.local.close()
      this.thread = thread
    } catch {
      // No thread starts once the working directory is deleted. This thread then does the work.
    }
  }

  /** Returns the thread that holds the file, if any, and postpones its exit. */
  private activeThread(): DatabaseThread | undefined {
    if (this.isClosed) throw errnoError('EBADF', `${this.path} is closed`)
    this.idleTimer.refresh()
    if (this.thread?.hasExited) this.thread = undefined
    return this.thread
  }

  private call(method: Method, ...args: unknown[]): unknown {
    return this.activeThread()?.call(method, ...args) ?? this.local[method](...(args as [never, never]))
  }
}

/** Sending a view to a thread would copy the whole buffer behind it. */
function withOwnBuffer([key, value]: Change): Change {
  return [key, value instanceof Uint8Array ? new Uint8Array(value) : value]
}

function asBuffer({ buffer, byteOffset, length }: Uint8Array): Buffer {
  return Buffer.from(buffer, byteOffset, length)
}
