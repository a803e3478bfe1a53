// The types of a sharded deployment's replicated state. They are stored as JSON in each shard's table, so
// their field names are part of the stored format.

import type { Message } from '@skep/wire/json.ts'
import type { migrationSchema, topologySchema } from './schemas.ts'

/**
 * - `standby`: the shard has registered and follows the configuration, but gets no slots.
 * - `active`: it gets its share of the slots.
 * - `draining`: its slots are moving to other shards.
 * - `retiring`: it owns no slots and hands its accounting over to shard 0.
 * - `removed`: its replicas can be deleted. A new cluster may then register with the same number.
 */
export type ShardPhase = ShardInfo['phase']

export type ShardInfo = Topology['shards'][number]

/** Slots that are to move to the shard `to`. A slot that this shard already owns is done. */
export type PlannedMove = Topology['plan'][number]

/** The shards and the plan. Only shard 0 changes it, and the other shards keep the newest (`supersedes`). */
export type Topology = Message<typeof topologySchema>
export type HybridMove = NonNullable<Topology['hybridMove']>

/** One attempt to move slots. The source numbers its attempts in ascending order. */
export type Migration = Message<typeof migrationSchema>

/** A migration whose slots a shard is importing, and the number of chunks that it has stored. */
export type Import = Migration & { readonly chunks: number; readonly isOverCapacity: boolean }

/** What a shard stores besides the owner of each slot. */
export type ShardState = {
  /** Null until a new shard has reached shard 0. */
  readonly topology: Topology | null
  /** True once this shard has learned of its removal. It then serves nothing. */
  readonly isRemoved: boolean
  /** The migration whose slots this shard has frozen. */
  readonly outgoing: Migration | null
  /** The number of this shard's latest outgoing attempt. */
  readonly lastAttempt: number
  /** The latest import, with the other unfinished ones. Read it with `importsOf`. */
  readonly incoming: (Import & { readonly others?: readonly Import[] | undefined }) | null
  /** The record number at which the deletion of other shards' data continues, or null if there is none. */
  readonly purgeCursor: number | null
  /** On shard 0: the position that the hand-over has reached for each retiring shard, by its serial. */
  readonly handOvers: Readonly<Record<number, number>>
  /**
   * Set from a recovery until all other shards have sent their routing tables: the shards that have. Until
   * then, this shard may serve slots that it has given away.
   */
  readonly heardShards?: readonly number[] | undefined
}

export const INITIAL_SHARD_STATE: ShardState = {
  topology: null,
  isRemoved: false,
  outgoing: null,
  lastAttempt: 0,
  incoming: null,
  purgeCursor: null,
  handOvers: {},
}

export function findShard(topology: Topology | null, id: number): ShardInfo | undefined {
  return topology?.shards.find((shard) => shard.id === id)
}

/** Returns the unfinished imports. Only its source can end one, so a source that is down leaves it here. */
export function importsOf({ incoming }: ShardState): Import[] {
  if (incoming === null) return []
  const { others = [], ...latest } = incoming
  return [latest, ...others]
}

/** Returns the form in which imports are stored. */
export function incomingOf([latest, ...others]: readonly Import[]): ShardState['incoming'] {
  return latest ? { ...latest, others: others.length > 0 ? others : undefined } : null
}

/** True if the shard has never had slots, so that it has no totals and no transfers. */
export function isUnused({ phase, wasActive = phase !== 'standby' }: ShardInfo): boolean {
  return phase !== 'active' && !wasActive
}

/** Returns why slots must not move among these shards, or '' if they may. */
export function settingsConflictOf(shards: readonly ShardInfo[]): string {
  const [on, off] = [true, false].map((value) => shards.find(({ peerDetails }) => peerDetails === value))
  return on && off
    ? `shard ${on.id} has --peer-details on and shard ${off.id} has it off, so no slots can move between them. ` +
        'The option is fixed at bootstrap: replace the shard that differs from shard 0 (docs/operations/sharding.md)'
    : ''
}

/** True if the shard with this number is still the one with this serial, and is not removed. */
export function isCurrentShard(topology: Topology | null, id: number, serial: number): boolean {
  return findShard(topology, id)?.serial === serial && findShard(topology, id)?.phase !== 'removed'
}

/**
 * Returns the shards of `other` whose registration or removal `topology` lacks. If a recovery let two
 * clusters register with one number, the earlier one counts, because it is more likely to have data.
 */
export function shardsUnknownTo(topology: Topology, other: Topology): ShardInfo[] {
  return other.shards.filter((shard) => {
    const known = findShard(topology, shard.id)
    if (known?.clusterId === shard.clusterId) return shard.phase === 'removed' && known.phase !== 'removed'
    return !known || (shard.generation - known.generation || known.serial - shard.serial) > 0
  })
}

/** True if a shard replaces `current` with `next`. After a recovery, a higher version is not enough. */
export function supersedes(next: Topology, current: Topology | null): boolean {
  return current === null || (next.version > current.version && shardsUnknownTo(next, current).length === 0)
}

/** Returns the part of the plan that is not done yet, given the owner of each slot. */
export function pendingMoves(plan: readonly PlannedMove[], owners: readonly number[]): PlannedMove[] {
  return plan
    .map(({ to, slots }) => ({ to, slots: slots.filter((slot) => owners[slot] !== to) }))
    .filter(({ slots }) => slots.length > 0)
}

export type SlotMove = { readonly from: number; readonly to: number; readonly slots: number[] }

/** Groups planned slots by their current owner and their target. */
export function slotMovesOf(plan: readonly PlannedMove[], owners: readonly number[]): SlotMove[] {
  return pendingMoves(plan, owners)
    .flatMap(({ to, slots }) =>
      Array.from(
        Map.groupBy(slots, (slot) => owners[slot]!),
        ([from, each]) => ({ from, to, slots: each }),
      ),
    )
    .sort((a, b) => a.from - b.from || a.to - b.to)
}
