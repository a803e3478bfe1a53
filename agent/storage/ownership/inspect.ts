// Compares a torrent's files with its ledger and resume data, hashes what has changed, and decides what the
// torrent may do with each file. Opening, moving and removing a torrent all start with an inspection.

import { bitfieldByteLength, hasBit, setBit } from '../../torrent/state/bitfield.ts'
import {
  directoryIdOf,
  earliestFileTimestampNs,
  type FileState,
  type FileStatSnapshot,
  hasSameSize,
  hasSameSizeAndMtime,
  isFileStatUnchanged,
  matchesStoredFileId,
  statRegularFiles,
} from '../fs/file-state.ts'
import type { FileLayout } from '../fs/layout.ts'
import { FileGuard } from '../guard/guard.ts'
import { isWritableRole, type OwnershipLedger } from '../guard/ledger.ts'
import { TorrentPathManager } from '../guard/paths.ts'
import { haveIdenticalContent } from '../guard/registry.ts'
import { hashPieces } from '../io/check.ts'
import type { PieceVerifier } from '../io/digest.ts'
import type { SharedDiskResources } from '../io/disk.ts'
import type { DoubtedFileStats } from '../io/doubt.ts'
import { TorrentFileSet } from '../io/file-set.ts'
import type { ResumeData } from '../io/resume.ts'
import { compareResumeDataWithFiles } from '../io/resume-check.ts'
import { decideFileOwnership, type FileOwnershipFacts, type OwnershipDecision } from './decide.ts'
import { FailedPieceAnalyzer } from './evidence.ts'

/** A torrent's data, and what is needed to check it. */
export type TorrentFilesContext = {
  readonly layout: FileLayout
  readonly ledger: OwnershipLedger
  readonly disk: SharedDiskResources
  readonly verifier: PieceVerifier
  /** The resume data, or null if there is none. */
  readonly resumeData: ResumeData | null
  /** The files that the agent had created when the torrent was removed, if it is now added again. */
  readonly leftoverStats?: readonly (FileStatSnapshot | null)[] | undefined
  /** Replaces the stored resume data. */
  readonly saveResumeData: (state: ResumeData) => Promise<void>
  readonly signal: AbortSignal
  /** Reports progress, counted in pieces while hashing and in bytes while copying. */
  readonly progress: (done: number, total: number) => void
}

/** The user's choice for files that differ: overwrite them in place, or continue on numbered copies. */
export type ConflictChoice = 'repair' | 'keep-both'

export const conflictChoiceOf = (flags: { overwrite?: boolean; keepBoth?: boolean }) =>
  flags.keepBoth ? 'keep-both' : flags.overwrite ? 'repair' : undefined

export type InspectOptions = {
  /** Hash all files, even those that look unchanged. */
  readonly rehashAllFiles?: boolean
  /** Leave doubted files unhashed, and their roles as they are (see io/doubt.ts). */
  readonly verifyLazily?: boolean
  /** The user allows the agent to overwrite existing files. */
  readonly overwrite?: boolean
  /** Without a choice, a file that is only partly the torrent's stops the torrent. */
  readonly onConflict?: ConflictChoice | undefined
  /**
   * For a newly published torrent: when the hashing of its files began, as Unix time in milliseconds. If no
   * file has changed since then, nothing is hashed again.
   */
  readonly hashingStartedAtMs?: number | null
  /**
   * Selects the files whose ownership must be determined. Other existing files count as `adopted`
   * (read-only).
   */
  readonly needsOwnershipDecision?: (file: number) => boolean
}

/**
 * The result of inspecting one file. `missing`: the file held verified data and is gone. `absent`: there is
 * no file, and nothing was lost.
 */
export type FileOwnershipVerdict = OwnershipDecision | 'missing' | 'absent'

