// Builds the ledger and the resume data of a torrent that the user imports from another client. The agent
// takes over that client's downloads as if they were its own. It reads only file metadata.

import { join } from 'node:path'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { clearBit, hasBit } from '../../torrent/state/bitfield.ts'
import { errnoError, type FileStatSnapshot, statRegularFiles } from '../fs/file-state.ts'
import { FileLayout } from '../fs/layout.ts'
import { type FileRecord, isWritableRole, OwnershipLedger } from '../guard/ledger.ts'
import { type LedgerRegistry, parentDirectoriesOf } from '../guard/registry.ts'
import type { ResumeData } from '../io/resume.ts'
import { decideImportedFile, type OtherClientHistory } from './decide.ts'

/** What another client has saved about a torrent's files. */
export type OtherClientFiles = OtherClientHistory & {
  readonly root: string
  /** The path of each file below `root`, without `incompleteSuffix`. */
  readonly paths: readonly string[]
  readonly incompleteSuffix: string
  /** The pieces that the client has, high bit first. */
  readonly have: Uint8Array
  readonly isFileWanted: (file: number) => boolean
  /** True if the complete files must still pass their hashes, because times can hide an edit. */
  readonly doubtsFiles?: boolean
}

export type ImportedFiles = {
  readonly root: string
  /** The ledger's records, with the parts file last. */
  readonly records: readonly FileRecord[]
  readonly resumeData: ResumeData
  /** The files that exist under a name with the incomplete suffix. */
  readonly filesWithSuffix: readonly number[]
  /** The paths of the wanted files that held data and do not exist. */
  readonly missingPaths: readonly string[]
  readonly existingFileCount: number
  readonly bytesToHash: number
  /** A directory that the agent has created for the files, which may be `root`. */
  readonly createdDirectory?: string | undefined
}

/**
 * Finds the files and decides their roles. It writes nothing. Throws EACCES for a file of the agent's own.
 */
export async function inspectImportedFiles(
  contents: Contents,
  saved: OtherClientFiles,
  registry: LedgerRegistry,
): Promise<ImportedFiles> {
  const { root } = saved
  const layout = new FileLayout(contents)
  const isComplete = (file: number): boolean => layout.hasAllPiecesOfFile(file, saved.have)
  const { paths, states, filesWithSuffix } = await locateFiles(contents, saved, isComplete)
  const ledger = new OwnershipLedger(contents)
  ledger.setTentativePaths(root, paths, 'none')
  const incomplete = states.flatMap((state, file) =>
    state === null || isComplete(file) ? [] : [[file, state] as const],
  )
  const otherUsers = await registry.otherTorrentsUsingFiles(ledger, new Map(incomplete))
  const have = Uint8Array.from(saved.have)
  const torrentHasPieces = have.some(Boolean)
  const fileStats: (FileStatSnapshot | null)[] = ledger.files.map(() => null)
  const missingPaths: string[] = []
  let bytesToHash = 0
  for (const [file, { lengthBytes, padding }] of contents.files.entries()) {
    if (padding) continue
    const [currentStat, path] = [states[file]!, ledger.pathOf(file)]
    const zone = await registry.boundary.accessZoneOf(path)
    if (zone === 'reserved')
      throw Object.assign(errnoError('EACCES', `${path} is in Skep's data directory`), { syscall: 'open' })
    const { savedBytes, hasInteriorPiece } = savedProgressOf(layout, saved.have, file)
    if (currentStat === null) {
      if (savedBytes > 0 && saved.isFileWanted(file)) missingPaths.push(path)
      for (const piece of layout.piecesOfFile(file)) clearBit(have, piece)
      continue
    }
    const facts = { currentStat, lengthBytes, savedBytes, torrentHasPieces, isComplete: isComplete(file) }
    const { role, isTrusted } = decideImportedFile(
      {
        ...facts,
        hasInteriorPiece,
        hasSuffix: paths[file] !== saved.paths[file],
        isInAllowedDirectory: zone === 'allowed',
        isUsedByOtherTorrent: otherUsers.has(file),
      },
      saved,
    )
    if (role !== 'none') ledger.updateFileRecord(file, { role, id: currentStat.fileId })
    // The client may have left half-written pieces, like an agent that crashed.
    if (isWritableRole(role))
      ledger.updateFileRecord(file, { inherited: true, ...(!facts.isComplete && { dirty: true }) })
    // Like a copy, a doubted file is seeded at once, and hashed before it is sent or deleted (io/doubt.ts).
    const isDoubted = facts.isComplete && saved.doubtsFiles
    if (isTrusted) fileStats[file] = isDoubted ? currentStat.withoutInode() : currentStat
    else bytesToHash += Number(currentStat.sizeBytes)
  }
  return {
    root,
    records: ledger.files,
    resumeData: { have, fileStats, partial: new Map(), skippedFiles: new Set(), unverifiedFiles: new Set() },
    filesWithSuffix,
    missingPaths,
    existingFileCount: states.filter(Boolean).length,
    bytesToHash,
  }
}

/**
 * Looks for each file under its own name and under the name with the incomplete suffix. If both exist, the
 * client's data of an incomplete file is in the second one.
 */
async function locateFiles(
  { files }: Contents,
  { root, paths, incompleteSuffix }: OtherClientFiles,
  isComplete: (file: number) => boolean,
) {
  const plain = await statRegularFiles(
    paths.map((path, file) => (files[file]!.padding ? null : join(root, path))),
  )
  const taken = new Set(paths)
  const suffixed = await statRegularFiles(
    paths.map((path, file) =>
      files[file]!.padding || (plain[file] !== null && isComplete(file)) || taken.has(path + incompleteSuffix)
        ? null
        : join(root, path + incompleteSuffix),
    ),
  )
  return {
    paths: paths.map((path, file) => (suffixed[file] === null ? path : path + incompleteSuffix)),
    states: suffixed.map((state, file) => state ?? plain[file]!),
    filesWithSuffix: [...paths.keys()].filter((file) => suffixed[file] !== null),
  }
}

/** Returns what the other client's pieces say about a file. */
function savedProgressOf(layout: FileLayout, have: Uint8Array, file: number) {
  const { files, pieceLengthBytes } = layout.contents
  const { lengthBytes, offsetBytes } = files[file]!
  let [savedBytes, hasInteriorPiece] = [0, false]
  for (const piece of layout.piecesOfFile(file)) {
    if (!hasBit(have, piece)) continue
    savedBytes = Math.min(lengthBytes, (piece + 1) * pieceLengthBytes - offsetBytes)
    hasInteriorPiece ||= layout.filesOverlappingPiece(piece).length === 1
  }
  return { savedBytes, hasInteriorPiece }
}

/** Fills the empty ledger of a new torrent, in memory. */
export function fillLedgerWithImportedFiles(
  ledger: OwnershipLedger,
  { root, records, createdDirectory }: ImportedFiles,
): void {
  ledger.setDownloadDir(root)
  ledger.files = [...records]
  for (const { role, path } of records)
    if (role === 'created')
      for (const parent of parentDirectoriesOf(path)) ledger.directories.add(join(root, parent))
  if (createdDirectory) ledger.directories.add(createdDirectory)
  ledger.hasFinalPaths = true
}
