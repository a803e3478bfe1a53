// Places slots on shards by consistent hashing. The identifier circle is cut into 1,024 slots, and each shard
// has virtual nodes on it. As in Chord (Stoica et al., 2001), a slot prefers the shard whose virtual node
// follows it most closely. Loads are bounded (Mirrokni et al., 2018): slot counts differ by at most one.

import { mixWordIntoHash } from '../../table/hashing.ts'

const SLOT_BITS = 10
export const SLOT_COUNT = 1 << SLOT_BITS
/** Shard numbers are 0 to MAX_SHARDS - 1. */
export const MAX_SHARDS = 64
/** The shard that holds the configuration and runs the coordinator. It cannot be removed. */
export const CONFIG_SHARD = 0
const VIRTUAL_NODES_PER_SHARD = 16

export const ALL_SLOTS: readonly number[] = Array.from({ length: SLOT_COUNT }, (_, slot) => slot)

/** Returns the slot that contains a 32-bit position on the circle. */
export function slotAtPosition(position: number): number {
  return position >>> (32 - SLOT_BITS)
}

/** Returns, for each slot, the clockwise distance in slots to the next virtual node of a shard. */
function distancesToShard(shard: number): Uint16Array {
  const distances = new Uint16Array(SLOT_COUNT).fill(SLOT_COUNT)
  for (let node = 0; node < VIRTUAL_NODES_PER_SHARD; node++) {
    const nodeSlot = slotAtPosition(mixWordIntoHash(mixWordIntoHash(0x9e3779b1, shard), node))
    for (let slot = 0; slot < SLOT_COUNT; slot++)
      distances[slot] = Math.min(distances[slot]!, (nodeSlot - slot) & (SLOT_COUNT - 1))
  }
  return distances
}

/**
 * Returns the owner of each slot after spreading the slots evenly over `shards`, starting from `owners`. It
 * moves the fewest slots possible: only those of other shards, and those above a shard's equal share.
 */
export function placeSlots(owners: readonly number[], shards: readonly number[]): number[] {
  const surplus = new Int32Array(MAX_SHARDS)
  for (const owner of owners) surplus[owner]!++
  const fullestFirst = shards.toSorted((a, b) => surplus[b]! - surplus[a]! || a - b)
  for (const [rank, shard] of fullestFirst.entries())
    surplus[shard]! -= Math.floor(SLOT_COUNT / shards.length) + (rank < SLOT_COUNT % shards.length ? 1 : 0)
  // Each candidate is one number, so that a numeric sort orders them by distance.
  const candidates = shards
    .filter((shard) => surplus[shard]! < 0)
    .flatMap((shard) =>
      Array.from(distancesToShard(shard), (distance, slot) => (distance << 20) | (slot << 10) | shard),
    )
  const placed = [...owners]
  for (const candidate of Int32Array.from(candidates).sort()) {
    const [slot, shard] = [(candidate >> 10) & 0x3ff, candidate & 0x3ff]
    if (surplus[shard]! >= 0 || surplus[placed[slot]!]! <= 0) continue
    surplus[placed[slot]!]!--
    surplus[shard]!++
    placed[slot] = shard
  }
  return placed
}
