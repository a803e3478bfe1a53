// Checks `--memory` against the memory that this process can get, and gives the rest to WebSockets.

import { totalmem } from 'node:os'
import { webSocketCountWithin } from '@skep/wire/tracker/websocket-memory.ts'

const MIB = 2 ** 20
/** Memory that a replica needs in addition to the swarm table. */
export const PROCESS_MEMORY_OVERHEAD_BYTES = 256 * MIB

/** Returns the largest `--memory` in MiB whose full table fits the machine and the process's cgroup. */
export function largestFittingMemoryMiB(): number {
  const availableBytes = Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY)
  return Math.max(0, Math.floor((availableBytes - PROCESS_MEMORY_OVERHEAD_BYTES) / MIB))
}

/** Returns how many WebSockets fit into the machine and the process's cgroup beside a full table. */
export function largestFittingWebSocketCount(tableBytes: number, hasTls: boolean): number {
  return webSocketCountWithin(largestFittingMemoryMiB() * MIB - tableBytes, hasTls)
}

/**
 * Returns the size in MiB to which a replica agrees to grow the table, or 0 for none. A growth cannot be
 * undone, so it needs an explicit `--memory` that fits.
 */
export function offeredMemoryMiB(memoryBytes: number, isDefault: boolean): number {
  const memoryMiB = Math.floor(memoryBytes / MIB)
  return isDefault || memoryMiB > largestFittingMemoryMiB() ? 0 : memoryMiB
}