export type FileInspectionResult = {
  /** The metadata of each file, or null if it does not exist. The parts file comes last. */
  readonly fileStats: readonly (FileState | null)[]
  readonly verdicts: readonly FileOwnershipVerdict[]
  /** Files that overlap at least one verified piece. */
  readonly filesWithVerifiedPieces: ReadonlySet<number>
  /** Files that are known to need a write, unlike those that only share a failing piece. */
  readonly filesToWrite: ReadonlySet<number>
  readonly doubtedFiles: DoubtedFileStats
  /** The verified pieces, high bit first. */
  readonly have: Uint8Array
  /** The pieces that this inspection hashed and found correct. */
  readonly newlyVerified: Uint8Array
  readonly partial: Map<number, Uint8Array>
}

/**
 * Hashes the torrent's changed files and decides which ones the agent may write or delete. It writes nothing.
 */
export async function inspectTorrentFiles(
  data: TorrentFilesContext,
  options: InspectOptions = {},
): Promise<FileInspectionResult> {
  const { layout, ledger, disk, resumeData } = data
  const { files } = layout.contents
  const isUnused = (file: number): boolean =>
    files[file]?.padding === true || resumeData?.skippedFiles.has(file) === true
  const fileStats = await statRegularFiles(
    ledger.files.map((_, file) => (isUnused(file) ? null : ledger.pathOf(file))),
  )
  const parts = fileStats[ledger.partsFileIndex]!
  if (parts !== null && !ownsPartsFile(data, parts)) fileStats[ledger.partsFileIndex] = null
  const rootId = (await directoryIdOf(ledger.root)) ?? ''
  const guard = new FileGuard(ledger, disk, rootId, fileStats)
  const folder = new TorrentFileSet(layout, disk, guard, resumeData?.skippedFiles)
  const doubtedFiles = findDoubtedFiles(data, fileStats, options)
  // The rest of the inspection sees a doubted file as unchanged.
  const savedStats = resumeData?.fileStats.map((stat, file) => doubtedFiles.get(file)?.now ?? stat)
  const assumed = { ...data, resumeData: resumeData && { ...resumeData, fileStats: savedStats! } }
  const isUnwritten = unwrittenPieceTest(data, fileStats, options)
  try {
    const {
      have,
      newlyVerified,
      partial,
      failed: actualHashByFailedPiece,
    } = await hashChangedPieces(assumed, folder, fileStats, options, isUnwritten)
    // A failing piece that spans a doubted file can only be judged with all of that file's hashes.
    if (doubtedFiles.keys().some((file) => !layout.hasAllPiecesOfFile(file, have)))
      return await inspectTorrentFiles(data, { ...options, verifyLazily: false })
    const knowsExpectedHash = data.verifier.knowsExpectedHash
    const reader = new FailedPieceAnalyzer({
      fileSet: folder,
      fileStats,
      resumeData,
      have,
      actualHashByFailedPiece,
      knowsExpectedHash,
      isUnwritten,
      signal: data.signal,
    })
    const facts = await gatherFileOwnershipFacts(assumed, reader, fileStats, options)
    const filesWithVerifiedPieces = new Set(
      facts.keys().filter((file) => facts.get(file)!.evidence.hasVerifiedPiece),
    )
    const verdicts = fileStats.map((now, file): FileOwnershipVerdict => {
      if (now === null) return !isUnused(file) && fileHadVerifiedData(data, file) ? 'missing' : 'absent'
      if (file === ledger.partsFileIndex) return 'created'
      const known = facts.get(file)!
      if (options.needsOwnershipDecision?.(file) === false || isUnchangedAdoptedFile(known, options))
        return 'adopted'
      return decideFileOwnership({ ...known, torrentHasVerifiedPiece: filesWithVerifiedPieces.size > 0 })
    })
    return {
      fileStats,
      verdicts,
      filesWithVerifiedPieces,
      filesToWrite: new Set(facts.keys().filter((file) => facts.get(file)!.evidence.hasFailingInteriorPiece)),
      doubtedFiles,
      have,
      newlyVerified,
      partial,
    }
  } finally {
    await folder.close()
  }
}

