// Compares a torrent's files with its ledger and resume data, hashes what has changed, and decides what the
// torrent may do with each file. Opening, moving and removing a torrent all start with an inspection.

import { join } from 'node:path'
import { bytesOfBits, hasBit, setBit } from '../../torrent/state/bitfield.ts'
import { directoryId, type FileState, filesAt, fileTimeOf, hasId, isUnchanged } from '../fs/file-state.ts'
import type { Layout } from '../fs/layout.ts'
import { FileGuard } from '../guard/guard.ts'
import { isWritable, type Ledger } from '../guard/ledger.ts'
import { Paths } from '../guard/paths.ts'
import { parentsOf } from '../guard/registry.ts'
import { hashPieces } from '../io/check.ts'
import type { PieceVerifier } from '../io/digest.ts'
import type { Disk } from '../io/disk.ts'
import { Folder } from '../io/file-set.ts'
import type { Resume } from '../io/resume.ts'
import { checkResume } from '../io/resume-check.ts'
import { type Decision, decide, type FileFacts, type LegacyHistory, legacyDownloads } from './decide.ts'
import { EvidenceReader } from './evidence.ts'

/** A torrent's data, and what is needed to check it. */
export type TorrentData = {
  readonly layout: Layout
  readonly ledger: Ledger
  readonly disk: Disk
  readonly verifier: PieceVerifier
  /** The resume data, or null if there is none. */
  readonly saved: Resume | null
  /** Replaces the stored resume data. */
  readonly save: (state: Resume) => Promise<void>
  /**
   * When the torrent was added and how much it downloaded. This identifies the files that a version without a
   * ledger created.
   */
  readonly history: LegacyHistory | null
  readonly signal: AbortSignal
  /** Reports hashed pieces or copied bytes. */
  readonly progress: (done: number, total: number) => void
}

export type InspectOptions = {
  /** Hash all files, even those that look unchanged. */
  readonly recheck?: boolean
  /** The user allows the agent to overwrite existing files. */
  readonly overwrite?: boolean
  /**
   * For a newly published torrent: when the hashing of its files began, as Unix time in milliseconds. If no
   * file has changed since then, nothing is hashed again.
   */
  readonly hashedSinceMs?: number | null
  /**
   * Selects the files whose ownership must be determined. Other existing files count as `adopted`
   * (read-only).
   */
  readonly needsDecision?: (file: number) => boolean
}

/**
 * The result of inspecting one file. `missing`: the file held verified data and is gone. `absent`: there is
 * no file, and nothing was lost.
 */
export type Verdict = Decision | 'missing' | 'absent'

export type Inspection = {
  /** The metadata of each file, or null if it does not exist. The parts file comes last. */
  readonly states: readonly (FileState | null)[]
  readonly verdicts: readonly Verdict[]
  /** Files that overlap at least one verified piece. */
  readonly verified: ReadonlySet<number>
  /** The verified pieces, high bit first. */
  readonly have: Uint8Array
  /** The pieces that this inspection hashed and found correct. */
  readonly hashed: Uint8Array
  readonly partial: Map<number, Uint8Array>
}

/**
 * Checks the torrent's files and decides who owns each, without writing. `recordVerdicts` stores the result.
 */
export async function inspect(data: TorrentData, options: InspectOptions = {}): Promise<Inspection> {
  const { layout, ledger, disk, saved } = data
  const { files } = layout.contents
  const isUnused = (file: number): boolean =>
    files[file]?.padding === true || saved?.skipped.has(file) === true
  const states = await filesAt(ledger.files.map((_, file) => (isUnused(file) ? null : ledger.pathOf(file))))
  const parts = states[ledger.partsFile]!
  if (parts !== null && !ownsPartsFile(data, parts)) states[ledger.partsFile] = null
  const rootId = (await directoryId(ledger.root)) ?? ''
  const guard = new FileGuard({
    ledger,
    registry: disk.registry,
    handles: disk.handles,
    rootId,
    stamps: states,
  })
  const folder = new Folder(layout, disk, guard, saved?.skipped)
  try {
    const { have, hashed, partial, failed } = await hashChangedPieces(data, folder, states, options)
    const isKnown = data.verifier.hasHash
    const reader = new EvidenceReader({
      files: folder,
      states,
      saved,
      have,
      failed,
      isKnown,
      signal: data.signal,
    })
    const facts = await gatherFacts(data, reader, states, options)
    const verified = new Set(facts.keys().filter((file) => facts.get(file)!.evidence.verified))
    const verdicts = states.map((now, file): Verdict => {
      if (now === null) return !isUnused(file) && heldVerifiedData(data, file) ? 'missing' : 'absent'
      if (file === ledger.partsFile) return 'created'
      const known = facts.get(file)!
      if (options.needsDecision?.(file) === false || isUnchangedAdoptedFile(known, options)) return 'adopted'
      return decide({ ...known, related: verified.size > 0 })
    })
    return { states, verdicts, verified, have, hashed, partial }
  } finally {
    await folder.close()
  }
}

