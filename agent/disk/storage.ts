// A torrent's storage, as its loop uses it: blocks come in through memory and are hashed and written piece by
// piece, pieces are lent to sockets. A disk that is full or gone is waited for. Refuses: to choose pieces,
// and to answer for a byte that was not hashed.

import { LEAF_BYTES } from '../../wire/merkle.ts'
import { hasBit, setBit } from '../torrent/bits.ts'
import { Arrivals } from './arrivals.ts'
import type { Judge } from './digest.ts'
import type { Disk, Sharer } from './disk.ts'
import type { Folder } from './folder.ts'
import type { Part } from './hashing/job.ts'
import { FileChanged } from './ownership/errors.ts'
import { pause } from './pause.ts'
import { Proof } from './proof.ts'
import type { Resume } from './resume.ts'
import { Served } from './served.ts'

/** Of a disk that refuses. */
const RETRY_MS = 1000
/** From a change to the state that speaks of it. */
const SAVE_MS = 30_000
/** All is there: the state says so soon. */
const SAVE_WHOLE_MS = 500

/** What a torrent hears of its disk; the same as events of `agent/torrent/events.ts`, but for `loaded`. */
export type StoreEvents = {
  /** The answer to `verify`; where `ok`, the piece is written. `sums`: SHA-1 of each block, 20 bytes each. */
  verified(piece: number, ok: boolean, sums: Uint8Array | null): void
  /** `lend` may be asked again. */
  loaded(piece: number): void
  /** A piece that we had is not there any more: its file was changed, cut off, or cannot be read. */
  lost(piece: number, reason: string): void
  /** Nothing can be written: full, gone, not allowed. What is under way waits. */
  failed(reason: string): void
  ready(): void
  /** Another program has changed or removed `path`. Access to it waits until the store is opened again. */
  changed(path: string): void
  /** All files that had become whole were read back. */
  proven(): void
  /** So many pieces may be on their way in at once. */
  buffers(pieces: number): void
}

class Closed extends Error {}

/** What was found when the storage was opened, and who judged it. */
export type Found = Pick<Resume, 'have' | 'partial' | 'unproven' | 'extra'> & {
  readonly judge: Judge
  /** Pieces that were hashed to find it out, high bit first. */
  readonly hashed: Uint8Array
}

/** Where the state goes; `extra` is the owner's part of it, asked for at each save. */
export type StateKeeper = { readonly extra: () => unknown; write(state: Resume): Promise<void> }

export class Store implements Sharer {
  /** Of the pieces that are on disk, high bit first (BEP 3). */
  readonly have: Uint8Array
  /** Blocks of pieces begun that an earlier run left on disk, high bit first. */
  readonly partial: ReadonlyMap<number, Uint8Array>
  /** What the owner's `extra` was at the last save. */
  readonly extra: unknown
  readonly pieceLengthBytes: number
  private readonly disk: Disk
  private readonly on: StoreEvents
  private readonly files: Folder
  private readonly keeper: StateKeeper | null
  private readonly arrivals: Arrivals
  private readonly served: Served
  private readonly proof: Proof
  private readonly closing = new AbortController()
  /** Pieces that this process has hashed. */
  private readonly hashed: Uint8Array
  private missing: number
  private saving: Promise<void> = Promise.resolve()
  private saveAt: { readonly atMs: number; readonly timer: NodeJS.Timeout } | null = null
  /** Writes that the disk refused and that are tried again. */
  private refused = 0

  constructor(files: Folder, found: Found, disk: Disk, on: StoreEvents, keeper: StateKeeper | null) {
    const { contents } = files.layout
    this.pieceLengthBytes = contents.pieceLengthBytes
    this.have = found.have
    files.guard.ledger.have = found.have
    this.hashed = found.hashed
    this.partial = found.partial
    this.extra = found.extra
    this.missing = contents.piecesCount - onesIn(found.have)
    this.disk = disk
    this.on = on
    this.files = files
    this.keeper = keeper
    const read = (piece: number, begin: number, views: readonly Uint8Array[]): Promise<void> =>
      this.read(piece * this.pieceLengthBytes + begin, views)
    const pieceBytes = (piece: number): number => files.layout.pieceBytes(piece)
    const { judge } = found
    this.arrivals = new Arrivals(disk.slab, {
      pieceBytes,
      read,
      digest: judge.digest,
      write: (piece, begin, views) => this.write(piece * this.pieceLengthBytes + begin, views),
      keep: (piece, chunk, memoryChunk) => this.served.keep(piece, chunk, memoryChunk),
      sum: judge.blockSum,
    })
    const unreadable = (piece: number, error: Error): void => this.lose(piece, error.message)
    const shelf = { pieceBytes, read, loaded: on.loaded, unreadable }
    this.served = new Served(disk.slab, shelf, this.pieceLengthBytes)
    for (const [piece, blocks] of found.partial) this.arrivals.resume(piece, blocks)
    const proven = {
      ...{ files, judge, pool: disk.hashing, signal: this.closing.signal },
      has: (piece: number) => this.has(piece),
      hashed: (piece: number) => hasBit(this.hashed, piece),
      all: disk.recheckAll,
      wrong: (piece: number) => this.lose(piece, 'it reads back as other bytes than were written'),
      changed: on.changed,
      over: () => {
        this.changed(SAVE_WHOLE_MS)
        on.proven()
      },
    }
    this.proof = new Proof(proven, found.unproven)
    disk.share(this, this.missing > 0)
  }

