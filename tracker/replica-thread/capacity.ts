// Relates a replica's `--memory` to the capacity of the cluster's table: rejects too little, and decides when
// the table grows.

import type { BootstrapRecord } from '../swarm/table/bootstrap-record.ts'
import { MemoryTooSmall } from '../swarm/table/capacity.ts'
import { grownLimits, memoryForTableLimits, tableLimitsForMemory } from '../swarm/table/layout.ts'
import type { Store } from '../swarm/table/store.ts'

const MIB = 2 ** 20

type MemberOffer = {
  readonly name: string
  readonly reachable: boolean
  /** The `--memory` in MiB to which the member agrees to grow, or 0 for none. */
  readonly offeredMiB: number
}

/**
 * Decides whether the table grows. `targetMiB` is the size to grow to now, or 0 for none. `pendingReason`
 * says what delays a growth that some member offers, or is ''. Learners count too, because they hold the
 * table.
 */
export function nextGrowth(currentMiB: number, clusterVersion: number, members: readonly MemberOffer[]) {
  const wait = (pendingReason: string) => ({ targetMiB: 0, pendingReason })
  const namesOf = (some: readonly MemberOffer[]): string =>
    some
      .map(({ name }) => name)
      .sort()
      .join(', ')
  const small = members.filter(({ offeredMiB }) => offeredMiB <= currentMiB)
  const silent = members.filter(({ reachable }) => !reachable)
  if (clusterVersion === 0 || small.length === members.length) return wait('')
  if (silent.length > 0) return wait(`no contact with ${namesOf(silent)}`)
  if (small.length > 0) return wait(`restart ${namesOf(small)} with a larger --memory that fits the machine`)
  return { targetMiB: Math.min(...members.map(({ offeredMiB }) => offeredMiB)), pendingReason: '' }
}

/**
 * Returns an error message if `--memory` is too small for the cluster's table, or null. All members apply the
 * same entries, so all need its capacity.
 */
export function findCapacityError(
  { limits, grownMiB = 0 }: BootstrapRecord,
  memoryBytes: number,
): string | null {
  const required = grownLimits(limits, grownMiB)
  const available = tableLimitsForMemory(memoryBytes, required.details)
  return (['torrents', 'pages4', 'pages6'] as const).some((name) => available[name] < required[name])
    ? new MemoryTooSmall(Math.floor(memoryBytes / MIB), Math.ceil(memoryForTableLimits(required) / MIB))
        .message
    : null
}

/** Returns the bootstrap record with the size to which the table has grown, for `findCapacityError`. */
export function withGrownSize(bootstrapRecord: unknown, { capacity: { grownMiB } }: Store): BootstrapRecord {
  const record = bootstrapRecord as BootstrapRecord
  return grownMiB > (record.grownMiB ?? 0) ? { ...record, grownMiB } : record
}
