// Compares a torrent's files with its ledger and resume data, hashes what has changed, and decides what the
// torrent may do with each file. Opening, moving and removing a torrent all start with an inspection.

import { bitfieldByteLength, clearBit, fullBitfield, hasBit, setBit } from '../../torrent/state/bitfield.ts'
import {
  directoryIdOf,
  earliestFileTimestampNs,
  type FileState,
  hasSameSize,
  hasSameSizeAndMtime,
  isFileStatUnchanged,
  matchesStoredFileId,
} from '../fs/file-state.ts'
import type { FileLayout } from '../fs/layout.ts'
import { FileGuard } from '../guard/guard.ts'
import { type FileRecord, isWritableRole, type OwnershipLedger } from '../guard/ledger.ts'
import { TorrentPathManager } from '../guard/paths.ts'
import { haveIdenticalContent } from '../guard/registry.ts'
import { hashPieces } from '../io/check.ts'
import type { PieceVerifier } from '../io/digest.ts'
import type { SharedDiskResources } from '../io/disk.ts'
import { type DoubtedFileStats, samplePieces } from '../io/doubt.ts'
import { TorrentFileSet } from '../io/file-set.ts'
import type { ResumeData } from '../io/resume.ts'
import { compareResumeDataWithFiles } from '../io/resume-check.ts'
import { decideFileOwnership, type FileHashEvidence, type OwnershipDecision } from './decide.ts'
import { FailedPieceAnalyzer } from './evidence.ts'

/** A torrent's data, and what is needed to check it. */
export type TorrentFilesContext = {
  readonly layout: FileLayout
  readonly ledger: OwnershipLedger
  readonly disk: SharedDiskResources
  readonly verifier: PieceVerifier
  /** The resume data, or null if there is none. */
  readonly resumeData: ResumeData | null
  /** If an unfinished download is added again: its last resume data, for the files that the agent created. */
  readonly leftover: ResumeData | null
  /** Replaces the stored resume data. */
  readonly saveResumeData: (state: ResumeData) => Promise<void>
  readonly signal: AbortSignal
  /** Reports progress, counted in pieces while hashing and in bytes while copying. */
  readonly progress: (done: number, total: number) => void
}

/** The user's choice for files that differ: overwrite them in place, or continue on numbered copies. */
export type ConflictChoice = 'repair' | 'keep-both'

export function conflictChoiceOf(flags: { overwrite?: boolean; keepBoth?: boolean }) {
  return flags.keepBoth ? 'keep-both' : flags.overwrite ? 'repair' : undefined
}

export type InspectOptions = {
  /** Hash all files, even those that look unchanged. */
  readonly rehashAllFiles?: boolean
  /** Hash only a sample of doubted files, and leave their roles as they are (see io/doubt.ts). */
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
  /** True if the caller has seen that none of the files exists. */
  readonly hasNoFiles?: boolean
}

/**
 * The result of inspecting one file. `missing`: the file held verified data and is gone. `absent`: there is
 * no file, and nothing was lost.
 */
export type FileOwnershipVerdict = OwnershipDecision | 'missing' | 'absent'

export type FileInspectionResult = {
  /** The metadata of each file, or null if it does not exist. The parts file comes last. */
  readonly fileStats: (FileState | null)[]
  readonly verdicts: FileOwnershipVerdict[]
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
  const { layout, ledger, resumeData } = data
  const fileStats = options.hasNoFiles
    ? ledger.files.map(() => null)
    : await data.disk.hashPool.statFiles(
        ledger.files.map(({ role }, file) =>
          isNotStored(data, file) && role !== 'created' ? null : ledger.pathOf(file),
        ),
      )
  // A crash or a failed allocation can leave an empty download, which is then skipped like a missing one.
  for (const file of resumeData?.skippedFiles ?? []) if (fileStats[file]?.sizeBytes) fileStats[file] = null
  const parts = fileStats.at(-1)
  if (parts && !ownsPartsFile(data, parts)) fileStats[ledger.partsFileIndex] = null
  if (isUnchangedSinceHashing(data, fileStats, options)) {
    const have = fullBitfield(layout.contents.piecesCount)
    return {
      fileStats,
      verdicts: fileStats.map((now) => (now ? 'published' : 'absent')),
      filesWithVerifiedPieces: new Set(fileStats.keys()),
      filesToWrite: new Set(),
      doubtedFiles: new Map(),
      have,
      newlyVerified: new Uint8Array(have.length),
      partial: new Map(),
    }
  }
  const fileSet = await openFileSet(data, fileStats)
  const doubtedFiles = findDoubtedFiles(data, fileStats, options)
  // The rest of the inspection sees a doubted file as unchanged.
  const savedStats = resumeData?.fileStats.map((stat, file) => doubtedFiles.get(file)?.now ?? stat)
  const assumed = { ...data, resumeData: resumeData && { ...resumeData, fileStats: savedStats! } }
  const isUnwritten = unwrittenPieceTest(data, fileStats, options)
  try {
    const sample = samplePieces(layout, doubtedFiles)
    const hashed = await hashChangedPieces(assumed, fileSet, fileStats, options, isUnwritten, sample)
    // A failing piece that spans a doubted file can only be judged with all of that file's hashes.
    if (doubtedFiles.keys().some((file) => !layout.hasAllPiecesOfFile(file, hashed.have)))
      return await inspectTorrentFiles(data, { ...options, verifyLazily: false })
    const reader = new FailedPieceAnalyzer({ ...data, ...hashed, fileSet, fileStats, isUnwritten })
    const judged = await judgeFiles(assumed, reader, fileStats, options)
    return { ...judged, ...hashed, fileStats, doubtedFiles }
  } finally {
    await fileSet.close()
  }
}

