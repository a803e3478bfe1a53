// The replicated allow and deny lists of info_hashes. Both share one open-addressing hash table with 6 words
// per entry (info_hash and flags), guarded by a seqlock. A denied info_hash is always rejected. While the
// allow list is active, any info_hash that is not on it is rejected too. access/file.ts loads the lists from
// files.

import { accessSlotCount, C_ACCESS } from './layout.ts'
import { bufferNumber, type Store } from './store.ts'

export const ALLOW = 1
export const DENY = 2
export type AccessList = typeof ALLOW | typeof DENY
/**
 * Marks a slot as occupied. An entry that was removed from both lists keeps its slot until the table is
 * rebuilt.
 */
const SLOT_USED_FLAG = 4

/**
 * Control words at C_ACCESS: the seqlock sequence, the bit mask of active lists, the entry counts (allow,
 * deny), the revisions (allow, deny), and the number of occupied slots.
 */
const SEQUENCE_WORD = C_ACCESS
const ACTIVE_LISTS_WORD = C_ACCESS + 1
const ENTRY_COUNT_WORD = C_ACCESS + 1 // + list
const REVISION_WORD = C_ACCESS + 3 // + list
const USED_SLOT_COUNT_WORD = C_ACCESS + 6
const SLOT_WORDS = 6
/**
 * Maximum number of attempts to read the access lists while they are being changed. These attempts take far
 * longer than a change of the largest list.
 */
const MAX_READ_TRIES = 1 << 24

export type AccessOperation = 'replace' | 'add' | 'remove' | 'off'

/** True if the lists allow the info_hash at words[at]. */
export function isTorrentAllowed(store: Store, words: Int32Array, at: number): boolean {
  if (store.control[ACTIVE_LISTS_WORD] === 0) return true
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(store.control, SEQUENCE_WORD)
    if ((sequence & 1) === 1) continue
    const i = findSlot(store, words, at)
    const flags = i < 0 ? 0 : store.access[i + 5]!
    if (Atomics.load(store.control, SEQUENCE_WORD) !== sequence) continue
    if ((flags & DENY) !== 0) return false
    return (store.control[ACTIVE_LISTS_WORD]! & ALLOW) === 0 || (flags & ALLOW) !== 0
  }
  return true // The change outlasted our retries. The state machine checks again.
}

/** True if the allow list is active and permits the info_hash at words[at]. */
export const isOnAllowList = (store: Store, words: Int32Array, at: number): boolean =>
  (store.control[ACTIVE_LISTS_WORD]! & ALLOW) !== 0 && isTorrentAllowed(store, words, at)

export const accessState = (store: Store, list: AccessList) => ({
  active: (store.control[ACTIVE_LISTS_WORD]! & list) !== 0,
  entries: store.control[ENTRY_COUNT_WORD + list]!,
  revision: store.control[REVISION_WORD + list]! >>> 0,
})

/**
 * Returns copies of all 20-byte info_hashes on a list. The result is consistent only on the replica thread.
 */
export function accessEntries(store: Store, list: AccessList): Uint8Array[] {
  const out: Uint8Array[] = []
  const bytes = new Uint8Array(store.buffers.access)
  for (let i = 0; i < store.access.length; i += SLOT_WORDS)
    if ((store.access[i + 5]! & list) !== 0) out.push(bytes.slice(i * 4, i * 4 + 20))
  return out
}

/**
 * Changes one list. Call on the replica thread. `hashes` holds five words per info_hash. Revision 0 means the
 * next revision. Returns false without a change if `revision` is not newer than the list's, or if the table
 * would exceed its limit.
 */
export function changeAccess(
  store: Store,
  list: AccessList,
  operation: AccessOperation,
  revision: number,
  hashes: Int32Array,
): boolean {
  const now = store.control[REVISION_WORD + list]! >>> 0
  if (revision !== 0 && revision <= now) return false
  const adding = operation === 'replace' || operation === 'add' ? hashes.length / 5 : 0
  const limit = store.buffers.limits.access
  if (entryCountAfter(store, list, operation) + adding > limit) return false
  Atomics.add(store.control, SEQUENCE_WORD, 1)
  if (operation === 'replace' || operation === 'off' || store.control[USED_SLOT_COUNT_WORD]! + adding > limit)
    rebuildAccessTable(store, operation === 'replace' || operation === 'off' ? list : 0)
  for (let at = 0; at < hashes.length; at += 5)
    if (operation === 'remove') setFlag(store, list, hashes, at, false)
    else if (operation !== 'off') setFlag(store, list, hashes, at, true)
  const active = store.control[ACTIVE_LISTS_WORD]!
  store.control[ACTIVE_LISTS_WORD] =
    operation === 'off'
      ? active & ~list
      : operation === 'remove' && list === DENY && store.control[ENTRY_COUNT_WORD + DENY] === 0
        ? active & ~DENY
        : active | list
  store.control[REVISION_WORD + list] = revision === 0 ? now + 1 : revision
  Atomics.add(store.control, SEQUENCE_WORD, 1)
  return true
}