/**
 * Stores each file's new ownership role in the ledger. The torrent gives up its claim on a conflicting file.
 */
export async function recordVerdicts(
  { ledger, disk, saved }: TorrentData,
  { states, verdicts }: Inspection,
): Promise<void> {
  for (const [file, verdict] of verdicts.entries()) {
    const record = ledger.files[file]!
    if (verdict === 'conflict' || (verdict === 'absent' && record.role === 'legacy'))
      ledger.update(file, { role: 'none', id: undefined, dirty: undefined })
    else if (verdict !== 'missing' && verdict !== 'absent' && verdict !== 'changed') {
      const now = states[file]!
      const mayBeTorn = (): boolean =>
        record.role === 'legacy' ||
        (!isUnchanged(saved?.stamps[file] ?? null, now) &&
          disk.registry.coWriter(ledger, file, now) !== undefined)
      if (isWritable(verdict) && mayBeTorn()) ledger.update(file, { dirty: true })
      if (record.role === 'legacy' && verdict === 'created')
        for (const parent of parentsOf(record.path)) ledger.directories.add(join(record.root, parent))
      const isInherited = verdict === 'adopted' && isUnchanged(ledger.inherited.get(file) ?? null, now)
      ledger.update(file, { role: verdict, id: now.id })
      if (isInherited) ledger.update(file, { role: 'created', inherited: true })
    }
  }
  ledger.inherited.clear()
  ledger.placed = true
  ledger.justLoaded = false
  await ledger.commit()
}

/**
 * True for a preexisting file that an earlier inspection accepted as read-only data and that is unchanged.
 */
function isUnchangedAdoptedFile(
  {
    record,
    lengthBytes,
    saved,
    now,
    evidence,
  }: Pick<FileFacts, 'record' | 'lengthBytes' | 'saved' | 'now' | 'evidence'>,
  { recheck }: InspectOptions,
): boolean {
  const matches = now.sizeBytes === BigInt(lengthBytes) && !evidence.differs
  return record.role === 'adopted' && recheck !== true && matches && isUnchanged(saved, now)
}

function ownsPartsFile({ ledger, saved }: TorrentData, now: FileState): boolean {
  const { role, id } = ledger.files[ledger.partsFile]!
  if (now.symlink || role === 'none') return false
  return role === 'legacy' || hasId(now, id) || now.mtimeNs === saved?.stamps[ledger.partsFile]?.mtimeNs
}

/** True if the file was published or held verified pieces, so that its absence means that data was lost. */
function heldVerifiedData({ layout, ledger, saved }: TorrentData, file: number): boolean {
  if (file === ledger.partsFile) return false
  if (ledger.files[file]!.role === 'published') return true
  const pieces = layout.piecesOf(file)
  if (pieces === null || saved === null) return false
  for (let piece = pieces.first; piece <= pieces.last; piece++) if (hasBit(saved.have, piece)) return true
  return false
}

async function hashChangedPieces(
  { layout, disk, verifier, saved, signal, progress }: TorrentData,
  files: Folder,
  states: readonly (FileState | null)[],
  { recheck, hashedSinceMs = null, needsDecision }: InspectOptions,
): Promise<Pick<Inspection, 'have' | 'hashed' | 'partial'> & { readonly failed: Map<number, string> }> {
  const trusted = recheck && saved !== null ? { ...saved, stamps: states.map(() => null) } : saved
  const { have, partial, toHash } = checkResume(layout, trusted, states)
  const hashed = new Uint8Array(bytesOfBits(layout.contents.piecesCount))
  const failed = new Map<number, string>()
  if (
    hashedSinceMs !== null &&
    states.every((now) => now === null || now.ctimeNs < fileTimeOf(hashedSinceMs))
  ) {
    for (const piece of toHash) setBit(have, piece)
    return { have, hashed, partial, failed }
  }
  const pieces =
    needsDecision === undefined ? toHash : toHash.filter((piece) => layout.filesOf(piece).some(needsDecision))
  let count = 0
  const onHash = (piece: number, hash: Uint8Array | null): void => {
    if (verifier.matches(piece, hash)) {
      setBit(have, piece)
      setBit(hashed, piece)
      partial.delete(piece)
    } else if (hash !== null) failed.set(piece, hash.toBase64())
    progress(++count, pieces.length)
  }
  await hashPieces({
    files,
    pool: disk.hashPool,
    pieces,
    hashKind: verifier.hashKind,
    signal,
    onHashed: onHash,
  })
  signal.throwIfAborted()
  return { have, hashed, partial, failed }
}