/** Returns access to the files, whose metadata must stay as in `knownStats`. */
export async function openFileSet(
  { layout, ledger, disk, resumeData }: TorrentFilesContext,
  knownStats: ResumeData['fileStats'],
): Promise<TorrentFileSet> {
  const resources = { ...disk, fileHandles: disk.fileHandles.of(ledger.root) }
  const guard = new FileGuard(ledger, resources, (await directoryIdOf(ledger.root)) ?? '', knownStats)
  return new TorrentFileSet(layout, resources, guard, resumeData?.skippedFiles)
}

/** True if a newly published torrent has all its files, and none has changed since their hashing began. */
function isUnchangedSinceHashing(
  { layout }: TorrentFilesContext,
  states: readonly (FileState | null)[],
  { hashingStartedAtMs }: InspectOptions,
): boolean {
  if (!hashingStartedAtMs) return false
  const startNs = earliestFileTimestampNs(hashingStartedAtMs)
  return layout.contents.files.every(({ padding, lengthBytes }, file) => {
    const now = states[file]
    return padding || (Number(now?.sizeBytes) === lengthBytes && now!.ctimeNs < startNs)
  })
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
 * Returns a test for the pieces that are holes. They lie beyond the end of their file or in a skipped file.
 * Or the resume data does not list them, and the agent knows each write to their file since it was saved.
 */
function unwrittenPieceTest(
  { layout, ledger, resumeData, leftover }: TorrentFilesContext,
  states: readonly (FileState | null)[],
  { rehashAllFiles }: InspectOptions,
): (piece: number) => boolean {
  const last = rehashAllFiles ? null : (resumeData ?? leftover)
  const { files, pieceLengthBytes } = layout.contents
  const mayBeWritten = (piece: number): boolean => ledger.writes.writtenRegions.has(ledger.regionOf(piece))
  return (piece) => {
    const [file, next] = layout.filesOverlappingPiece(piece)
    if (file === undefined || next !== undefined) return false
    const [saved, now, { role, dirty, id }] = [last?.fileStats[file], states[file]!, ledger.files[file]!]
    if (now === null) return !hasBit(resumeData!.have, piece)
    const size = Number(now.sizeBytes)
    const endPiece = Math.ceil((files[file]!.offsetBytes + size) / pieceLengthBytes)
    if (piece >= endPiece) return true
    if (!last || hasBit(last.have, piece) || last.partial.has(piece) || mayBeWritten(piece)) return false
    if (!isWritableRole(role) || saved?.inode === 0n) return !resumeData && isFileStatUnchanged(saved, now)
    // Any other size shows that a program has rewritten the file since the crash.
    const isOwnSize =
      hasSameSize(saved, now) || size === files[file]!.lengthBytes || mayBeWritten(endPiece - 1)
    const hasCrashed = dirty && ledger.writes.writtenRegions.size > 0 && matchesStoredFileId(now, id)
    return (hasCrashed && isOwnSize) || hasSameSizeAndMtime(saved, now)
  }
}

/** Sets each file's new ownership role in the ledger. A file with conflicting data gets the role `none`. */
export function recordOwnershipInLedger(
  data: TorrentFilesContext,
  { fileStats, verdicts, doubtedFiles }: FileInspectionResult,
): void {
  const { layout, ledger, resumeData } = data
  for (const [file, verdict] of verdicts.entries()) {
    const [now, { role, differs, wasDownloaded }] = [fileStats[file]!, ledger.files[file]!]
    const update = (change: Partial<FileRecord>): void => ledger.updateFileRecord(file, change)
    // An undecided file keeps its record, so that it is the agent's again if the user restores it.
    if (doubtedFiles.has(file) || differs) continue
    if (verdict === 'conflict')
      update({
        role: 'none',
        id: undefined,
        dirty: undefined,
        mayWriteLinks: undefined,
        wasDownloaded: undefined,
      })
    else if (verdict !== 'missing' && verdict !== 'absent' && verdict !== 'changed') {
      // Another torrent may have left a half-written piece.
      if (isWritableRole(verdict) && findCoWriter(data, file, now)) update({ dirty: true })
      const isSuspect =
        verdict === 'adopted' &&
        (wasDownloaded ||
          (role === 'created' && resumeData && layout.hasAllPiecesOfFile(file, resumeData.have)))
      update({ role: verdict, id: now.fileId, wasDownloaded: isSuspect || undefined })
      if (verdict === 'adopted' && isFileStatUnchanged(ledger.writes.inherited.get(file), now))
        update({ role: 'created', inherited: true })
    }
  }
  ledger.writes.inherited.clear()
  ledger.hasFinalPaths = true
  ledger.isUncheckedSinceLoad = false
}

/** True for a pad file, and for a skipped file that the agent has not written to. */
function isNotStored({ layout, resumeData }: TorrentFilesContext, file: number) {
  return layout.contents.files[file]?.padding || resumeData?.skippedFiles.has(file)
}

function ownsPartsFile({ ledger, resumeData }: TorrentFilesContext, now: FileState): boolean {
  const { role, id } = ledger.files.at(-1)!
  const isRecorded = matchesStoredFileId(now, id) || hasSameSize(resumeData?.fileStats.at(-1), now)
  // As with other files, a crash can come between the creation at a reserved path and its record.
  return (role === 'none' ? ledger.hasFinalPaths && now.sizeBytes === 0n : isRecorded) && !now.isSymlink
}

/** True if the file was published or held verified pieces, so that its absence means that data was lost. */
function fileHadVerifiedData(data: TorrentFilesContext, file: number): boolean {
  const { layout, ledger, resumeData } = data
  if (file === ledger.partsFileIndex || isNotStored(data, file)) return false
  if (ledger.files[file]!.role === 'published') return true
  return resumeData !== null && layout.hasAnyPieceOfFile(file, resumeData.have)
}

async function hashChangedPieces(
  { layout, ledger, disk, verifier, resumeData, signal, progress }: TorrentFilesContext,
  fileSet: TorrentFileSet,
  states: readonly (FileState | null)[],
  { rehashAllFiles, needsOwnershipDecision }: InspectOptions,
  isUnwritten: (piece: number) => boolean,
  sample: readonly number[],
) {
  const trusted = resumeData && {
    ...resumeData,
    fileStats: resumeData.fileStats.map((stat, file) =>
      rehashAllFiles || ledger.files[file]!.differs ? null : stat,
    ),
  }
  const { trustedPieces, partial, piecesToHash } = compareResumeDataWithFiles(layout, trusted, states)
  const newlyVerified = new Uint8Array(bitfieldByteLength(layout.contents.piecesCount))
  const actualHashByFailedPiece = new Map<number, string>()
  for (const piece of sample) clearBit(trustedPieces, piece)
  const pieceIndexes = [...new Set([...sample, ...piecesToHash])].filter(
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
    } else if (hash !== null) actualHashByFailedPiece.set(piece, hash.toBase64())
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
  return { have: trustedPieces, newlyVerified, partial, actualHashByFailedPiece }
}

/** Decides what the torrent may do with each file, from its metadata, its hashes and its other users. */
async function judgeFiles(
  data: TorrentFilesContext,
  reader: FailedPieceAnalyzer,
  states: readonly (FileState | null)[],
  options: InspectOptions,
) {
  const { layout, ledger, disk, resumeData, leftover } = data
  const { files } = layout.contents
  const { onConflict, rehashAllFiles, needsOwnershipDecision = () => true } = options
  const overwrite = options.overwrite || onConflict === 'repair'
  const paths = new TorrentPathManager(ledger, disk.registry)
  const evidenceByFile: FileHashEvidence[] = []
  const [filesWithVerifiedPieces, filesToWrite] = [new Set<number>(), new Set<number>()]
  /** Incomplete files that the agent may write to, unless another torrent uses them. */
  const candidates = new Map<number, FileState>()
  for (const [file, { lengthBytes }] of files.entries()) {
    const [now, record] = [states[file]!, ledger.files[file]!]
    if (now === null) continue
    let evidence = await reader.hashEvidenceForFile(file, false)
    const isStillAdopted = record.role === 'adopted' && !rehashAllFiles && !evidence.hasFailingInteriorPiece
    const isSettled =
      !overwrite &&
      (isWritableRole(record.role) || isStillAdopted) &&
      isFileStatUnchanged(resumeData?.fileStats[file], now)
    const isComplete = !evidence.hasFailingPiece && now.sizeBytes === BigInt(lengthBytes)
    if (!isComplete && !isSettled && record.role !== 'published' && needsOwnershipDecision(file)) {
      evidence = await reader.hashEvidenceForFile(file, true)
      if (!now.isSymlink && (now.mode & 0o222) !== 0 && (await paths.mayWrite(record)))
        candidates.set(file, now)
    }
    evidenceByFile[file] = evidence
    if (evidence.hasVerifiedPiece) filesWithVerifiedPieces.add(file)
    if (evidence.hasFailingInteriorPiece) filesToWrite.add(file)
  }
  const users = await disk.registry.otherTorrentsUsingFiles(ledger, candidates, true)
  const verdicts = states.map((now, file): FileOwnershipVerdict => {
    if (now === null) return fileHadVerifiedData(data, file) ? 'missing' : 'absent'
    if (file === ledger.partsFileIndex) return 'created'
    if (!needsOwnershipDecision(file)) return 'adopted'
    const [evidence, others] = [evidenceByFile[file]!, users.get(file) ?? []]
    const record = ownOrCoWriterFileRecord(data, file, now, evidence)
    const isFree = candidates.has(file) && others.length === 0
    const isLeftover = record.role === 'none' && isFileStatUnchanged(leftover?.fileStats[file], now)
    if (isLeftover && (isFree || !evidence.hasFailingPiece)) return 'created'
    const isWritableAndUnshared = isFree && now.hardLinkCount === 1n
    // A repair may also change unpublished hard links, and the files of torrents that need the same repair.
    const isRepair =
      onConflict === 'repair' &&
      candidates.has(file) &&
      evidence.hasVerifiedPiece &&
      others.every(
        (other) =>
          other.ledger.files[other.file]!.role !== 'published' && haveIdenticalContent(ledger, other.ledger),
      )
    return decideFileOwnership({
      record,
      lengthBytes: files[file]!.lengthBytes,
      statInResumeData: resumeData?.fileStats[file],
      currentStat: now,
      evidence,
      isWritableAndUnshared,
      torrentHasVerifiedPiece: filesWithVerifiedPieces.size > 0,
      wasReservedBeforeRestart: ledger.isUncheckedSinceLoad,
      mayOverwriteExisting: (overwrite && isWritableAndUnshared) || isRepair,
    })
  })
  return { verdicts, filesWithVerifiedPieces, filesToWrite }
}

/**
 * Returns the ledger record on which to base the ownership decision. If another torrent with the same data is
 * downloading into the file, its record is used, so that both can write to the file.
 */
function ownOrCoWriterFileRecord(
  data: TorrentFilesContext,
  file: number,
  now: FileState,
  evidence: FileHashEvidence,
): FileRecord {
  const { ledger } = data
  const record = ledger.files[file]!
  // The file came from another torrent, which may have left unverified blocks in it, so mark it as dirty.
  if (isWritableRole(record.role) && isFileStatUnchanged(ledger.writes.inherited.get(file), now))
    return { ...record, dirty: true }
  const joinsWriters =
    isWritableRole(record.role) || (evidence.hasFailingPiece && record.role !== 'published')
  const coWriter = joinsWriters && findCoWriter(data, file, now)
  return coWriter ? { ...coWriter.files[file]!, dirty: true } : record
}

/** Returns the torrent with the same data that has written to the file since the resume data was saved. */
function findCoWriter({ ledger, disk, resumeData }: TorrentFilesContext, file: number, now: FileState) {
  return (
    !isFileStatUnchanged(resumeData?.fileStats[file], now) &&
    disk.registry.findOtherWriterOfFile(ledger, file, now)
  )
}
