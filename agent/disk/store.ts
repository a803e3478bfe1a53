// Opens a torrent's storage: what an earlier run knew of it, whether its files still look so, and the hashes
// of what does not. Refuses: to begin anew where a disk is only not connected.

import { mkdir, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Contents } from '../../wire/contents.ts'
import { bytesOfBits, setBit } from '../torrent/bits.ts'
import type { PieceRoots } from '../torrent/piece-roots.ts'
import { check } from './check.ts'
import { type Judge, judgeOf } from './digest.ts'
import type { Disk } from './disk.ts'
import { Folder } from './folder.ts'
import { isThere, rootAt } from './handles.ts'
import { Layout } from './layout.ts'
import { move } from './moving.ts'
import { pause } from './pause.ts'
import { rename } from './renaming.ts'
import { type Mark, type Resume, readResume, writeResume } from './resume.ts'
import { Store, type StoreEvents } from './storage.ts'
import { type Trust, trust } from './trust.ts'
import { replaceFile } from './whole-file.ts'

export type { Store, StoreEvents } from './storage.ts'

/** Between looks for a folder that is gone. */
const RETRY_MS = 1000
/** Files that are looked at, at once. */
const LOOKS = 16

export type StoreOptions = {
  /** Where what is known is kept over restarts; without it, all that lies there is hashed at each start. */
  readonly stateFile?: string
  /** Kept beside it: any JSON, asked for at each save, and back as `Store.extra`. */
  readonly extra?: () => unknown
  /** The torrent was made of these files: while no state is known, they are not hashed again. */
  readonly whole?: boolean
  /** Nothing is believed: all that lies there is hashed. */
  readonly anew?: boolean
  /** Files with other paths below the folder than the torrent says: under older names they are renamed. */
  readonly names?: ReadonlyMap<number, string>
  /** Of a torrent of version 2 alone, by which its pieces are judged. */
  readonly roots?: PieceRoots
  /** Folders in which its files lay until now: those that are still there are moved first. */
  readonly from?: readonly string[]
  /** While files are moved (bytes) or hashed (pieces). */
  readonly progress?: (done: number, all: number) => void
  /** Ends it: `openStore` rejects, and the next one begins where this one did. */
  readonly signal?: AbortSignal
}

/** Makes the folder where there was none. `on.buffers` comes before this ends; `on.failed` where it waits. */
export async function openStore(
  contents: Contents,
  folder: string,
  disk: Disk,
  on: StoreEvents,
  options: StoreOptions = {},
): Promise<Store> {
  const signal = options.signal ?? new AbortController().signal
  const { stateFile } = options
  const bytes = stateFile === undefined || options.anew ? null : await readFile(stateFile).catch(() => null)
  const known = bytes === null ? null : readResume(contents, bytes)
  const brought = await broughtHere(contents, folder, disk, known, options, signal)
  const judge = judgeOf(contents, options.roots ?? null, disk.company)
  const lies = await whereItLies(contents, folder, disk, on, brought, options, signal)
  const { saved, files, marks, trusted } = lies
  const hashed = new Uint8Array(bytesOfBits(contents.piecesCount))
  if (options.whole && saved === null) trusted.have.set(allOnes(contents.piecesCount))
  else await settleDoubts(judge, disk, files, trusted, hashed, options, signal)
  // Gone while it was read: then nothing was found, and that says nothing.
  if (!(await isThere(files.root))) return openStore(contents, folder, disk, on, options)
  for (const [file, { lengthBytes, padding }] of contents.files.entries())
    if (lengthBytes === 0 && !padding && marks[file] === null) await files.use(file, true, async () => {})
  const { have, partial } = trusted
  const unproven = saved?.unproven ?? new Set<number>()
  const found = { have, partial, marks, hashed, unproven, extra: saved?.extra, judge }
  const extra = options.extra ?? (() => null)
  const write = async (state: Resume): Promise<void> => {
    await mkdir(dirname(stateFile!), { recursive: true })
    await replaceFile(stateFile!, writeResume(contents, state))
  }
  const store = new Store(files, found, disk, on, stateFile === undefined ? null : { extra, write })
  // What was found is not to be found again; where it cannot be saved, it is.
  if (saved === null || saved !== brought || trusted.doubtful.length > 0) store.save().catch(() => {})
  return store
}

