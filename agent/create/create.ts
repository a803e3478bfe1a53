// Creates a torrent from a file or directory. It lists the files, hashes them on all cores, and returns the
// paths to seed from. Creation fails if a file changes during hashing or if there would be too many pieces.

import { constants } from 'node:fs'
import { basename, dirname, sep } from 'node:path'
import { NODE_BYTES } from '@skep/wire/bittorrent/merkle.ts'
import { type Metainfo, readMetainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { nonPadFileIndexes } from '../session/state/priorities.ts'
import { access } from '../storage/fs/calls.ts'
import { hasSameSizeAndMtime } from '../storage/fs/file-state.ts'
import { FileHandleCache } from '../storage/fs/handles.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import { SpaceReserve } from '../storage/fs/space-reserve.ts'
import { FileGuard } from '../storage/guard/guard.ts'
import { OwnershipLedger } from '../storage/guard/ledger.ts'
import { LedgerRegistry } from '../storage/guard/registry.ts'
import { hashPieces } from '../storage/io/check.ts'
import { TorrentFileSet } from '../storage/io/file-set.ts'
import { hash } from '../storage/io/hashing/hash.ts'
import { HASH_BYTES_BY_KIND } from '../storage/io/hashing/job.ts'
import type { HashPool } from '../storage/io/hashing/pool.ts'
import { preferredFilePaths } from '../storage/ownership/place.ts'
import { InvalidSourceError, listSourceFiles, type SourceFile } from './files.ts'
import {
  defaultPieceLengthFor,
  encodeTorrentFile,
  findPieceLengthError,
  HASH_KIND_BY_VERSION,
  layOutFiles,
  type PieceHashes,
  type TorrentFields,
  type TorrentVersion,
} from './info.ts'
import type { StreamedHashes } from './streamed-hashes.ts'

export type CreateTorrentOptions = TorrentFields & {
  /** By default, the last component of `path`. */
  readonly name?: string | undefined
  /** The file or directory, with symbolic links resolved. */
  readonly path: string
  readonly version: TorrentVersion
  /** If omitted, the piece length is chosen from the total size of the files. */
  readonly pieceLengthBytes?: number | undefined
  /** Include hidden and system files. */
  readonly includeHiddenFiles?: boolean | undefined
  readonly hashPool: HashPool
  /** The hashes that were computed while the files were written. Those pieces are not read. */
  readonly streamedHashes?: StreamedHashes | undefined
  /** True if the caller detects a file that changes after it was read, as a torrent's first start does. */
  readonly skipsFinalCheck?: boolean
  /** Reports the hashing progress as a fraction from 0 to 1, at most 100 times. */
  readonly onProgress?: (fraction: number) => void
  /** Cancels creation, which then rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined
}

export type CreatedTorrent = {
  readonly ok: true
  /** The encoded .torrent file. */
  readonly torrentFileBytes: Uint8Array
  readonly metainfo: Metainfo
  /** The directory to seed from. */
  readonly seedDirectory: string
  /**
   * Paths relative to the seed directory, by file index, for files that are not at their default path. They
   * are used as they are, without sanitizing.
   */
  readonly customPaths: Readonly<Record<number, string>>
  /** The paths that were left out, such as hidden files and links. */
  readonly skipped: readonly string[]
}

/** Creates a torrent. For invalid input, returns `ok: false` with a message for the user. */
export async function createTorrent(
  options: CreateTorrentOptions,
): Promise<CreatedTorrent | { readonly ok: false; readonly reason: string }> {
  try {
    return await buildTorrent(options)
  } catch (error) {
    if (error instanceof InvalidSourceError) return { ok: false, reason: error.message }
    throw error
  }
}

async function buildTorrent(options: CreateTorrentOptions): Promise<CreatedTorrent> {
  const { path, version } = options
  const sources = await listSourceFiles(path, options.includeHiddenFiles ?? false)
  const sizeBytes = sources.files.reduce((sum, { lengthBytes }) => sum + lengthBytes, 0)
  if (sizeBytes === 0)
    throw new InvalidSourceError(`${path}: no data to publish${formatSkippedCount(sources.skipped.length)}`)
  const pieceLengthBytes = options.pieceLengthBytes ?? defaultPieceLengthFor(sizeBytes)
  const problem = findPieceLengthError(pieceLengthBytes, sizeBytes)
  if (problem !== null) throw new InvalidSourceError(problem)
  const name = options.name || basename(path)
  if (/^\.\.?$|\0/.test(name))
    throw new InvalidSourceError(`${JSON.stringify(name)} is not a file name: choose another one`)
  if (name.includes('/'))
    throw new InvalidSourceError(`the name ${JSON.stringify(name)} contains "/": choose another one`)
  if (version === 'v1') for (const file of sources.files) assertPortablePath([name, ...file.path])
  const layout = new FileLayout(layOutFiles(sources, name, pieceLengthBytes, version))
  const top = basename(path)
  const sourcePaths = sources.files.map((file) => [top, ...file.path].join(sep))
  const hashes = await hashAllPieces(options, layout, sources.files, sourcePaths)
  const torrentFileBytes = encodeTorrentFile(layout.contents, hashes, options)
  const read = readMetainfo(torrentFileBytes, hash)
  if (!read.ok) throw new InvalidSourceError(`cannot create a torrent from ${path}: ${read.reason}`)
  const { metainfo } = read
  const dataFiles = nonPadFileIndexes(metainfo)
  const defaults = await preferredFilePaths(metainfo, dirname(path), { published: true })
  const sourceByFile = dataFiles.map((file, i) => [file, sourcePaths[i]!] as const)
  const customPaths = Object.fromEntries(
    sourceByFile.filter(([file, sourcePath]) => defaults[file] !== sourcePath),
  )
  return {
    ok: true,
    torrentFileBytes,
    metainfo,
    seedDirectory: dirname(path),
    customPaths,
    skipped: sources.skipped,
  }
}

/**
 * Matches file names for which common clients reject a torrent: aria2 1.36 rejects tabs and line breaks, and
 * Transmission 3.00 rejects names of only dots and spaces.
 */
const UNPORTABLE_NAME_PATTERN = /[\t-\r]|^[. ]+$/

/** Throws if a path in the torrent would make a common client reject the whole torrent. */
function assertPortablePath(path: readonly string[]): void {
  if (path.some((name) => UNPORTABLE_NAME_PATTERN.test(name)))
    throw new InvalidSourceError(
      `cannot publish ${JSON.stringify(path.join('/'))}: some clients reject a name that has a tab or line ` +
        'break, or only spaces and dots; rename it',
    )
}

function formatSkippedCount(count: number): string {
  return count === 0 ? '' : ` (${count} hidden files or links are left out)`
}

function fileChangedError(path: string): InvalidSourceError {
  return new InvalidSourceError(`${path} changed during hashing; publish it again`)
}

/**
 * Hashes all pieces. `sourcePaths` lists the files other than pad files, relative to the parent directory of
 * `path`.
 */
async function hashAllPieces(
  {
    path,
    version,
    hashPool,
    streamedHashes,
    skipsFinalCheck,
    onProgress,
    signal = new AbortController().signal,
  }: CreateTorrentOptions,
  layout: FileLayout,
  sources: readonly SourceFile[],
  sourcePaths: readonly string[],
): Promise<PieceHashes> {
  const { piecesCount, files } = layout.contents
  const sha1 = version === 'v2' ? null : new Uint8Array(piecesCount * HASH_BYTES_BY_KIND.sha1)
  const merkleRoots = version === 'v1' ? null : new Uint8Array(piecesCount * NODE_BYTES)
  const ledger = new OwnershipLedger(layout.contents)
  const root = dirname(path)
  let next = 0
  const knownStats = files.map(({ padding }) => {
    ledger.files.push({ root, path: padding ? '' : sourcePaths[next]!, role: 'published' })
    return padding ? null : sources[next++]!.state
  })
  const guard = new FileGuard(
    ledger,
    {
      registry: new LedgerRegistry(),
      fileHandles: new FileHandleCache(1),
      hashPool,
      spaceReserve: new SpaceReserve(),
    },
    '',
    knownStats,
  )
  const fileSet = new TorrentFileSet(layout, { hashPool, preallocate: null }, guard)
  let [done, reported] = [0, 0]
  let unread = -1
  const onHashed = (piece: number, sum: Uint8Array | null): void => {
    if (sum === null) unread = piece
    else {
      sha1?.set(sum.subarray(0, HASH_BYTES_BY_KIND.sha1), piece * HASH_BYTES_BY_KIND.sha1)
      merkleRoots?.set(sum.subarray(-NODE_BYTES), piece * NODE_BYTES)
    }
    const fraction = Math.floor((++done / piecesCount) * 100) / 100
    if (fraction > reported) onProgress?.((reported = fraction))
  }
  const known = streamedHashes?.hashesFor(layout, version)
  for (const [piece, sum] of known ?? []) onHashed(piece, sum)
  await hashPieces({
    fileSet,
    hashPool,
    signal,
    pieceIndexes: Uint32Array.from({ length: piecesCount }, (_, piece) => piece).filter(
      (piece) => !known?.has(piece),
    ),
    hashKind: HASH_KIND_BY_VERSION[version],
    onHashed,
  })
  signal.throwIfAborted()
  if (unread >= 0) {
    const paths = layout.filesOverlappingPiece(unread).map((file) => ledger.pathOf(file))
    for (const one of paths) await access(one, constants.R_OK)
    throw fileChangedError(paths[0]!)
  }
  if (skipsFinalCheck) return { sha1, merkleRoots }
  const after = await hashPool.statFiles(knownStats.map((known, file) => known && ledger.pathOf(file)))
  const changed = knownStats.findIndex((known, file) => known && !hasSameSizeAndMtime(known, after[file]))
  if (changed >= 0) throw fileChangedError(ledger.pathOf(changed))
  return { sha1, merkleRoots }
}