function findDoubtedFiles(
  { layout, ledger, resumeData, verifier }: TorrentFilesContext,
  states: readonly (FileState | null)[],
  { verifyLazily, rehashAllFiles }: InspectOptions,
): DoubtedFileStats {
  const doubted: DoubtedFileStats = new Map()
  if (!verifyLazily || rehashAllFiles || !resumeData || !verifier.knowsAllExpectedHashes()) return doubted
  for (const [file, { lengthBytes }] of layout.contents.files.entries()) {
    const [saved, now, { role, differs }] = [resumeData.fileStats[file]!, states[file]!, ledger.files[file]!]
    if (!hasSameSize(saved, now) || isFileStatUnchanged(saved, now) || role === 'none' || differs) continue
    if (
      lengthBytes > 0 &&
      !resumeData.unverifiedFiles.has(file) &&
      layout.hasAllPiecesOfFile(file, resumeData.have)
    )
      doubted.set(file, { saved, now })
  }
  return doubted
}

/**
 * Returns a test for the pieces of the agent's own files that are still holes: the resume data does not list
 * them, and either the mtime is as saved, or the agent crashed and had not recorded a write to their region.
 */
function unwrittenPieceTest(
  { layout, ledger, resumeData }: TorrentFilesContext,
  states: readonly (FileState | null)[],
  { rehashAllFiles }: InspectOptions,
): (piece: number) => boolean {
  if (rehashAllFiles || resumeData === null) return () => false
  const isAccountedFor = (file: number): boolean => {
    const stored = resumeData.skippedFiles.has(file) ? ledger.partsFileIndex : file
    const [saved, now, { role, dirty, id }] = [
      resumeData.fileStats[stored]!,
      states[stored]!,
      ledger.files[stored]!,
    ]
    if (now === null || !isWritableRole(role) || saved?.inode === 0n) return false
    const hasCrashed = dirty === true && ledger.writtenRegions.size > 0 && matchesStoredFileId(now, id)
    return hasCrashed || hasSameSizeAndMtime(saved, now)
  }
  return (piece) => {
    if (hasBit(resumeData.have, piece) || resumeData.partial.has(piece)) return false
    const files = layout.filesOverlappingPiece(piece)
    return (
      files.length === 1 && !ledger.writtenRegions.has(ledger.regionOf(piece)) && isAccountedFor(files[0]!)
    )
  }
}

/** Stores each file's new ownership role in the ledger. A file with conflicting data gets the role `none`. */
export async function recordOwnershipInLedger(
  { ledger, disk, resumeData }: TorrentFilesContext,
  { fileStats, verdicts, doubtedFiles }: FileInspectionResult,
): Promise<void> {
  for (const [file, verdict] of verdicts.entries()) {
    // An undecided file keeps its record, so that it is the agent's again if the user restores it.
    if (doubtedFiles.has(file) || ledger.files[file]!.differs) continue
    if (verdict === 'conflict')
      ledger.updateFileRecord(file, {
        role: 'none',
        id: undefined,
        dirty: undefined,
        mayWriteLinks: undefined,
      })
    else if (verdict !== 'missing' && verdict !== 'absent' && verdict !== 'changed') {
      const now = fileStats[file]!
      const mayBeTorn = (): boolean =>
        !isFileStatUnchanged(resumeData?.fileStats[file] ?? null, now) &&
        disk.registry.findOtherWriterOfFile(ledger, file, now) !== undefined
      if (isWritableRole(verdict) && mayBeTorn()) ledger.updateFileRecord(file, { dirty: true })
      const isInherited =
        verdict === 'adopted' && isFileStatUnchanged(ledger.inherited.get(file) ?? null, now)
      ledger.updateFileRecord(file, { role: verdict, id: now.inodeAndBirthTime })
      if (isInherited) ledger.updateFileRecord(file, { role: 'created', inherited: true })
    }
  }
  ledger.inherited.clear()
  ledger.hasFinalPaths = true
  ledger.isUncheckedSinceLoad = false
  await ledger.writeSnapshotIfChanged()
}

/**
 * True for a preexisting file that an earlier inspection accepted as read-only data and that is unchanged.
 */