  /** Of the files that are read back now, since they have become whole, 0 to 1; null: none is. */
  get proving(): number | null {
    return this.proof.unproven.size === 0 ? null : this.proof.share
  }

  /** Where in `Disk.memory` the byte at `begin` of a piece belongs; -1: no room, until `Disk.onRoom`. */
  place(piece: number, begin: number): number {
    return this.arrivals.place(piece, begin)
  }

  /** All of a block lies where `place` said. */
  filled(piece: number, begin: number): void {
    this.arrivals.filled(piece, begin)
  }

  /** A block that was begun will not be finished by who sent it. */
  abandoned(piece: number, begin: number): void {
    this.arrivals.abandoned(piece, begin)
  }

  /** All blocks of the piece are filled: `verified` follows. */
  verify(piece: number, withSums = false): void {
    this.arrivals.verify(piece, withSums).then(
      ({ ok, sums }) => {
        if (ok) {
          setBit(this.hashed, piece)
          this.mark(piece, true)
        }
        if (!this.closing.signal.aborted) this.on.verified(piece, ok, sums)
      },
      // An answer to nobody, or a disk that read back nothing: then the piece is fetched again.
      () => {
        if (!this.closing.signal.aborted) this.on.verified(piece, false, null)
      },
    )
  }

  discard(piece: number): void {
    this.arrivals.discard(piece)
  }

  /**
   * Bytes of a piece that we have, to write to a socket and to `Disk.release` then; null: `load` them first.
   */
  lend(piece: number, begin: number, length: number): Uint8Array | null {
    return this.served.lend(piece, begin, length)
  }

  /** `loaded` or `lost` follows. What is asked for in one turn and lies side by side is read at once. */
  load(piece: number, begin: number, length: number): void {
    this.served.load(piece, begin, length)
  }

  /**
   * Hashes of the blocks of a piece that is here (BEP 52), 32 bytes each, of its first `lengthBytes`. Rejects
   * where they cannot be read.
   */
  leaves(piece: number, lengthBytes: number): Promise<Uint8Array> {
    const work = (parts: readonly Part[]): Promise<Uint8Array> =>
      this.disk.hashing.hash({ parts, pieceLengthBytes: LEAF_BYTES, sums: 'tree' })
    return this.files.open(piece * this.pieceLengthBytes, lengthBytes, work)
  }

  buffers(pieces: number): void {
    this.on.buffers(pieces)
  }

  room(): void {
    this.served.retry()
  }

  /**
   * These files are not wanted: none is made for them, and what pieces have of them goes aside. Others get
   * what lies there. Throws as the system does; then it is as it was, or partly so.
   */
  async skip(files: ReadonlySet<number>): Promise<void> {
    const back = await this.files.skip(files, (piece) => this.has(piece) || this.arrivals.knows(piece))
    await this.save()
    if (this.files.aside.size === 0) await this.files.quietly(() => this.files.guard.deletePartsFile())
    this.proof.back(back)
  }

  /** Checks up to `limit` files for changes by other programs. See `FileGuard.scan` for the result. */
  async scan(limit: number): Promise<number> {
    const { checked, changed } = await this.files.guard.scan(limit)
    if (changed !== null && !this.closing.signal.aborted) this.on.changed(changed)
    return checked
  }

  /**
   * The state on disk is that of now when it ends. It is saved by itself, too, some time after each change.
   */
  save(): Promise<void> {
    const next = this.saving.catch(() => {}).then(() => this.saveNow())
    this.saving = next
    return next
  }

  /** Ends what waits for a disk; what is being hashed or written comes to its end, and the state is saved. */
  async close(): Promise<void> {
    this.closing.abort()
    this.files.guard.stop()
    this.disk.leave(this)
    await this.arrivals.rest()
    await this.proof.rest()
    await this.saveAndRelease().catch(() => {})
    if (this.saveAt !== null) clearTimeout(this.saveAt.timer)
    this.served.clear(null)
    this.arrivals.clear()
    await this.files.close()
  }

