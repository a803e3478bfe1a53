// Raises the limits of the table, in place and in one log entry. Torrents and peers stay where they are,
// because their allocators only count upward. Only the accounting tables have a layout that depends on the
// limits. Nothing is written to disk, so a replica that is killed meanwhile applies the entry again.

import type { TableWriter } from '../peers/table.ts'
import {
  CTRL_GROWN_MIB_OFFSET,
  CTRL_GROWTH_SEQLOCK_OFFSET,
  grownLimits,
  maxTrafficAccounts,
  transferFeedCapacity,
} from '../table/layout.ts'

/**
 * Grows the table to the limits of `memoryMiB`. Returns false if it is already that large. Throws
 * MemoryTooSmall, before any change, if this replica has reserved less.
 */
export function growTable({ store, accounting }: TableWriter, memoryMiB: number): boolean {
  const { capacity, controlWords, limits: oldLimits } = store
  if (memoryMiB <= capacity.memoryMiB) return false
  capacity.assertReserved(memoryMiB)
  const newLimits = grownLimits(oldLimits, memoryMiB)
  const feedCapacity = transferFeedCapacity(newLimits)
  for (const feed of [accounting.feed, accounting.presence])
    if (feedCapacity > feed.capacity) feed.prepareGrowth(feedCapacity)
  if (maxTrafficAccounts(newLimits) === maxTrafficAccounts(oldLimits)) {
    Atomics.store(controlWords, CTRL_GROWN_MIB_OFFSET, memoryMiB)
    return true
  }
  Atomics.add(controlWords, CTRL_GROWTH_SEQLOCK_OFFSET, 1)
  Atomics.store(controlWords, CTRL_GROWN_MIB_OFFSET, memoryMiB)
  accounting.hybridPairs.table.growFrom(oldLimits)
  Atomics.add(controlWords, CTRL_GROWTH_SEQLOCK_OFFSET, 1)
  // A front end that misses an account meanwhile commits the announce, which is always correct.
  accounting.growAccountsFrom(oldLimits)
  accounting.ledger.growFrom(oldLimits)
  return true
}