function entryCountAfter(store: Store, list: AccessList, operation: AccessOperation): number {
  const other = store.control[ENTRY_COUNT_WORD + (list === ALLOW ? DENY : ALLOW)]!
  return operation === 'replace' || operation === 'off'
    ? other
    : other + store.control[ENTRY_COUNT_WORD + list]!
}

/**
 * Rebuilds the access table after the hash function has changed. `whileLocked` runs before the seqlock is
 * released and activates the new hash function.
 */
export function rehashAccessTable(store: Store, whileLocked: () => void): void {
  Atomics.add(store.control, SEQUENCE_WORD, 1)
  if (store.control[USED_SLOT_COUNT_WORD] !== 0) rebuildAccessTable(store, 0)
  whileLocked()
  Atomics.add(store.control, SEQUENCE_WORD, 1)
}

/** Rebuilds the table, dropping the list `without` (0 keeps both) and all entries that are on no list. */
function rebuildAccessTable(store: Store, without: number): void {
  const kept: number[] = []
  for (let i = 0; i < store.access.length; i += SLOT_WORDS) {
    const flags = store.access[i + 5]! & (ALLOW | DENY) & ~without
    if (flags !== 0) kept.push(...store.access.subarray(i, i + 5), flags)
  }
  copyOnWrite(store, 0, store.access.length)
  store.access.fill(0)
  store.control[USED_SLOT_COUNT_WORD] = 0
  if (without !== 0) store.control[ENTRY_COUNT_WORD + without] = 0
  for (let i = 0; i < kept.length; i += SLOT_WORDS) {
    const at = insertEntry(store, kept, i)
    store.access[at + 5] = kept[i + 5]! | SLOT_USED_FLAG
  }
}

function setFlag(store: Store, list: AccessList, hashes: Int32Array, at: number, on: boolean): void {
  let i = findSlot(store, hashes, at)
  if (i < 0) {
    if (!on) return
    i = insertEntry(store, hashes, at)
  }
  const flags = store.access[i + 5]!
  if (((flags & list) !== 0) === on) return
  copyOnWrite(store, i, SLOT_WORDS)
  store.access[i + 5] = (on ? flags | list : flags & ~list) | SLOT_USED_FLAG
  store.control[ENTRY_COUNT_WORD + list]! += on ? 1 : -1
}

/** Inserts an info_hash that is on neither list yet and returns the word offset of its slot. */
function insertEntry(store: Store, hash: ArrayLike<number>, at: number): number {
  const slots = accessSlotCount(store.buffers.limits.access)
  const words = Int32Array.from({ length: 5 }, (_, j) => hash[at + j]!)
  let slot = store.hashOf(words, 0) & (slots - 1)
  while (store.access[slot * SLOT_WORDS + 5] !== 0) slot = (slot + 1) & (slots - 1)
  copyOnWrite(store, slot * SLOT_WORDS, SLOT_WORDS)
  store.access.set(words, slot * SLOT_WORDS)
  store.control[USED_SLOT_COUNT_WORD]!++
  return slot * SLOT_WORDS
}

function findSlot(store: Store, words: Int32Array, at: number): number {
  const slots = accessSlotCount(store.buffers.limits.access)
  let slot = store.hashOf(words, at) & (slots - 1)
  for (let n = 0; n < slots; n++, slot = (slot + 1) & (slots - 1)) {
    const i = slot * SLOT_WORDS
    if (store.access[i + 5] === 0) return -1
    let j = 0
    while (j < 5 && store.access[i + j] === words[at + j]) j++
    if (j === 5) return i
  }
  return -1
}

function copyOnWrite(store: Store, from: number, count: number): void {
  if (store.cow.active) store.cow.beforeWrite(bufferNumber('access'), from * 4, (from + count) * 4)
}