function isUnchangedAdoptedFile(
  {
    record,
    lengthBytes,
    statInResumeData,
    currentStat,
    evidence,
  }: Pick<FileOwnershipFacts, 'record' | 'lengthBytes' | 'statInResumeData' | 'currentStat' | 'evidence'>,
  { rehashAllFiles }: InspectOptions,
): boolean {
  const matches = currentStat.sizeBytes === BigInt(lengthBytes) && !evidence.hasFailingInteriorPiece
  return (
    record.role === 'adopted' &&
    rehashAllFiles !== true &&
    matches &&
    isFileStatUnchanged(statInResumeData, currentStat)
  )
}

function ownsPartsFile({ ledger, resumeData }: TorrentFilesContext, now: FileState): boolean {
  const { role, id } = ledger.files[ledger.partsFileIndex]!
  if (now.isSymlink || role === 'none') return false
  return (
    matchesStoredFileId(now, id) || now.sizeBytes === resumeData?.fileStats[ledger.partsFileIndex]?.sizeBytes
  )
}

/** True if the file was published or held verified pieces, so that its absence means that data was lost. */
function fileHadVerifiedData({ layout, ledger, resumeData }: TorrentFilesContext, file: number): boolean {
  if (file === ledger.partsFileIndex) return false
  if (ledger.files[file]!.role === 'published') return true
  return resumeData !== null && layout.hasAnyPieceOfFile(file, resumeData.have)
}

async function hashChangedPieces(
  { layout, ledger, disk, verifier, resumeData, signal, progress }: TorrentFilesContext,
  fileSet: TorrentFileSet,
  states: readonly (FileState | null)[],
  { rehashAllFiles, hashingStartedAtMs = null, needsOwnershipDecision }: InspectOptions,
  isUnwritten: (piece: number) => boolean,
): Promise<
  Pick<FileInspectionResult, 'have' | 'newlyVerified' | 'partial'> & {
    readonly failed: Map<number, string>
  }
> {
  const trusted = resumeData && {
    ...resumeData,
    fileStats: resumeData.fileStats.map((stat, file) =>
      rehashAllFiles || ledger.files[file]!.differs ? null : stat,
    ),
  }
  const { trustedPieces, partial, piecesToHash } = compareResumeDataWithFiles(layout, trusted, states)
  const newlyVerified = new Uint8Array(bitfieldByteLength(layout.contents.piecesCount))
  const failed = new Map<number, string>()
  if (
    hashingStartedAtMs !== null &&
    states.every((now) => now === null || now.ctimeNs < earliestFileTimestampNs(hashingStartedAtMs))
  ) {
    for (const piece of piecesToHash) setBit(trustedPieces, piece)
    return { have: trustedPieces, newlyVerified, partial, failed }
  }
  const pieceIndexes = piecesToHash.filter(
    (piece) =>
      !isUnwritten(piece) &&
      (!needsOwnershipDecision || layout.filesOverlappingPiece(piece).some(needsOwnershipDecision)),
  )
  let count = 0
  const onHash = (piece: number, hash: Uint8Array | null): void => {
    if (verifier.matchesExpectedHash(piece, hash)) {
      setBit(trustedPieces, piece)
      setBit(newlyVerified, piece)
      partial.delete(piece)
    } else if (hash !== null) failed.set(piece, hash.toBase64())
    progress(++count, pieceIndexes.length)
  }
  await hashPieces({
    fileSet,
    hashPool: disk.hashPool,
    pieceIndexes,
    hashKind: verifier.hashKind,
    signal,
    onHashed: onHash,
  })
  signal.throwIfAborted()
  return { have: trustedPieces, newlyVerified, partial, failed }
}