/**
 * Collects, for each existing file of the torrent, the facts from which `decide` determines its ownership.
 */
async function gatherFacts(
  data: TorrentData,
  reader: EvidenceReader,
  states: readonly (FileState | null)[],
  options: InspectOptions,
): Promise<Map<number, FileFacts>> {
  const { layout, ledger, disk, saved } = data
  const facts = new Map<number, FileFacts>()
  /** Incomplete files that the agent may write to, unless another torrent uses them. */
  const candidates = new Map<number, FileState>()
  for (const [file, { lengthBytes }] of layout.contents.files.entries()) {
    const now = states[file]!
    if (now === null) continue
    const stamp = saved?.stamps[file] ?? null
    const summary = await reader.evidenceFor(file, false)
    const record = ledger.files[file]!
    const known = { record, lengthBytes, saved: stamp, now, evidence: summary }
    const isSettled =
      (isWritable(record.role) && isUnchanged(stamp, now)) || isUnchangedAdoptedFile(known, options)
    const read = !isSettled && record.role !== 'published' && options.needsDecision?.(file) !== false
    const evidence = read && summary.incomplete ? await reader.evidenceFor(file, true) : summary
    facts.set(file, {
      ...known,
      record: effectiveRecord(data, file, now, evidence),
      evidence,
      exclusive: false,
      related: false,
      reserved: ledger.justLoaded,
      overwrite: options.overwrite === true,
    })
    const isComplete = !evidence.incomplete && now.sizeBytes === BigInt(lengthBytes)
    // Links are never written, because a write would also change the file under its other names.
    const isPlain = !now.symlink && now.links === 1n && (now.mode & 0o222) !== 0
    if (read && !isComplete && isPlain) candidates.set(file, now)
  }
  markOldVersionDownloadsAsCreated(facts, data.history)
  const users = await disk.registry.usersOf(ledger, candidates)
  const paths = new Paths(ledger, disk.registry)
  for (const file of candidates.keys())
    if (!users.has(file) && (await paths.mayWrite(ledger.files[file]!)))
      facts.set(file, { ...facts.get(file)!, exclusive: true })
  return facts
}

/** Gives the role `created` to the `legacy` files in `facts` that an earlier version downloaded. */
function markOldVersionDownloadsAsCreated(
  facts: Map<number, FileFacts>,
  history: LegacyHistory | null,
): void {
  const legacy = [...facts]
    .filter(([, { record }]) => record.role === 'legacy')
    .map(([file, { now, evidence }]) => ({ file, now, evidence }))
  const created = history === null ? null : legacyDownloads(legacy, history)
  for (const { file, now } of legacy)
    if (created?.has(file))
      facts.set(file, { ...facts.get(file)!, record: { role: 'created', id: now.id, dirty: true } })
}

/**
 * Returns the ledger record on which to base the ownership decision. If another torrent with the same data is
 * downloading into the file, its record is used, so that both can write to the file.
 */
function effectiveRecord(
  data: TorrentData,
  file: number,
  now: FileState,
  evidence: FileFacts['evidence'],
): FileFacts['record'] {
  const { ledger, disk } = data
  const record = ledger.files[file]!
  if (record.role === 'legacy') return record
  // Another torrent may have written to the file before it transferred the ownership, so mark it as dirty.
  if (isWritable(record.role) && isUnchanged(ledger.inherited.get(file) ?? null, now))
    return { ...record, dirty: true }
  const joinsWriters = isWritable(record.role) || (evidence.incomplete && record.role !== 'published')
  const mayHaveCoWriter = joinsWriters && !isUnchanged(data.saved?.stamps[file] ?? null, now)
  const coWriter = mayHaveCoWriter ? disk.registry.coWriter(ledger, file, now) : undefined
  return coWriter === undefined ? record : { ...coWriter.files[file]!, dirty: true }
}
