// Opens a torrent's storage: loads its resume data, locates and checks its files, and returns the `Store`.

import { mkdir, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Contents } from '../../wire/bittorrent/contents.ts'
import { bytesOfBits } from '../torrent/state/bitfield.ts'
import type { PieceRoots } from '../torrent/state/piece-layers.ts'
import { replaceFile } from './fs/atomic-write.ts'
import { directoryId, isUnchanged } from './fs/file-state.ts'
import { Layout } from './fs/layout.ts'
import { FileGuard } from './guard/guard.ts'
import { isWritable, Ledger } from './guard/ledger.ts'
import { createPieceVerifier } from './io/digest.ts'
import type { Disk } from './io/disk.ts'
import { Folder } from './io/file-set.ts'
import { type Resume, readResume, writeResume } from './io/resume.ts'
import type { LegacyHistory } from './ownership/decide.ts'
import type { TorrentData } from './ownership/inspect.ts'
import { awaitsHashes, type PlaceOptions, placeFiles } from './ownership/place.ts'
import { Store, type StoreEvents } from './storage.ts'

export type { Store, StoreEvents } from './storage.ts'

export type DataOptions = {
  /** Path of the resume data. Without it, the existing files are hashed at each start. */
  readonly stateFile?: string
  /** The torrent's ledger. Without it, ownership is not remembered after the store is closed. */
  readonly ledger?: Ledger
  readonly history?: LegacyHistory
  /** The piece hashes of a v2 torrent. */
  readonly roots?: PieceRoots
  /** Reports hashed pieces or copied bytes. */
  readonly progress?: (done: number, total: number) => void
  /** Cancels the operation, which then rejects with the signal's reason. */
  readonly signal?: AbortSignal
}

export type StoreOptions = DataOptions &
  PlaceOptions & {
    /** Returns JSON to store with the resume data. It comes back as `Store.extra`. */
    readonly extra?: () => unknown
  }

/**
 * Rethrows an error unless it is due to a read-only location, where a torrent can be seeded without creating
 * its empty files.
 */
function throwUnlessReadOnlyError(error: NodeJS.ErrnoException): void {
  if (error.code !== 'EROFS' && error.code !== 'EACCES') throw error
}

/** Returns the stored resume data, or null if it is missing or invalid. */
export async function loadResume(contents: Contents, stateFile: string): Promise<Resume | null> {
  const bytes = await readFile(stateFile).catch(() => null)
  return bytes === null ? null : readResume(contents, bytes)
}

/** Loads what is needed to open, move or delete a torrent's files. */
export async function loadData(contents: Contents, disk: Disk, options: DataOptions): Promise<TorrentData> {
  const { stateFile, ledger = new Ledger(contents, null) } = options
  return {
    layout: new Layout(contents),
    ledger,
    disk,
    verifier: createPieceVerifier(contents, options.roots ?? null, disk.hashBatcher),
    // Resume data describes the files at the ledger's paths, so it is worthless without a ledger.
    saved: stateFile !== undefined && ledger.placed ? await loadResume(contents, stateFile) : null,
    async save(state) {
      if (stateFile === undefined) return
      await mkdir(dirname(stateFile), { recursive: true })
      await replaceFile(stateFile, writeResume(contents, state))
    },
    history: options.history ?? null,
    signal: options.signal ?? new AbortController().signal,
    progress: options.progress ?? (() => {}),
  }
}

/** Returns a store without files or pieces, for a torrent that must get its piece hashes from peers first. */
async function openEmptyStore(
  { layout, ledger, disk, verifier }: TorrentData,
  events: StoreEvents,
): Promise<Store> {
  const { registry, handles } = disk
  const rootId = (await directoryId(ledger.root)) ?? ''
  const guard = new FileGuard({ ledger, registry, handles, rootId, stamps: ledger.files.map(() => null) })
  const none = (): Uint8Array => new Uint8Array(bytesOfBits(layout.contents.piecesCount))
  const found = {
    have: none(),
    hashed: none(),
    partial: new Map(),
    unverified: new Set<number>(),
    extra: null,
    verifier,
  }
  events.onDiskError('waiting for peers to send the piece hashes that are needed to check the existing files')
  return new Store(new Folder(layout, disk, guard), found, disk, events, null)
}

/**
 * Opens the torrent's files below the directory `root`. Calls `events.setMaxPartialPieces` before it
 * resolves. Rejects with `DataUnavailableError` if files are missing or published files have changed.
 */
export async function openStore(
  contents: Contents,
  root: string,
  disk: Disk,
  events: StoreEvents,
  options: StoreOptions = {},
): Promise<Store> {
  const data = await loadData(contents, disk, options)
  const { layout, ledger, verifier, saved } = data
  if (await awaitsHashes(data, root, options)) return await openEmptyStore(data, events)
  const { states, have, hashed, partial } = await placeFiles(data, root, options)
  const rootId = (await directoryId(root)) ?? ''
  // An unchanged file keeps its saved metadata. Otherwise a new hard link would alter the ctime and link
  // count that later checks compare with.
  const stamps = states.map((now, file) =>
    isUnchanged(saved?.stamps[file] ?? null, now) ? saved!.stamps[file]! : now,
  )
  const guard = new FileGuard({ ledger, registry: disk.registry, handles: disk.handles, rootId, stamps })
  for (const [file, state] of states.entries())
    if (state !== null && isWritable(ledger.files[file]!.role)) ledger.written.set(file, state)
  if (options.onConflict !== undefined) guard.onConflict = options.onConflict
  const files = new Folder(layout, disk, guard, saved?.skipped)
  try {
    for (const [file, { lengthBytes, padding }] of contents.files.entries())
      if (lengthBytes === 0 && !padding && stamps[file] === null)
        await files.writeFile(file, 0, []).catch(throwUnlessReadOnlyError)
  } catch (error) {
    await files.close()
    throw error
  }
  const unverified = new Set(
    saved?.unverified.values().filter((file) => stamps[file] === saved.stamps[file] && stamps[file] !== null),
  )
  const found = { have, partial, hashed, unverified, extra: saved?.extra, verifier }
  const resumeWriter =
    options.stateFile === undefined ? null : { extra: options.extra ?? (() => null), write: data.save }
  const store = new Store(files, found, disk, events, resumeWriter)
  const isCurrent =
    saved !== null &&
    Buffer.compare(saved.have, have) === 0 &&
    stamps.every((stamp, file) => stamp === saved.stamps[file])
  // If this save fails, the next start only has to hash the files again.
  if (!isCurrent) await store.save().catch(() => {})
  return store
}
