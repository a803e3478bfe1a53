// Raises the limits of the table, in place and in one log entry. All records stay where they are, because
// their allocators only count upward. Only hash chains and rings depend on the limits. Nothing is written to
// disk, so a replica that is killed meanwhile applies the entry again.

import { CONTROL } from '../records/control.ts'
import { grownLimits } from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/**
 * Grows the table to the limits of `memoryMiB`. Returns false if it is already that large. Throws
 * MemoryTooSmall, before any change, if this replica has reserved less.
 */
export function growTable(store: Store, memoryMiB: number): boolean {
  const { capacity, controlWords, hybridPairs } = store
  if (memoryMiB <= capacity.memoryMiB) return false
  capacity.assertReserved(memoryMiB)
  const limits = grownLimits(store.buffers.bootstrapLimits, memoryMiB)
  // A front end that misses a session meanwhile commits the announce, which is always correct.
  for (const part of store.memory.growingParts) if (part !== hybridPairs) part.growTo(limits)
  // A front end must not miss a hybrid torrent, so it waits for this step.
  Atomics.add(controlWords, CONTROL.offsets.growthSeqlock, 1)
  hybridPairs.growTo(limits)
  Atomics.store(controlWords, CONTROL.offsets.grownMiB, memoryMiB)
  // The next join computes it for the new size.
  store.control.accountingCapacity = 0
  Atomics.add(controlWords, CONTROL.offsets.growthSeqlock, 1)
  return true
}
