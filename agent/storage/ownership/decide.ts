// Decides what a torrent may do with the file that it finds at one of its paths. This module is pure; the
// facts come from inspect.ts.

import {
  type FileStamp,
  type FileState,
  fileTimeOf,
  hasId,
  isUnchanged,
  sameSizeAndTime,
} from '../fs/file-state.ts'
import { type FileRecord, isWritable, type Role } from '../guard/ledger.ts'

/** What the pieces that overlap a file reveal about it. */
export type Evidence = {
  /** At least one piece passes its hash check. */
  verified: boolean
  /** At least one piece does not pass, possibly because of another file. */
  incomplete: boolean
  /** A piece that lies entirely within this file fails. */
  differs: boolean
  /** A piece that passed at the last save no longer does. `proven` means that no other file explains it. */
  lost: 'no' | 'maybe' | 'proven'
  /** All pieces passed at the last save, so the agent has had no reason to write the file since. */
  wasComplete: boolean
  /** A failing piece has bytes other than zero in this file. */
  nonzero: boolean
  /** Such a piece was not a partial piece at the last save. */
  unrecorded: boolean
  /** Such a piece cannot be the result of an interrupted write. */
  foreign: boolean
}

export type FileFacts = {
  readonly record: Pick<FileRecord, 'role' | 'id' | 'dirty'>
  /** The file's length in the torrent. */
  readonly lengthBytes: number
  /** The file at the last save of the resume data, or null if that is not known. */
  readonly saved: FileStamp | null
  readonly now: FileState
  readonly evidence: Evidence
  /**
   * The file is a plain, writable file with one name in an allowed directory, and no other torrent uses it.
   */
  readonly exclusive: boolean
  /** Some piece of the torrent passes in the existing files. */
  readonly related: boolean
  /** The previous process had reserved the path for this torrent, and may have crashed. */
  readonly reserved: boolean
  /** The user allows the agent to overwrite existing files. */
  readonly overwrite: boolean
}

/**
 * The file's role, or one of two errors. `conflict`: the torrent must continue under another name. `changed`:
 * a published file no longer has the torrent's data.
 */
export type Decision = Exclude<Role, 'none' | 'legacy'> | 'conflict' | 'changed'

export function decide(facts: FileFacts): Decision {
  const { record, now, evidence, exclusive } = facts
  const length = BigInt(facts.lengthBytes)
  const complete = now.sizeBytes === length && !evidence.incomplete
  if (record.role === 'published') return complete ? 'published' : 'changed'
  if (isStillOwned(facts)) return record.role as Decision
  // A crash between the creation of a file and its ledger record leaves an empty file. If the file is
  // downloaded for a second time, the record still describes its deleted predecessor.
  const isOutdated = record.id !== undefined && !hasId(now, record.id) && facts.saved === null
  const isUnrecorded =
    (record.role === 'none' || isOutdated) && facts.reserved && now.sizeBytes === 0n && !now.symlink
  if (complete) return isUnrecorded ? 'created' : 'adopted'
  if (facts.overwrite && exclusive) return record.role === 'created' ? 'created' : 'overwrite'
  if (now.sizeBytes > length) return 'conflict'
  if (isUnrecorded && exclusive) return 'created'
  const looksLikeDownload = facts.related || now.sizeBytes === length
  // An earlier version may have been resuming the file. Its partial pieces are then the agent's own.
  const wasResumed = record.role === 'legacy' && isUnchanged(facts.saved, now) && !evidence.unrecorded
  if ((!evidence.nonzero || wasResumed) && looksLikeDownload && exclusive) return 'resumed'
  // Only pieces that it shares with other files fail. Downloaded data is compared with it, never written.
  return now.sizeBytes === length && !evidence.differs ? 'adopted' : 'conflict'
}

/** True if the file is still the one that the agent was writing, and holds no data from another program. */
function isStillOwned({ record, saved, now, evidence, lengthBytes }: FileFacts): boolean {
  if (!isWritable(record.role) || now.symlink || now.sizeBytes > BigInt(lengthBytes)) return false
  if (isUnchanged(saved, now)) return true
  const untouched = sameSizeAndTime(saved, now)
  if (!untouched && !hasId(now, record.id)) return false
  if (!untouched && (!record.dirty || evidence.wasComplete))
    return evidence.lost === 'no' && !evidence.unrecorded && !evidence.foreign
  // A crash, a remount or a change of permissions. The file may hold writes that were never recorded.
  return evidence.lost !== 'proven' && (record.role === 'overwrite' || !evidence.foreign)
}

/** A torrent's history, from the state files of a version that had no ledger. */
export type LegacyHistory = {
  /** Milliseconds since the Unix epoch. */
  readonly addedAt: number
  readonly downloadedBytes: number
}

/** An existing file of a torrent that a version without a ledger added. */
export type LegacyFile = { readonly file: number; readonly now: FileState; readonly evidence: Evidence }

/**
 * Returns the indexes of the files that a version without a ledger created. Such a file was created and
 * modified after the torrent was added, and holds only data that a download can leave. The complete ones
 * count only if the torrent has downloaded enough bytes for all of them; otherwise the user may have copied
 * them there.
 */
export function legacyDownloads(files: readonly LegacyFile[], history: LegacyHistory): Set<number> {
  const addedNs = fileTimeOf(history.addedAt)
  const newer = files.filter(
    ({ now, evidence }) =>
      now.mtimeNs >= addedNs &&
      (now.createdNs === 0n || now.createdNs >= addedNs) &&
      (evidence.verified || !evidence.unrecorded),
  )
  let completeBytes = 0
  for (const { now, evidence } of newer) if (!evidence.incomplete) completeBytes += Number(now.sizeBytes)
  const downloaded = history.downloadedBytes > 0 && history.downloadedBytes >= completeBytes
  return new Set(newer.filter(({ evidence }) => evidence.incomplete || downloaded).map(({ file }) => file))
}
