// The replicated allow and deny lists of info_hashes. Both share one open-addressing hash table with 6 words
// per entry (info_hash and flags), guarded by a seqlock. A denied info_hash is always rejected. While the
// allow list is active, any info_hash that is not on it is rejected too. access/file.ts loads the lists from
// files.

import { accessSlotCount, CTRL_ACCESS_LISTS_OFFSET } from './layout.ts'
import { bufferIndexOf, type Store } from './store.ts'

export const ALLOW_LIST = 1
export const DENY_LIST = 2
export type AccessList = typeof ALLOW_LIST | typeof DENY_LIST
/**
 * Marks a slot as occupied. An entry that was removed from both lists keeps its slot until the table is
 * rebuilt.
 */
const SLOT_USED_FLAG = 4

/**
 * Offsets of the access lists' state in the table's control block, in order: the seqlock sequence, the bit
 * mask of active lists, the entry counts (allow, deny), the revisions (allow, deny), and the number of
 * occupied slots.
 */
const SEQLOCK_OFFSET = CTRL_ACCESS_LISTS_OFFSET
const ACTIVE_LISTS_MASK_OFFSET = CTRL_ACCESS_LISTS_OFFSET + 1
const ENTRY_COUNTS_BASE_OFFSET = CTRL_ACCESS_LISTS_OFFSET + 1 // + list
const REVISIONS_BASE_OFFSET = CTRL_ACCESS_LISTS_OFFSET + 3 // + list
const USED_SLOT_COUNT_OFFSET = CTRL_ACCESS_LISTS_OFFSET + 6
const WORDS_PER_SLOT = 6
/**
 * Maximum number of attempts to read the access lists while they are being changed. These attempts take far
 * longer than a change of the largest list.
 */
const MAX_READ_TRIES = 1 << 24

export type AccessOperation = 'replace' | 'add' | 'remove' | 'off'

/** True if the lists allow the info_hash at words[at]. */
export function isTorrentAllowed(store: Store, words: Int32Array, at: number): boolean {
  if (store.controlWords[ACTIVE_LISTS_MASK_OFFSET] === 0) return true
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(store.controlWords, SEQLOCK_OFFSET)
    if ((sequence & 1) === 1) continue
    const i = findSlot(store, words, at)
    const flags = i < 0 ? 0 : store.accessListSlots[i + 5]!
    if (Atomics.load(store.controlWords, SEQLOCK_OFFSET) !== sequence) continue
    if ((flags & DENY_LIST) !== 0) return false
    return (store.controlWords[ACTIVE_LISTS_MASK_OFFSET]! & ALLOW_LIST) === 0 || (flags & ALLOW_LIST) !== 0
  }
  return true // The lists kept changing. The state machine checks them again at commit.
}

export const accessListStatus = (store: Store, list: AccessList) => ({
  active: (store.controlWords[ACTIVE_LISTS_MASK_OFFSET]! & list) !== 0,
  entries: store.controlWords[ENTRY_COUNTS_BASE_OFFSET + list]!,
  revision: store.controlWords[REVISIONS_BASE_OFFSET + list]! >>> 0,
})

/**
 * Returns copies of all 20-byte info_hashes on a list. The result is consistent only on the replica thread.
 */
export function listedInfoHashes(store: Store, list: AccessList): Uint8Array[] {
  const out: Uint8Array[] = []
  const bytes = new Uint8Array(store.buffers.accessListSlots)
  for (let i = 0; i < store.accessListSlots.length; i += WORDS_PER_SLOT)
    if ((store.accessListSlots[i + 5]! & list) !== 0) out.push(bytes.slice(i * 4, i * 4 + 20))
  return out
}

/**
 * Changes one list. Call on the replica thread. `hashes` holds five words per info_hash. Revision 0 means the
 * next revision. Returns false without a change if `revision` is not newer than the list's, or if the table
 * would exceed its limit.
 */
