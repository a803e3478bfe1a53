// Validates the structure of a section: one member's encoded batch of changes. The leader runs this before
// appending another member's bytes to the log, because every member will have to apply them. The contents of
// changes are validated later, deterministically, when they are applied.

import {
  PART_TYPE_PEER_AMOUNTS,
  PART_TYPE_PEER_CHANGES,
  PART_TYPE_PEER_REFRESHES,
  PART_TYPE_PUBLICATIONS,
  PART_TYPE_REFRESHES_WITHOUT_AMOUNTS,
} from '../swarm/entries/entry.ts'
import { areValidPackedRefreshes } from '../swarm/entries/refreshes.ts'
import { BATCH_PART, MEMBER_BATCH } from '../swarm/records/entry.ts'
import { toBytes, toWords } from '../swarm/records/record.ts'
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
  const { buffer, byteOffset, length } = section
  const words = byteOffset % 4 === 0 ? new Int32Array(buffer, byteOffset, length >>> 2) : toWords(section)
  if (length % 4 !== 0 || words.length < MEMBER_BATCH.wordCount)
    return 'the batch is shorter than its header, or its length is not a multiple of 4 bytes'
  const batch = MEMBER_BATCH.over(words)
  if (batch.member !== member) return 'wrong member ID'
  if (batch.incarnation !== incarnation || batch.number !== (number | 0))
    return 'wrong incarnation or batch number'
  if (batch.totalWords !== words.length) return 'the batch length does not match its header'
  if (batch.partCount < 0) return 'the batch header declares a negative number of parts'
  let at = MEMBER_BATCH.wordCount
  for (let left = batch.partCount; left > 0; left--) {
    const payload = at + BATCH_PART.wordCount
    if (payload > words.length) return 'the batch has fewer parts than its header declares'
    const { type, count, payloadWords } = BATCH_PART.over(words, at)
    at = payload + payloadWords
    if (payloadWords < 0 || at > words.length) return 'a part extends past the end of the batch'
    const error = findPayloadError(type, count, words.subarray(payload, at))
    if (error !== null) return error
  }
  return at === words.length ? null : 'the batch has extra data after its last part'
}

/** Validates the `count` refreshes, changes or publications of a part. Returns the problem, or null. */
function findPayloadError(type: number, count: number, payload: Int32Array): string | null {
  if (type === PART_TYPE_PEER_REFRESHES || type === PART_TYPE_REFRESHES_WITHOUT_AMOUNTS)
    return areValidPackedRefreshes(toBytes(payload), count)
      ? null
      : 'the declared number of peer refreshes does not match the data'
  if (type !== PART_TYPE_PEER_CHANGES && type !== PART_TYPE_PEER_AMOUNTS && type !== PART_TYPE_PUBLICATIONS)
    return 'the batch has a part of an unknown type'
  let at = 0
  for (let i = 0; i < count; i++) {
    if (at >= payload.length) return 'a part of the batch has fewer changes than it declares'
    at +=
      type === PART_TYPE_PUBLICATIONS
        ? publicationRecordWordCount(payload, at)
        : loggedRecordWordCount(payload[at]!)
  }
  return at === payload.length && count >= 0 ? null : 'the declared number of changes does not match the data'
}
