// Validates the structure of a section: one member's encoded batch of changes. The leader runs this before
// appending another member's bytes to the log, because every member will have to apply them. The contents of
// changes are validated later, deterministically, when they are applied.

import {
  PART_CHANGES,
  PART_PUBLICATIONS,
  PART_REFRESHES,
  PART_WORDS,
  SECTION_WORDS,
} from '../../../swarm/entries/entry.ts'
import { areValidRefreshes } from '../../../swarm/entries/refreshes.ts'
import { loggedWords } from '../../../swarm/table/change.ts'
import { publicationWords } from '../../../swarm/table/publications.ts'

/**
 * Returns the reason why `section` is not a well-formed batch `number` of that member and incarnation, or
 * null if it is.
 */
export const validateSection = (
  section: Uint8Array,
  member: number,
  incarnation: number,
  number: number,
): string | null => {
  const words = section.length >>> 2
  if (section.length % 4 !== 0 || words < SECTION_WORDS) return 'the section is too short'
  const view = new DataView(section.buffer, section.byteOffset, section.byteLength)
  const word = (at: number): number => view.getInt32(at * 4, true)
  if ((word(0) >>> 0) + word(1) * 2 ** 32 !== member) return 'wrong member ID'
  if (word(2) !== incarnation || word(3) !== (number | 0)) return 'wrong incarnation or batch number'
  if (word(4) !== words) return 'wrong section length'
  let at = SECTION_WORDS
  for (let part = word(5); part > 0; part--) {
    if (at + PART_WORDS > words) return 'a part is missing'
    const end = at + PART_WORDS + word(at + 3)
    if (word(at + 3) < 0 || end > words) return 'a part is too long'
    const error = validatePart(section, word, at, end)
    if (error !== null) return error
    at = end
  }
  return at === words && word(5) >= 0 ? null : 'extra data after the last part'
}

/**
 * Returns the reason why the part in words [part, end) is malformed, or null. A part's header counts its
 * records, which are peer refreshes, swarm table changes or publications.
 */
const validatePart = (
  section: Uint8Array,
  word: (at: number) => number,
  part: number,
  end: number,
): string | null => {
  const what = word(part) >>> 16
  const count = word(part + 2)
  let at = part + PART_WORDS
  if (what === PART_REFRESHES)
    return areValidRefreshes(section.subarray(at * 4, end * 4), count)
      ? null
      : 'the refresh count does not match the data'
  if (what !== PART_CHANGES && what !== PART_PUBLICATIONS) return 'unknown part type'
  const wordsOf = what === PART_CHANGES ? loggedWords : publicationWords
  for (let i = 0; i < count; i++) {
    if (at >= end) return 'a change is missing'
    at += wordsOf(word(at))
  }
  return at === end && count >= 0 ? null : 'the change count does not match the data'
}
