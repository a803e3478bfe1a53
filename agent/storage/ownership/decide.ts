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
  /** At least one piece that overlaps the file passes its hash check. */
  verified: boolean
  /** At least one piece that overlaps the file fails its hash check, possibly because of an adjacent file. */
  incomplete: boolean
  /** A piece that lies entirely within this file fails its hash check. */
  differs: boolean
  /**
   * Whether a piece that the resume data lists as verified now fails its hash check. `proven` means that no
   * change to another file explains the failure.
   */
  lost: 'no' | 'maybe' | 'proven'
  /**
   * The resume data lists all of the file's pieces as verified, so the agent has had no reason to write it.
   */
  wasComplete: boolean
  /** A piece that fails its hash check has nonzero bytes in this file. */
  nonzero: boolean
  /** A piece with nonzero bytes fails its hash check, and the resume data does not list it as partial. */
  unrecorded: boolean
  /** A piece with nonzero bytes fails its hash check in a way that an interrupted write cannot explain. */
  foreign: boolean
}

export type FileFacts = {
  readonly record: Pick<FileRecord, 'role' | 'id' | 'dirty'>
  /** The file's length in the torrent. */
  readonly lengthBytes: number
  /** The file's size, timestamps and inode in the resume data, or null if they are not known. */
  readonly saved: FileStamp | null
  readonly now: FileState
  readonly evidence: Evidence
  /**
   * True for a writable regular file in an allowed directory that has no other hard link and that no other
   * torrent uses.
   */
  readonly exclusive: boolean
  /** True if at least one piece of the torrent passes its hash check in the existing files. */
  readonly related: boolean
  /** The previous process had reserved the path for this torrent, and may have crashed. */
  readonly reserved: boolean
  /** The user allows the agent to overwrite existing files. */
  readonly overwrite: boolean
}

/**
 * The ownership role to record for the file, or one of two errors. `conflict`: the torrent must continue
 * under another name. `changed`: a published file no longer has the torrent's data.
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
  // A version without a ledger may have been downloading into the file. The partial pieces are then its work.
  const wasResumed = record.role === 'legacy' && isUnchanged(facts.saved, now) && !evidence.unrecorded
  if ((!evidence.nonzero || wasResumed) && looksLikeDownload && exclusive) return 'resumed'
  // Adopt the file if its length is right and only pieces shared with other files fail. The agent compares
  // downloaded data with an adopted file, but never writes to it.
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
  // The metadata changed through a crash, a remount or new permissions. The file may hold writes by the agent
  // that were never recorded.
  return evidence.lost !== 'proven' && (record.role === 'overwrite' || !evidence.foreign)
}

/** A torrent's history, from the state files of a version that had no ledger. */
export type LegacyHistory = {
  /** When the torrent was added, in milliseconds since the Unix epoch. */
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
