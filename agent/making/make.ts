// Makes a torrent of a file or folder: finds its files, hashes them on all cores, and says where they lie to
// be seeded from. Refuses: files that change meanwhile, and more pieces than a .torrent file can name.

import { createHash } from 'node:crypto'
import { basename, dirname, join } from 'node:path'
import type { Hash } from '../../wire/contents.ts'
import { NODE_BYTES } from '../../wire/merkle.ts'
import { type Metainfo, readMetainfo } from '../../wire/metainfo.ts'
import { hashPieces } from '../disk/check.ts'
import { filesAt } from '../disk/file-state.ts'
import { Folder } from '../disk/folder.ts'
import { Handles } from '../disk/handles.ts'
import { SUM_BYTES } from '../disk/hashing/job.ts'
import type { HashPool } from '../disk/hashing/pool.ts'
import { Layout } from '../disk/layout.ts'
import { FileGuard } from '../disk/ownership/guard.ts'
import { Ledger } from '../disk/ownership/ledger.ts'
import { defaultPaths } from '../disk/ownership/place.ts'
import { Registry } from '../disk/ownership/registry.ts'
import { findFiles, type Source, sourceAt, Unfit } from './files.ts'
import { faultOfPieceLength, layOut, pieceLengthFor, torrentOf, type Version, type Words } from './info.ts'

export type Making = { readonly [Word in keyof Words]?: Words[Word] | undefined } & {
  /** Without links in it. */
  readonly path: string
  readonly version: Version
  /** Chosen by the size where it is not said. */
  readonly pieceLengthBytes?: number | undefined
  /** Hidden files and those of systems, too. */
  readonly hidden?: boolean | undefined
  readonly hashing: HashPool
  /** 0 to 1, at most a hundred times. */
  readonly progress?: (share: number) => void
  /** Ends it: the promise rejects with its reason. */
  readonly signal?: AbortSignal | undefined
}

export type Made = {
  readonly ok: true
  /** Of the .torrent file. */
  readonly bytes: Uint8Array
  readonly metainfo: Metainfo
  /** From which it can be seeded. */
  readonly folder: string
  /**
   * Files that lie elsewhere than a torrent's files would, by paths below `folder`: `Store` takes them as
   * they are.
   */
  readonly names: ReadonlyMap<number, string>
  /** Hidden files, links and what else is no part of it. */
  readonly leftOut: number
}

const OPEN_FILES_MOST = 64

const hash: Hash = (name, bytes) => createHash(name).update(bytes).digest()

/** Not `ok` where the files are at fault, with the reason for people. */
export async function makeTorrent(
  making: Making,
): Promise<Made | { readonly ok: false; readonly reason: string }> {
  try {
    return await make(making)
  } catch (error) {
    if (error instanceof Unfit) return { ok: false, reason: error.message }
    throw error
  }
}

async function make(making: Making): Promise<Made> {
  const { path, version } = making
  const sources = await findFiles(path, making.hidden ?? false)
  const sizeBytes = sources.files.reduce((sum, { lengthBytes }) => sum + lengthBytes, 0)
  if (sizeBytes === 0) throw new Unfit(`${path}: no data to publish${leftOutText(sources.leftOut)}`)
  const pieceLengthBytes = making.pieceLengthBytes ?? pieceLengthFor(sizeBytes)
  const fault = faultOfPieceLength(pieceLengthBytes, sizeBytes)
  if (fault !== null) throw new Unfit(fault)
  const name = making.name || basename(path)
  if (/^\.\.?$|\0/.test(name))
    throw new Unfit(`${JSON.stringify(name)} is not a file name: choose another one`)
  if (name.includes('/')) throw new Unfit(`the name ${JSON.stringify(name)} contains "/": choose another one`)
  if (version === 'v1') for (const file of sources.files) checkPortable([name, ...file.path])
  const layout = new Layout(layOut(sources, name, pieceLengthBytes, version))
  const whole = sources.files.map((file) => join(basename(path), ...file.path))
  const sums = await hashAll(making, layout, whole)
  for (const file of sources.files) if (hasChanged(path, file)) throw changed(join(path, ...file.path))
  const words: Words = {
    ...{ name, private: making.private ?? false, tiers: making.tiers ?? [], webSeeds: making.webSeeds ?? [] },
    ...{ comment: making.comment, createdBy: making.createdBy, createdAt: making.createdAt },
  }
  const bytes = torrentOf(layout.contents, sums, words, hash)
  const read = readMetainfo(bytes, hash)
  if (!read.ok) throw new Unfit(`cannot create a torrent from ${path}: ${read.reason}`)
  const { metainfo } = read
  const real = [...metainfo.files.keys()].filter((file) => !metainfo.files[file]!.padding)
  const usual = await defaultPaths(metainfo, dirname(path))
  const elsewhere = real.map((file, i) => [file, whole[i]!] as const)
  const names = new Map(elsewhere.filter(([file, where]) => usual[file] !== where))
  return { ok: true, bytes, metainfo, folder: dirname(path), names, leftOut: sources.leftOut }
}