/** Collects the metadata and hash check results that determine who owns each existing file of the torrent. */
async function gatherFileOwnershipFacts(
  data: TorrentFilesContext,
  reader: FailedPieceAnalyzer,
  states: readonly (FileState | null)[],
  options: InspectOptions,
): Promise<Map<number, FileOwnershipFacts>> {
  const { layout, ledger, disk, resumeData } = data
  const overwrite = options.overwrite || options.onConflict === 'repair'
  const facts = new Map<number, FileOwnershipFacts>()
  /** Incomplete files that the agent may write to, unless another torrent uses them. */
  const candidates = new Map<number, FileState>()
  for (const [file, { lengthBytes }] of layout.contents.files.entries()) {
    const currentStat = states[file]!
    if (currentStat === null) continue
    const stamp = resumeData?.fileStats[file] ?? null
    const summary = await reader.hashEvidenceForFile(file, false)
    const record = ledger.files[file]!
    const known = { record, lengthBytes, statInResumeData: stamp, currentStat, evidence: summary }
    const isSettled =
      !overwrite &&
      ((isWritableRole(record.role) && isFileStatUnchanged(stamp, currentStat)) ||
        isUnchangedAdoptedFile(known, options))
    const read = !isSettled && record.role !== 'published' && options.needsOwnershipDecision?.(file) !== false
    const evidence = read && summary.hasFailingPiece ? await reader.hashEvidenceForFile(file, true) : summary
    facts.set(file, {
      ...known,
      record: ownOrCoWriterFileRecord(data, file, currentStat, evidence),
      evidence,
      isWritableAndUnshared: false,
      torrentHasVerifiedPiece: false,
      wasReservedBeforeRestart: ledger.isUncheckedSinceLoad,
      mayOverwriteExisting: false,
    })
    const isComplete = !evidence.hasFailingPiece && currentStat.sizeBytes === BigInt(lengthBytes)
    const isPlain = !currentStat.isSymlink && (currentStat.mode & 0o222) !== 0
    if (read && !isComplete && isPlain) candidates.set(file, currentStat)
  }
  const users = await disk.registry.otherTorrentsUsingFiles(ledger, candidates)
  const paths = new TorrentPathManager(ledger, disk.registry)
  for (const [file, now] of candidates) {
    if (!(await paths.mayWrite(ledger.files[file]!))) continue
    const [known, others] = [facts.get(file)!, users.get(file) ?? []]
    const isUnshared = others.length === 0 && now.hardLinkCount === 1n
    // A repair may also change the file's other hard links, and torrents that need the same repair.
    const isRepair =
      options.onConflict === 'repair' &&
      known.evidence.hasVerifiedPiece &&
      others.every(
        (other) =>
          other.ledger.files[other.file]!.role !== 'published' &&
          haveIdenticalContent(layout.contents, other.ledger.contents),
      )
    facts.set(file, {
      ...known,
      isWritableAndUnshared: isUnshared,
      mayOverwriteExisting: (overwrite && isUnshared) || isRepair,
    })
  }
  for (const [file, known] of facts) {
    const left = data.leftoverStats?.[file] ?? null
    const isFree = !known.evidence.hasFailingPiece || (candidates.has(file) && !users.has(file))
    if (known.record.role === 'none' && isFree && isFileStatUnchanged(left, known.currentStat))
      facts.set(file, { ...known, record: { role: 'created' }, statInResumeData: left })
  }
  return facts
}

/**
 * Returns the ledger record on which to base the ownership decision. If another torrent with the same data is
 * downloading into the file, its record is used, so that both can write to the file.
 */
function ownOrCoWriterFileRecord(
  data: TorrentFilesContext,
  file: number,
  now: FileState,
  evidence: FileOwnershipFacts['evidence'],
): FileOwnershipFacts['record'] {
  const { ledger, disk } = data
  const record = ledger.files[file]!
  // The file came from another torrent, which may have left unverified blocks in it, so mark it as dirty.
  if (isWritableRole(record.role) && isFileStatUnchanged(ledger.inherited.get(file) ?? null, now))
    return { ...record, dirty: true }
  const joinsWriters =
    isWritableRole(record.role) || (evidence.hasFailingPiece && record.role !== 'published')
  const mayHaveCoWriter = joinsWriters && !isFileStatUnchanged(data.resumeData?.fileStats[file] ?? null, now)
  const coWriter = mayHaveCoWriter ? disk.registry.findOtherWriterOfFile(ledger, file, now) : undefined
  return coWriter === undefined ? record : { ...coWriter.files[file]!, dirty: true }
}
