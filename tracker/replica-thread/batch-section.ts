// Validates the structure of a section: one member's encoded batch of changes. The leader runs this before
// appending another member's bytes to the log, because every member will have to apply them. The contents of
// changes are validated later, deterministically, when they are applied.

import {
  BATCH_PART_HEADER_WORDS,
  MEMBER_BATCH_HEADER_WORDS,
  PART_TYPE_PEER_CHANGES,
  PART_TYPE_PEER_REFRESHES,
  PART_TYPE_PUBLICATIONS,
} from '../swarm/entries/entry.ts'
import { areValidPackedRefreshes } from '../swarm/entries/refreshes.ts'
import { loggedRecordWordCount } from '../swarm/table/change.ts'
import { publicationRecordWordCount } from '../swarm/table/publications.ts'

/**
 * Validates a member's encoded batch of changes (`section`), and that it has the given member ID, incarnation
 * (process start count) and batch number. Returns the problem, or null if there is none.
 */
export function findBatchFormatError(
  section: Uint8Array,
  member: number,
  incarnation: number,
  number: number,
): string | null {
  const words = section.length >>> 2
  if (section.length % 4 !== 0 || words < MEMBER_BATCH_HEADER_WORDS)
    return 'the batch is shorter than its header, or its length is not a multiple of 4 bytes'
  const view = new DataView(section.buffer, section.byteOffset, section.byteLength)
  const word = (at: number): number => view.getInt32(at * 4, true)
  if ((word(0) >>> 0) + word(1) * 2 ** 32 !== member) return 'wrong member ID'
  if (word(2) !== incarnation || word(3) !== (number | 0)) return 'wrong incarnation or batch number'
  if (word(4) !== words) return 'the batch length does not match its header'
  let at = MEMBER_BATCH_HEADER_WORDS
  for (let part = word(5); part > 0; part--) {
    if (at + BATCH_PART_HEADER_WORDS > words) return 'the batch has fewer parts than its header declares'
    const end = at + BATCH_PART_HEADER_WORDS + word(at + 3)
    if (word(at + 3) < 0 || end > words) return 'a part extends past the end of the batch'
    const error = findBatchPartError(section, word, at, end)
    if (error !== null) return error
    at = end
  }
  if (word(5) < 0) return 'the batch header declares a negative number of parts'
  return at === words ? null : 'the batch has extra data after its last part'
}

/**
 * Validates one part of a batch, in the 32-bit words [part, end): a header, then peer refreshes, swarm table
 * changes or torrent publications. Returns the problem, or null if there is none.
 */
function findBatchPartError(
  section: Uint8Array,
  word: (at: number) => number,
  part: number,
  end: number,
): string | null {
  const what = word(part) >>> 16
  const count = word(part + 2)
  let at = part + BATCH_PART_HEADER_WORDS
  if (what === PART_TYPE_PEER_REFRESHES)
    return areValidPackedRefreshes(section.subarray(at * 4, end * 4), count)
      ? null
      : 'the declared number of peer refreshes does not match the data'
  if (what !== PART_TYPE_PEER_CHANGES && what !== PART_TYPE_PUBLICATIONS)
    return 'the batch has a part of an unknown type'
  const wordsOf = what === PART_TYPE_PEER_CHANGES ? loggedRecordWordCount : publicationRecordWordCount
  for (let i = 0; i < count; i++) {
    if (at >= end) return 'a part of the batch has fewer changes than it declares'
    at += wordsOf(word(at))
  }
  return at === end && count >= 0 ? null : 'the declared number of changes does not match the data'
}