/** The state of what lies in the folder once all that lay elsewhere is there. */
async function broughtHere(
  contents: Contents,
  folder: string,
  disk: Disk,
  known: Resume | null,
  { from = [], names = new Map(), stateFile, progress = () => {} }: StoreOptions,
  signal: AbortSignal,
): Promise<Resume | null> {
  let saved = known
  for (const old of from) {
    await mkdir(folder, { recursive: true })
    const layout = new Layout(contents)
    const [before, here] = (await Promise.all([old, folder].map(rootAt))).map(
      (root) => new Folder(layout, disk.handles, root, saved ?? { aside: new Set(), names }),
    )
    saved = await move(before!, here!, saved, { signal, progress })
    if (saved !== null && stateFile !== undefined) await replaceFile(stateFile, writeResume(contents, saved))
  }
  return saved
}

type Whereabouts = {
  readonly saved: Resume | null
  readonly files: Folder
  readonly marks: (Mark | null)[]
  readonly trusted: Trust
}

/** A folder that held data and is empty now is waited for: its disk may only not be connected. */
async function whereItLies(
  contents: Contents,
  folder: string,
  disk: Disk,
  on: StoreEvents,
  known: Resume | null,
  { names }: StoreOptions,
  signal: AbortSignal,
): Promise<Whereabouts> {
  const layout = new Layout(contents)
  if (known === null) await mkdir(folder, { recursive: true })
  for (let waited = false; ; waited = true) {
    const root = await rootAt(folder).catch(() => null)
    if (root !== null) {
      const saved = await rename(layout, disk.handles, root, known, names)
      const started = { aside: new Set<number>(), names: names ?? new Map() }
      const files = new Folder(layout, disk.handles, root, saved ?? started, disk.preallocate)
      const marks = await looks(files)
      const trusted = trust(layout, saved, marks)
      if (!trusted.gone && waited) on.ready()
      if (!trusted.gone) return { saved, files, marks, trusted }
    }
    if (!waited) on.failed(`none of its files is in ${folder} any more: is its disk connected?`)
    if (!(await pause(RETRY_MS, signal))) throw signal.reason
  }
}

async function looks(files: Folder): Promise<(Mark | null)[]> {
  const marks: (Mark | null)[] = files.places.map(() => null)
  const places = files.places.keys()
  const lane = async (): Promise<void> => {
    for (const place of places) marks[place] = await files.look(place)
  }
  await Promise.all(Array.from({ length: LOOKS }, lane))
  return marks
}

/** Hashes what is in doubt, and adds to `have` what is right. */
async function settleDoubts(
  judge: Judge,
  disk: Disk,
  files: Folder,
  { have, partial, doubtful }: Trust,
  hashed: Uint8Array,
  { progress }: StoreOptions,
  signal: AbortSignal,
): Promise<void> {
  let count = 0
  await check({
    files,
    pool: disk.hashing,
    pieces: doubtful,
    signal,
    judge,
    checked(piece, right) {
      if (right) {
        setBit(have, piece)
        setBit(hashed, piece)
        partial.delete(piece)
      }
      progress?.(++count, doubtful.length)
    },
  })
  signal.throwIfAborted()
}

/** High bit first; the bits behind the last piece are 0. */
function allOnes(count: number): Uint8Array {
  const bits = new Uint8Array(Math.ceil(count / 8)).fill(0xff)
  if (count % 8 !== 0) bits[bits.length - 1] = 0xff00 >> (count % 8)
  return bits
}
