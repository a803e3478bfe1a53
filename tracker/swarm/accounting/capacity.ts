// How many sessions and runs fit into `--memory`, and each passkey's share of them.

import { RUN, SESSION, TRANSFER } from '../records/accounting.ts'
import { approximateMemoryBytes } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { shrinkingShareOf } from './shrinking-share.ts'

/** The chains of sessions and of runs, and the forgotten clients, have one word each. */
const FIXED_WORDS_PER_RUN = 3

/**
 * Returns the number of sessions, and of runs, that fit into the part of `--memory` that the swarms leave
 * free. They always get an eighth of it, so that anonymous peers cannot stop accounting.
 */
export function usableCapacityOf(store: Store): number {
  const { capacity } = store.runs
  const memoryBytes = approximateMemoryBytes(store.limits)
  const fixedBytes = 4 * (capacity * FIXED_WORDS_PER_RUN + store.transfers.capacity * TRANSFER.wordCount)
  const freeBytes = Math.max(memoryBytes / 8, memoryBytes - store.allowedSwarmBytes - fixedBytes)
  return Math.min(capacity, Math.floor(freeBytes / (4 * (SESSION.wordCount + RUN.wordCount))))
}

/**
 * Returns `usableCapacityOf` as it was earlier in the same second of cluster time, so that a join need not
 * compute it. State machine only.
 */
export function recentCapacityOf(store: Store): number {
  return (store.control.accountingCapacity ||= usableCapacityOf(store))
}

/**
 * True if a passkey may open another run or session, if it has `ownCount` of all `usedCount`. At least
 * 512 passkeys are needed to fill a `capacity` of 16,384 or more. The health asks the same question.
 */
export function hasRoomForPasskey(capacity: number, usedCount: number, ownCount: number): boolean {
  const share = shrinkingShareOf(capacity, usedCount, Math.max(4, capacity / 4096))
  return usedCount < capacity && ownCount < share
}

/**
 * Returns how many of a table's records a sweep checks after `stepMs`. It checks each about once per minute.
 */
export function sweepShareOf(highWater: number, stepMs: number): number {
  return Math.max(1024, Math.ceil((highWater * stepMs) / 60_000))
}