/** aria2 1.36 rejects a torrent with a tab or line break in a name; Transmission 3.00 rejects the others. */
const UNPORTABLE_NAME = /[\t-\r]|^[. ]+$/

/** Throws `Unfit` if a path in the torrent would make a common client reject the whole torrent. */
function checkPortable(path: readonly string[]): void {
  if (path.some((name) => UNPORTABLE_NAME.test(name)))
    throw new Unfit(
      `cannot publish ${JSON.stringify(path.join('/'))}: some clients reject a name that has a tab or line ` +
        'break, or only spaces and dots; rename it',
    )
}

const leftOutText = (count: number): string =>
  count === 0 ? '' : ` (${count} hidden files or links are left out)`

function hasChanged(folder: string, before: Source): boolean {
  const now = sourceAt(folder, before.path)
  return now.lengthBytes !== before.lengthBytes || now.mtimeNs !== before.mtimeNs
}

const changed = (path: string): Unfit => new Unfit(`${path} changed during hashing; publish it again`)

/** `whole`: where the files that are no padding lie, below the folder that `path` is in. */
async function hashAll(
  { path, version, hashing, progress, signal = new AbortController().signal }: Making,
  layout: Layout,
  whole: readonly string[],
): Promise<{ sha1: Uint8Array | null; roots: Uint8Array | null }> {
  const { piecesCount, files } = layout.contents
  const sha1 = version === 'v2' ? null : new Uint8Array(piecesCount * SUM_BYTES.sha1)
  const roots = version === 'v1' ? null : new Uint8Array(piecesCount * NODE_BYTES)
  const real = [...files.keys()].filter((file) => !files[file]!.padding)
  const names = new Map(real.map((file, i) => [file, whole[i]!]))
  const handles = new Handles(OPEN_FILES_MOST)
  const ledger = new Ledger(layout.contents, null)
  ledger.files = files.map((_, file) => ({
    root: dirname(path),
    path: names.get(file) ?? '',
    role: 'published',
  }))
  const marks = await filesAt(files.map((_, file) => ledger.pathOf(file)))
  const guard = new FileGuard({ ledger, registry: new Registry(), handles, rootId: '', marks })
  const folder = new Folder(layout, { handles, preallocate: null }, guard)
  let [done, told] = [0, 0]
  let unread = -1
  await hashPieces({
    ...{ files: folder, pool: hashing, signal },
    pieces: Uint32Array.from({ length: piecesCount }, (_, piece) => piece),
    sums: version === 'v1' ? 'sha1' : version === 'v2' ? 'tree' : 'both',
    hashed(piece, sum) {
      if (sum === null) unread = piece
      else {
        sha1?.set(sum.subarray(0, SUM_BYTES.sha1), piece * SUM_BYTES.sha1)
        roots?.set(sum.subarray(-NODE_BYTES), piece * NODE_BYTES)
      }
      const share = Math.floor((++done / piecesCount) * 100) / 100
      if (share > told) progress?.((told = share))
    },
  })
  await handles.close()
  signal.throwIfAborted()
  if (unread >= 0) throw changed(join(dirname(path), names.get(layout.filesOf(unread)[0]!)!))
  return { sha1, roots }
}
