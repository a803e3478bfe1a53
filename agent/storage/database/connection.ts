// Blocking access to the state database, from either thread. It keeps the database usable on a full disk.

import { randomBytes } from 'node:crypto'
import {
  appendFileSync,
  linkSync,
  readFileSync,
  renameSync,
  statfsSync,
  statSync,
  truncateSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { type Change, createDatabase, isDamage, Table } from './table.ts'

const PAGE_BYTES = 4096
/** A checkpoint starts at half this size of the log, so the reserve has room for all pages that it adds. */
const MAX_RESERVE_BYTES = 4 * 1024 * 1024
const RESERVE_STEP_BYTES = 256 * 1024
const COMMITS_PER_RESERVE_CHECK = 16
const SQLITE_FULL = 13

export type WriteOptions = {
  /** If false, the changes survive a crash of the process at once, and a power failure a second later. */
  readonly isDurable?: boolean
  /** True for a removal, which may use the reserved space when the disk is full. */
  readonly usesReserve?: boolean
}

export function copyPathOf(path: string): string {
  return `${path}.copy`
}

/**
 * Returns the path of the file with the number of the last synced transaction. It is written after the sync,
 * so it is never ahead of an intact database.
 */
export function commitFileOf(path: string): string {
  return `${path}.commit`
}

/** Unlike a replacement, this works on a full disk. */
function overwriteInPlace(path: string, text: string): void {
  writeFileSync(path, text, { flag: sizeOf(path) === undefined ? 'w' : 'r+', mode: 0o600 })
}

function sizeOf(path: string): number | undefined {
  return statSync(path, { throwIfNoEntry: false })?.size
}

/** Returns the code of the error that `work` throws, if any. */
function attempt(work: () => unknown): string | undefined {
  try {
    work()
  } catch (error) {
    return (error as NodeJS.ErrnoException).code
  }
}

/** Opens the database on demand. Throws file system errors, with the code `ENOSPC` on a full disk. */
export class Connection {
  private readonly path: string
  private readonly reservePath: string
  private readonly sparePath: string
  private openTable: Table | undefined
  private commitCount = 0

  constructor(path: string) {
    this.path = path
    this.sparePath = `${path}.spare`
    this.reservePath = `${path}.reserve`
  }

  /** The open database. Its methods throw SQLite's errors. */
  get table(): Table {
    if (this.openTable) return this.openTable
    // SQLite deletes its log when it closes, and cannot even read without one. A full mergerfs pool refuses
    // new files, but not new links, so the log is a link to a file that stays.
    const log = `${this.path}-wal`
    attempt(() => {
      if (sizeOf(log) !== undefined) return
      writeFileSync(this.sparePath, '', { mode: 0o600 })
      linkSync(this.sparePath, log)
    })
    const table = (this.openTable = new Table(this.path))
    table.exec(`PRAGMA cache_size = -512; PRAGMA wal_autocheckpoint = ${MAX_RESERVE_BYTES / 2 / PAGE_BYTES}`)
    return table
  }

  read(key: string): Uint8Array[] {
    try {
      return this.table.read(key)
    } catch (error) {
      throw this.toFileError('read', error)
    }
  }

  commit(changes: readonly Change[], { isDurable, usesReserve }: WriteOptions): void {
    for (let attempts = 1; ; attempts++)
      try {
        this.table.exec(`PRAGMA synchronous = ${isDurable ? 'FULL' : 'NORMAL'}`)
        const number = String(this.syncedCommitNumber + 1)
        // The number also makes SQLite sync the earlier transactions if this one changes nothing else.
        this.table.commit(isDurable ? [...changes, ['commit', number]] : changes)
        if (isDurable) attempt(() => overwriteInPlace(commitFileOf(this.path), number))
        break
      } catch (caught) {
        const error = this.toFileError('save', caught)
        if (error.code !== 'ENOSPC' || !usesReserve) throw error
        if (attempts > 1 && !this.useReserve()) throw error
        // After a checkpoint, the log reuses its space.
        attempt(() => this.table.exec('PRAGMA wal_checkpoint(RESTART)'))
      }
    if (!usesReserve && this.commitCount++ % COMMITS_PER_RESERVE_CHECK === 0)
      attempt(() => this.fillReserve())
  }

  /** True if a synced transaction is missing. SQLite silently drops those after damage in its log. */
  get hasLostCommits(): boolean {
    const path = commitFileOf(this.path)
    return sizeOf(path) !== undefined && Number(readFileSync(path, 'latin1')) > this.syncedCommitNumber
  }

  private get syncedCommitNumber(): number {
    return Number(Buffer.from(this.table.read('commit')[0] ?? []).toString())
  }

  /** Replaces the copy of the database, unless that is damaged. Other calls can run meanwhile. */
  async copy(): Promise<void> {
    try {
      if (!this.hasSpaceFor(this.sizeBytes)) throw new Error('too little space is free')
      await createDatabase(copyPathOf(this.path), async (copy) => {
        for (const page of this.table.pages()) await setImmediate(copy.commit(page))
      })
    } catch (error) {
      throw this.toFileError('copy', error)
    }
  }

  /** Moves the log into the database. If that fails, as on a full disk, the log stays and remains valid. */
  checkpoint(): void {
    attempt(() => this.openTable?.exec('PRAGMA wal_checkpoint(TRUNCATE)'))
  }

  close(): void {
    this.checkpoint()
    this.openTable?.[Symbol.dispose]()
    this.openTable = undefined
  }

  private get sizeBytes(): number {
    return Number(this.table.pragma('page_count')) * PAGE_BYTES
  }

  private hasSpaceFor(bytes: number): boolean {
    const { bavail, bsize, blocks } = statfsSync(this.path)
    return blocks === 0 || bavail * bsize > 2 * bytes
  }

  /** Frees a part of the reserve, because downloads take whatever is free. Returns false if it is used up. */
  private useReserve(): boolean {
    const reservedBytes = sizeOf(this.reservePath)
    if (reservedBytes) truncateSync(this.reservePath, Math.max(0, reservedBytes - RESERVE_STEP_BYTES))
    else if (reservedBytes === 0) {
      // In a mergerfs pool, the freed space can be on another disk than the log. The next log is there.
      this.close()
      renameSync(this.reservePath, this.sparePath)
    }
    return reservedBytes !== undefined
  }

  /** The reserve holds random bytes, because some file systems store no zeros. */
  private fillReserve(): void {
    const wantedBytes = Math.min(MAX_RESERVE_BYTES, this.sizeBytes + RESERVE_STEP_BYTES)
    const missingBytes = wantedBytes - (sizeOf(this.reservePath) ?? 0)
    if (missingBytes > 0 && this.hasSpaceFor(missingBytes + RESERVE_STEP_BYTES))
      appendFileSync(this.reservePath, randomBytes(missingBytes + RESERVE_STEP_BYTES), { mode: 0o600 })
  }

  toFileError(action: string, error: unknown): NodeJS.ErrnoException {
    const { errcode, message, code } = error as NodeJS.ErrnoException & { errcode?: number }
    // SQLite reports an exceeded quota as an I/O error, so another write must tell the reason.
    const probe = `${this.path}.probe`
    const reason =
      errcode === undefined
        ? code
        : errcode === SQLITE_FULL
          ? 'ENOSPC'
          : attempt(() => writeFileSync(probe, randomBytes(PAGE_BYTES), { flush: true }))
    attempt(() => unlinkSync(probe))
    const advice = isDamage(error) ? '. Restart the agent to restore it from its copy' : ''
    return Object.assign(new Error(`cannot ${action} the state in ${this.path}: ${message}${advice}`), {
      code: reason === 'EDQUOT' ? 'ENOSPC' : (reason ?? 'EIO'),
      path: this.path,
      syscall: action,
    })
  }
}