export function changeAccessList(
  store: Store,
  list: AccessList,
  operation: AccessOperation,
  revision: number,
  hashes: Int32Array,
): boolean {
  const now = store.controlWords[REVISIONS_BASE_OFFSET + list]! >>> 0
  if (revision !== 0 && revision <= now) return false
  const adding = operation === 'replace' || operation === 'add' ? hashes.length / 5 : 0
  const limit = store.buffers.limits.access
  if (countKeptEntries(store, list, operation) + adding > limit) return false
  Atomics.add(store.controlWords, SEQLOCK_OFFSET, 1)
  if (
    operation === 'replace' ||
    operation === 'off' ||
    store.controlWords[USED_SLOT_COUNT_OFFSET]! + adding > limit
  )
    rebuildAccessTable(store, operation === 'replace' || operation === 'off' ? list : 0)
  for (let at = 0; at < hashes.length; at += 5)
    if (operation === 'remove') setListMembership(store, list, hashes, at, false)
    else if (operation !== 'off') setListMembership(store, list, hashes, at, true)
  const active = store.controlWords[ACTIVE_LISTS_MASK_OFFSET]!
  store.controlWords[ACTIVE_LISTS_MASK_OFFSET] =
    operation === 'off'
      ? active & ~list
      : operation === 'remove' &&
          list === DENY_LIST &&
          store.controlWords[ENTRY_COUNTS_BASE_OFFSET + DENY_LIST] === 0
        ? active & ~DENY_LIST
        : active | list
  store.controlWords[REVISIONS_BASE_OFFSET + list] = revision === 0 ? now + 1 : revision
  Atomics.add(store.controlWords, SEQLOCK_OFFSET, 1)
  return true
}

function countKeptEntries(store: Store, list: AccessList, operation: AccessOperation): number {
  const other = store.controlWords[ENTRY_COUNTS_BASE_OFFSET + (list === ALLOW_LIST ? DENY_LIST : ALLOW_LIST)]!
  return operation === 'replace' || operation === 'off'
    ? other
    : other + store.controlWords[ENTRY_COUNTS_BASE_OFFSET + list]!
}

/**
 * Rebuilds the access hash table without the entries that are on no list. `without` is a list to empty, or 0
 * for none.
 */
function rebuildAccessTable(store: Store, without: number): void {
  const kept: number[] = []
  for (let i = 0; i < store.accessListSlots.length; i += WORDS_PER_SLOT) {
    const flags = store.accessListSlots[i + 5]! & (ALLOW_LIST | DENY_LIST) & ~without
    if (flags !== 0) kept.push(...store.accessListSlots.subarray(i, i + 5), flags)
  }
  copySlotsBeforeWrite(store, 0, store.accessListSlots.length)
  store.accessListSlots.fill(0)
  store.controlWords[USED_SLOT_COUNT_OFFSET] = 0
  if (without !== 0) store.controlWords[ENTRY_COUNTS_BASE_OFFSET + without] = 0
  for (let i = 0; i < kept.length; i += WORDS_PER_SLOT) {
    const at = insertEntry(store, kept, i)
    store.accessListSlots[at + 5] = kept[i + 5]! | SLOT_USED_FLAG
  }
}

function setListMembership(
  store: Store,
  list: AccessList,
  hashes: Int32Array,
  at: number,
  on: boolean,
): void {
  let i = findSlot(store, hashes, at)
  if (i < 0) {
    if (!on) return
    i = insertEntry(store, hashes, at)
  }
  const flags = store.accessListSlots[i + 5]!
  if (((flags & list) !== 0) === on) return
  copySlotsBeforeWrite(store, i, WORDS_PER_SLOT)
  store.accessListSlots[i + 5] = (on ? flags | list : flags & ~list) | SLOT_USED_FLAG
  store.controlWords[ENTRY_COUNTS_BASE_OFFSET + list]! += on ? 1 : -1
}

/** Inserts an info_hash that is on neither list yet and returns the word offset of its slot. */
function insertEntry(store: Store, hash: ArrayLike<number>, at: number): number {
  const slots = accessSlotCount(store.buffers.limits.access)
  const words = Int32Array.from({ length: 5 }, (_, j) => hash[at + j]!)
  let slot = store.hashInfoHash(words, 0) & (slots - 1)
  while (store.accessListSlots[slot * WORDS_PER_SLOT + 5] !== 0) slot = (slot + 1) & (slots - 1)
  copySlotsBeforeWrite(store, slot * WORDS_PER_SLOT, WORDS_PER_SLOT)
  store.accessListSlots.set(words, slot * WORDS_PER_SLOT)
  store.controlWords[USED_SLOT_COUNT_OFFSET]!++
  return slot * WORDS_PER_SLOT
}

function findSlot(store: Store, words: Int32Array, at: number): number {
  const slots = accessSlotCount(store.buffers.limits.access)
  let slot = store.hashInfoHash(words, at) & (slots - 1)
  for (let n = 0; n < slots; n++, slot = (slot + 1) & (slots - 1)) {
    const i = slot * WORDS_PER_SLOT
    if (store.accessListSlots[i + 5] === 0) return -1
    let j = 0
    while (j < 5 && store.accessListSlots[i + j] === words[at + j]) j++
    if (j === 5) return i
  }
  return -1
}

function copySlotsBeforeWrite(store: Store, from: number, count: number): void {
  if (store.cow.isSnapshotActive)
    store.cow.copyBeforeWrite(bufferIndexOf('accessListSlots'), from * 4, (from + count) * 4)
}
