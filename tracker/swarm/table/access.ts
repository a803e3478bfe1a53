// The replicated allow and deny lists of info_hashes. Both share one open-addressing hash table with 6 words
// per entry (info_hash and flags), guarded by a seqlock. A denied info_hash is always rejected. While the
// allow list is active, any info_hash that is not on it is rejected too. access/file.ts loads the lists from
// files.

import { accessSlots, C_ACCESS } from './layout.ts'
import { bufferNumber, type Store } from './store.ts'

export const ALLOW = 1
export const DENY = 2
export type AccessList = typeof ALLOW | typeof DENY
/**
 * Marks a slot as occupied. An entry that was removed from both lists keeps its slot until the table is
 * rebuilt.
 */
const USED = 4

/**
 * Control words at C_ACCESS: the seqlock sequence, the bit mask of active lists, the entry counts (allow,
 * deny), the revisions (allow, deny), and the number of occupied slots.
 */
const SEQUENCE = C_ACCESS
const ACTIVE = C_ACCESS + 1
const ENTRIES = C_ACCESS + 1 // + list
const REVISION = C_ACCESS + 3 // + list
const TAKEN = C_ACCESS + 6
const WORDS = 6
/**
 * Maximum number of read attempts during a concurrent change. It far outlasts a change of the largest list.
 */
const MAX_READ_TRIES = 1 << 24

export type AccessOperation = 'replace' | 'add' | 'remove' | 'off'

/** True if the lists allow the info_hash at words[at]. */
export function allowed(store: Store, words: Int32Array, at: number): boolean {
  if (store.control[ACTIVE] === 0) return true
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(store.control, SEQUENCE)
    if ((sequence & 1) === 1) continue
    const i = find(store, words, at)
    const flags = i < 0 ? 0 : store.access[i + 5]!
    if (Atomics.load(store.control, SEQUENCE) !== sequence) continue
    if ((flags & DENY) !== 0) return false
    return (store.control[ACTIVE]! & ALLOW) === 0 || (flags & ALLOW) !== 0
  }
  return true // The change outlasted our retries. The state machine checks again.
}

/** True if the allow list is active and permits the info_hash at words[at]. */
export const onAllowList = (store: Store, words: Int32Array, at: number): boolean =>
  (store.control[ACTIVE]! & ALLOW) !== 0 && allowed(store, words, at)

export const accessState = (store: Store, list: AccessList) => ({
  active: (store.control[ACTIVE]! & list) !== 0,
  entries: store.control[ENTRIES + list]!,
  revision: store.control[REVISION + list]! >>> 0,
})

/**
 * Returns copies of all 20-byte info_hashes on a list. The result is consistent only on the replica thread.
 */
export function accessEntries(store: Store, list: AccessList): Uint8Array[] {
  const out: Uint8Array[] = []
  const bytes = new Uint8Array(store.buffers.access)
  for (let i = 0; i < store.access.length; i += WORDS)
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
  const now = store.control[REVISION + list]! >>> 0
  if (revision !== 0 && revision <= now) return false
  const adding = operation === 'replace' || operation === 'add' ? hashes.length / 5 : 0
  const limit = store.buffers.limits.access
  if (entriesAfter(store, list, operation) + adding > limit) return false
  Atomics.add(store.control, SEQUENCE, 1)
  if (operation === 'replace' || operation === 'off' || store.control[TAKEN]! + adding > limit)
    rebuild(store, operation === 'replace' || operation === 'off' ? list : 0)
  for (let at = 0; at < hashes.length; at += 5)
    if (operation === 'remove') setFlag(store, list, hashes, at, false)
    else if (operation !== 'off') setFlag(store, list, hashes, at, true)
  const active = store.control[ACTIVE]!
  store.control[ACTIVE] =
    operation === 'off'
      ? active & ~list
      : operation === 'remove' && list === DENY && store.control[ENTRIES + DENY] === 0
        ? active & ~DENY
        : active | list
  store.control[REVISION + list] = revision === 0 ? now + 1 : revision
  Atomics.add(store.control, SEQUENCE, 1)
  return true
}

function entriesAfter(store: Store, list: AccessList, operation: AccessOperation): number {
  const other = store.control[ENTRIES + (list === ALLOW ? DENY : ALLOW)]!
  return operation === 'replace' || operation === 'off' ? other : other + store.control[ENTRIES + list]!
}

/**
 * Rebuilds the table after the hash function has changed. `whileLocked` runs inside the same seqlock section
 * and activates the new function.
 */
export function rehashAccessTable(store: Store, whileLocked: () => void): void {
  Atomics.add(store.control, SEQUENCE, 1)
  if (store.control[TAKEN] !== 0) rebuild(store, 0)
  whileLocked()
  Atomics.add(store.control, SEQUENCE, 1)
}

/** Rebuilds the table, dropping the list `without` (0 keeps both) and all entries that are on no list. */
function rebuild(store: Store, without: number): void {
  const kept: number[] = []
  for (let i = 0; i < store.access.length; i += WORDS) {
    const flags = store.access[i + 5]! & (ALLOW | DENY) & ~without
    if (flags !== 0) kept.push(...store.access.subarray(i, i + 5), flags)
  }
  copyOnWrite(store, 0, store.access.length)
  store.access.fill(0)
  store.control[TAKEN] = 0
  if (without !== 0) store.control[ENTRIES + without] = 0
  for (let i = 0; i < kept.length; i += WORDS) {
    const at = insertEntry(store, kept, i)
    store.access[at + 5] = kept[i + 5]! | USED
  }
}

function setFlag(store: Store, list: AccessList, hashes: Int32Array, at: number, on: boolean): void {
  let i = find(store, hashes, at)
  if (i < 0) {
    if (!on) return
    i = insertEntry(store, hashes, at)
  }
  const flags = store.access[i + 5]!
  if (((flags & list) !== 0) === on) return
  copyOnWrite(store, i, WORDS)
  store.access[i + 5] = (on ? flags | list : flags & ~list) | USED
  store.control[ENTRIES + list]! += on ? 1 : -1
}

/** Inserts an entry without flags and returns its offset. */
function insertEntry(store: Store, hash: ArrayLike<number>, at: number): number {
  const slots = accessSlots(store.buffers.limits.access)
  const words = Int32Array.from({ length: 5 }, (_, j) => hash[at + j]!)
  let slot = store.hashOf(words, 0) & (slots - 1)
  while (store.access[slot * WORDS + 5] !== 0) slot = (slot + 1) & (slots - 1)
  copyOnWrite(store, slot * WORDS, WORDS)
  store.access.set(words, slot * WORDS)
  store.control[TAKEN]!++
  return slot * WORDS
}

function find(store: Store, words: Int32Array, at: number): number {
  const slots = accessSlots(store.buffers.limits.access)
  let slot = store.hashOf(words, at) & (slots - 1)
  for (let n = 0; n < slots; n++, slot = (slot + 1) & (slots - 1)) {
    const i = slot * WORDS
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