  /** Saves for the last time. Afterward the marks explain every file, so no file is dirty any more. */
  private async saveAndRelease(): Promise<void> {
    await this.save()
    const { ledger } = this.files.guard
    if (this.keeper === null || this.files.dirty.size > 0 || ledger.coWriters.size > 0) return
    for (const file of ledger.files.keys()) ledger.update(file, { dirty: undefined })
    await ledger.commit()
  }

  private has(piece: number): boolean {
    return hasBit(this.have, piece)
  }

  private mark(piece: number, there: boolean): void {
    if (this.has(piece) === there) return
    if (there) this.proof.written(piece)
    else this.proof.lost(piece)
    this.have[piece >> 3]! ^= 0x80 >> (piece & 7)
    this.missing += there ? -1 : 1
    if (!this.closing.signal.aborted) this.disk.share(this, this.missing > 0)
    this.changed(this.missing === 0 ? SAVE_WHOLE_MS : SAVE_MS)
  }

  private lose(piece: number, reason: string): void {
    this.served.clear(piece)
    if (this.closing.signal.aborted || !this.has(piece)) return
    this.mark(piece, false)
    this.on.lost(piece, reason)
  }

  /** Ends when the bytes are written, however long the disk refuses; throws only when the store is closed. */
  private write(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    return this.persist(
      () => this.files.write(offsetBytes, views),
      () => true,
    )
  }

  /** Waits if the file or its directory has changed. Other errors, such as a bad sector, are thrown. */
  private read(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    return this.persist(
      () => this.files.read(offsetBytes, views),
      async (error) => error instanceof FileChanged || !(await this.files.guard.isRootThere()),
    )
  }

  private async persist(
    work: () => Promise<void>,
    waits: (error: Error) => boolean | Promise<boolean>,
  ): Promise<void> {
    let waiting = false
    try {
      for (;;) {
        const error = await work().then(
          () => null,
          (reason: Error) => reason,
        )
        if (error === null) return
        if (!(await waits(error))) throw error
        if (error instanceof FileChanged && !this.closing.signal.aborted) this.on.changed(error.path)
        if (!waiting && this.refused++ === 0) this.on.failed(describe(error))
        waiting = true
        if (!(await pause(RETRY_MS, this.closing.signal))) throw new Closed('closed while the disk refused')
      }
    } finally {
      if (waiting && --this.refused === 0 && !this.closing.signal.aborted) this.on.ready()
    }
  }

  private changed(withinMs: number): void {
    if (this.keeper === null || this.closing.signal.aborted) return
    const atMs = performance.now() + withinMs
    if (this.saveAt !== null && this.saveAt.atMs <= atMs) return
    if (this.saveAt !== null) clearTimeout(this.saveAt.timer)
    const timer = setTimeout(() => {
      this.saveAt = null
      // A disk that refuses is heard of by writes; the former state stands, and is worth less, but not wrong.
      this.save().catch(() => this.changed(SAVE_MS))
    }, withinMs)
    this.saveAt = { atMs, timer: timer.unref() }
  }

  /** Syncs the data, then the ledger, then writes the resume data. */
  private async saveNow(): Promise<void> {
    if (this.keeper === null) return
    const { files, arrivals } = this
    const { guard } = files
    const partial = await arrivals.settle(this.refused === 0).catch(() => arrivals.settle(false))
    await guard.settle()
    // A file that is written from here on no longer matches its saved mark, so the next start hashes it.
    // The same goes for all files if a co-writer may have added pieces that this torrent lacks.
    const mayLag = guard.ledger.coWriters.size > 0 && this.missing > 0
    const marks = guard.marks.map((mark) => (mayLag ? null : mark))
    const have = Uint8Array.from(this.have)
    const unproven = new Set(this.proof.unproven)
    const aside = new Set(files.aside)
    const written = [...files.dirty]
    files.dirty.clear()
    try {
      for (const file of written) await files.sync(file)
    } catch (error) {
      for (const file of written) files.dirty.add(file)
      throw error
    }
    if (files.dirty.size > 0) this.changed(SAVE_MS)
    await guard.ledger.sync()
    await this.keeper.write({
      have,
      partial,
      marks,
      aside,
      names: new Map(),
      unproven,
      extra: this.keeper.extra(),
    })
  }
}

function onesIn(bits: Uint8Array): number {
  let count = 0
  for (let byte of bits) for (; byte !== 0; byte &= byte - 1) count++
  return count
}

/** What a person can do about it. */
function describe(error: NodeJS.ErrnoException): string {
  if (error.code === 'ENOSPC' || error.code === 'EDQUOT')
    return 'the disk is full: the download goes on by itself once there is room'
  return error.message
}
