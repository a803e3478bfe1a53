// Write side of the torrent index, for the replica thread only. It is an open-addressing hash table with
// 2^level slots that doubles incrementally, so no single insert pays for a full resize. During a resize,
// lookups try the new table and then the old one (tracker/swarm/table/store.ts).

import { CONTROL } from '../records/control.ts'
import { TORRENT } from '../records/torrent.ts'
import type { Store } from '../table/store.ts'

const SEQLOCK = CONTROL.offsets.indexSeqlock
/** Number of old slots migrated per insert. The migration finishes long before the new table is full. */
const SLOTS_MIGRATED_PER_INSERT = 16
/** Initial size of the index, as a power of two. */
export const INITIAL_INDEX_LOG2_SIZE = 8

function writeIndexSlot(store: Store, slot: number, value: number): void {
  store.torrentIndexRegion.copyBeforeWrite(slot, 1)
  Atomics.store(store.torrentIndex, slot, value)
}

/**
 * Adds a torrent to the index. `entry` is its record number + 1, and the record must already hold its
 * info_hash.
 */
export function addTorrentToIndex(store: Store, entry: number): void {
  const { control, controlWords } = store
  if (control.oldIndexLog2Size === 0 && control.torrentCount > (1 << control.indexLog2Size) * 0.7) {
    Atomics.add(controlWords, SEQLOCK, 1)
    control.oldIndexLog2Size = control.indexLog2Size
    control.indexLog2Size = control.indexLog2Size + 1
    control.indexResizeCursor = 0
    Atomics.add(controlWords, SEQLOCK, 1)
  }
  if (control.oldIndexLog2Size !== 0) migrateSlotsToNewIndex(store)
  insertEntry(store, entry)
}

function insertEntry(store: Store, entry: number): void {
  const level = store.control.indexLog2Size
  const base = 1 << level
  const mask = base - 1
  let slot = store.hashInfoHash(store.torrentRecords, (entry - 1) * TORRENT.wordCount) & mask
  while (store.torrentIndex[base + slot] !== 0) slot = (slot + 1) & mask
  writeIndexSlot(store, base + slot, entry)
}

/**
 * Advances an index resize by copying a few entries to the new table. The old table keeps them until the
 * resize is complete.
 */
function migrateSlotsToNewIndex(store: Store): void {
  const { control, controlWords } = store
  const base = 1 << control.oldIndexLog2Size
  let cursor = control.indexResizeCursor
  for (let n = 0; n < SLOTS_MIGRATED_PER_INSERT && cursor < base; n++, cursor++) {
    const entry = store.torrentIndex[base + cursor]!
    if (entry > 0) insertEntry(store, entry)
  }
  control.indexResizeCursor = cursor
  if (cursor < base) return
  Atomics.add(controlWords, SEQLOCK, 1)
  store.torrentIndexRegion.copyBeforeWrite(base, base)
  store.torrentIndex.fill(0, base, base * 2)
  control.oldIndexLog2Size = 0
  Atomics.add(controlWords, SEQLOCK, 1)
}

/**
 * Returns the part of the buffer that smaller, earlier tables used. It is all zeros and is never written
 * again.
 */
export function retiredIndexMemory({ control, torrentIndex }: Store): Int32Array {
  return torrentIndex.subarray(0, 2 ** (control.oldIndexLog2Size || control.indexLog2Size))
}

/** Removes a torrent from the index, including the old table during a resize. */
export function removeTorrentFromIndex(store: Store, entry: number): void {
  const { control, controlWords } = store
  Atomics.add(controlWords, SEQLOCK, 1)
  if (control.oldIndexLog2Size !== 0) {
    const base = 1 << control.oldIndexLog2Size
    const slot = findIndexSlot(store, entry, control.oldIndexLog2Size)
    // An empty slot would end probe sequences early. The old table is temporary, so use a tombstone.
    if (slot >= 0) writeIndexSlot(store, base + slot, -1)
  }
  const slot = findIndexSlot(store, entry, control.indexLog2Size)
  if (slot >= 0) deleteWithBackwardShift(store, slot)
  Atomics.add(controlWords, SEQLOCK, 1)
}

function findIndexSlot(store: Store, entry: number, level: number): number {
  const base = 1 << level
  const mask = base - 1
  let slot = store.hashInfoHash(store.torrentRecords, (entry - 1) * TORRENT.wordCount) & mask
  for (;;) {
    const found = store.torrentIndex[base + slot]!
    if (found === entry) return slot
    if (found === 0) return -1
    slot = (slot + 1) & mask
  }
}

/**
 * Backward-shift deletion (Knuth, TAOCP 6.4, algorithm R), which keeps the current table free of tombstones.
 */
function deleteWithBackwardShift(store: Store, gap: number): void {
  const base = 1 << store.control.indexLog2Size
  const mask = base - 1
  let hole = gap
  let slot = gap
  for (;;) {
    slot = (slot + 1) & mask
    const entry = store.torrentIndex[base + slot]!
    if (entry === 0) break
    const homeSlot = store.hashInfoHash(store.torrentRecords, (entry - 1) * TORRENT.wordCount) & mask
    if (((slot - homeSlot) & mask) >= ((slot - hole) & mask)) {
      writeIndexSlot(store, base + hole, entry)
      hole = slot
    }
  }
  writeIndexSlot(store, base + hole, 0)
}
