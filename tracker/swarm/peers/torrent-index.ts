// Write side of the torrent index, for the replica thread only. It is an open-addressing hash table with
// 2^level slots that doubles incrementally, so no single insert pays for a full resize. During a resize,
// lookups try the new table and then the old one (tracker/swarm/table/store.ts).

import {
  C_INDEX_CURSOR,
  C_INDEX_LEVEL,
  C_INDEX_OLD,
  C_INDEX_SEQUENCE,
  C_TORRENT_TOP,
  C_TORRENTS,
  T_STATE,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { bufferNumber, type Store } from '../table/store.ts'

/** Number of old slots migrated per insert. The migration finishes long before the new table is full. */
const SLOTS_MOVED_PER_INSERT = 16
/** Initial size of the index, as a power of two. */
export const INITIAL_INDEX_LEVEL = 8

const INDEX_BUFFER = bufferNumber('index')

function writeIndexSlot(store: Store, slot: number, value: number): void {
  if (store.cow.active) store.cow.beforeWrite(INDEX_BUFFER, slot * 4, slot * 4 + 4)
  Atomics.store(store.index, slot, value)
}

/**
 * Adds a torrent to the index. `entry` is its record number + 1, and the record must already hold its
 * info_hash.
 */
export function insertIndex(store: Store, entry: number): void {
  const c = store.control
  if (c[C_INDEX_OLD] === 0 && c[C_TORRENTS]! > 2 ** c[C_INDEX_LEVEL]! * 0.7) {
    Atomics.add(c, C_INDEX_SEQUENCE, 1)
    c[C_INDEX_OLD] = c[C_INDEX_LEVEL]!
    c[C_INDEX_LEVEL] = c[C_INDEX_LEVEL]! + 1
    c[C_INDEX_CURSOR] = 0
    Atomics.add(c, C_INDEX_SEQUENCE, 1)
  }
  if (c[C_INDEX_OLD] !== 0) migrateSlots(store)
  insertEntry(store, entry)
}

function insertEntry(store: Store, entry: number): void {
  const level = store.control[C_INDEX_LEVEL]!
  const base = 2 ** level
  const mask = base - 1
  let slot = store.hashOf(store.torrents, (entry - 1) * TORRENT_RECORD_WORDS) & mask
  while (store.index[base + slot] !== 0) slot = (slot + 1) & mask
  writeIndexSlot(store, base + slot, entry)
}

/**
 * Advances an index resize by copying a few entries to the new table. The old table keeps them until the
 * resize is complete.
 */
function migrateSlots(store: Store): void {
  const c = store.control
  const base = 2 ** c[C_INDEX_OLD]!
  let cursor = c[C_INDEX_CURSOR]!
  for (let n = 0; n < SLOTS_MOVED_PER_INSERT && cursor < base; n++, cursor++) {
    const entry = store.index[base + cursor]!
    if (entry > 0) insertEntry(store, entry)
  }
  c[C_INDEX_CURSOR] = cursor
  if (cursor < base) return
  Atomics.add(c, C_INDEX_SEQUENCE, 1)
  if (store.cow.active) store.cow.beforeWrite(INDEX_BUFFER, base * 4, base * 8)
  store.index.fill(0, base, base * 2)
  c[C_INDEX_OLD] = 0
  Atomics.add(c, C_INDEX_SEQUENCE, 1)
}

/**
 * Returns the part of the buffer that smaller, earlier tables used. It is all zeros and is never written
 * again.
 */
export function outgrownIndex({ control, index }: Store): Int32Array {
  return index.subarray(0, 2 ** (control[C_INDEX_OLD] || control[C_INDEX_LEVEL]!))
}

/** Removes a torrent from the index, including the old table during a resize. */
export function removeIndex(store: Store, entry: number): void {
  const c = store.control
  Atomics.add(c, C_INDEX_SEQUENCE, 1)
  if (c[C_INDEX_OLD] !== 0) {
    const base = 2 ** c[C_INDEX_OLD]!
    const slot = slotOf(store, entry, c[C_INDEX_OLD]!)
    // An empty slot would end probe sequences early. The old table is temporary, so use a tombstone.
    if (slot >= 0) writeIndexSlot(store, base + slot, -1)
  }
  const slot = slotOf(store, entry, c[C_INDEX_LEVEL]!)
  if (slot >= 0) closeGap(store, slot)
  Atomics.add(c, C_INDEX_SEQUENCE, 1)
}

function slotOf(store: Store, entry: number, level: number): number {
  const base = 2 ** level
  const mask = base - 1
  let slot = store.hashOf(store.torrents, (entry - 1) * TORRENT_RECORD_WORDS) & mask
  for (;;) {
    const found = store.index[base + slot]!
    if (found === entry) return slot
    if (found === 0) return -1
    slot = (slot + 1) & mask
  }
}

/**
 * Backward-shift deletion (Knuth, TAOCP 6.4, algorithm R), which keeps the current table free of tombstones.
 */
function closeGap(store: Store, gap: number): void {
  const base = 2 ** store.control[C_INDEX_LEVEL]!
  const mask = base - 1
  let hole = gap
  let slot = gap
  for (;;) {
    slot = (slot + 1) & mask
    const entry = store.index[base + slot]!
    if (entry === 0) break
    const homeSlot = store.hashOf(store.torrents, (entry - 1) * TORRENT_RECORD_WORDS) & mask
    if (((slot - homeSlot) & mask) >= ((slot - hole) & mask)) {
      writeIndexSlot(store, base + hole, entry)
      hole = slot
    }
  }
  writeIndexSlot(store, base + hole, 0)
}

/**
 * Builds a new index after the hash function has changed. Returns a function that installs it and runs
 * `whileLocked`, both under the index seqlock.
 */
export function rehashIndex(store: Store): (whileLocked: () => void) => void {
  const c = store.control
  const base = 2 ** c[C_INDEX_LEVEL]!
  const fresh = new Int32Array(base)
  for (let number = 0; number < c[C_TORRENT_TOP]!; number++) {
    if (store.torrents[number * TORRENT_RECORD_WORDS + T_STATE] !== 1) continue
    let slot = store.hashOf(store.torrents, number * TORRENT_RECORD_WORDS) & (base - 1)
    while (fresh[slot] !== 0) slot = (slot + 1) & (base - 1)
    fresh[slot] = number + 1
  }
  return (whileLocked) => {
    Atomics.add(c, C_INDEX_SEQUENCE, 1)
    // If a resize was in progress, clear the old table too.
    const from = c[C_INDEX_OLD] === 0 ? base : 2 ** c[C_INDEX_OLD]!
    if (store.cow.active) store.cow.beforeWrite(INDEX_BUFFER, from * 4, base * 8)
    store.index.fill(0, from, base)
    store.index.set(fresh, base)
    c[C_INDEX_OLD] = 0
    c[C_INDEX_CURSOR] = 0
    whileLocked()
    Atomics.add(c, C_INDEX_SEQUENCE, 1)
  }
}
