// Tracks which replica owns the connection of a WebSocket peer. A browser has no address, and its socket ends
// with the replica process that holds it. Each member incarnation with such peers therefore gets an owner
// slot, and each peer has one bit per owner. An owner ends when a later incarnation of the member commits a
// batch, when the member is removed, or after SILENT_OWNER_REPLICA_TIMEOUT_MS without a batch. Nothing is
// then routed to it, and the sweep removes the peers that have no other owner. If all slots are taken, new
// peers are rejected as in a full table.
//
// A slot has 4 words: member ID (low, high), incarnation and state. The state is 0 for a free slot, or
// OWNER_LIVE_FLAG | the time bucket of the last batch, or OWNERSHIP_ENDED_FLAG | the number of sweep rounds
// until the slot can be reused.

import {
  CTRL_ENDED_OWNER_MASK_OFFSET,
  CTRL_LIVE_OWNER_MASK_OFFSET,
  CTRL_SOCKET_OWNERS_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  MAX_WEBSOCKET_OWNER_REPLICAS,
  TIME_BUCKET_MS,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/**
 * A replica stops owning its WebSocket peers after this many milliseconds without committing a batch. A
 * replica with such peers sends a batch at least three times as often.
 */
const SILENT_OWNER_REPLICA_TIMEOUT_MS = 48_000

const OWNER_LIVE_FLAG = 1 << 16
const OWNERSHIP_ENDED_FLAG = 1 << 17
/**
 * After a replica stops owning WebSocket peers, its owner slot is reused only after this many passes of the
 * expiry sweep: the pass in progress and one full pass.
 */
const SWEEP_ROUNDS_BEFORE_REUSE = 2

/**
 * Returns the bit that marks the WebSocket peers of one run (`incarnation`) of a member's process, or 0 if it
 * has none.
 */
export function ownerBitOf(store: Store, member: number, incarnation: number): number {
  const c = store.controlWords
  if (c[CTRL_LIVE_OWNER_MASK_OFFSET] === 0) return 0
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++)
    if (isLiveOwnerSlotOf(c, i, member, incarnation)) return 1 << i
  return 0
}

/** True if another run of a member's process than `incarnation` still owns WebSocket peers. */
export function hasOtherOwningRun({ controlWords: c }: Store, member: number, incarnation: number): boolean {
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++) {
    const other = c[CTRL_SOCKET_OWNERS_OFFSET + i * 4 + 2]!
    if (other !== incarnation && isLiveOwnerSlotOf(c, i, member, other)) return true
  }
  return false
}

function isLiveOwnerSlotOf(c: Int32Array, i: number, member: number, incarnation: number): boolean {
  const at = CTRL_SOCKET_OWNERS_OFFSET + i * 4
  return (
    (c[at + 3]! & OWNER_LIVE_FLAG) !== 0 && ownerSlotBelongsTo(c, at, member) && c[at + 2] === incarnation
  )
}

function ownerSlotBelongsTo(c: Int32Array, at: number, member: number): boolean {
  return c[at] === (member | 0) && c[at + 1] === Math.floor(member / 2 ** 32)
}

/**
 * Returns the ID of the member whose WebSocket peers are marked with `bit`, or 0 if that member no longer
 * holds their connections.
 */
export function memberOfOwnerBit(store: Store, bit: number): number {
  const c = store.controlWords
  const at = CTRL_SOCKET_OWNERS_OFFSET + (31 - Math.clz32(bit)) * 4
  return (c[at + 3]! & OWNER_LIVE_FLAG) === 0 ? 0 : (c[at]! >>> 0) + c[at + 1]! * 2 ** 32
}

/**
 * Returns the bit that marks the WebSocket peers of one run (`incarnation`) of a member's process, and
 * allocates one if needed. Returns 0 if all are taken. Only the state machine may call this.
 */
export function allocateOwnerBit(store: Store, member: number, incarnation: number): number {
  const known = ownerBitOf(store, member, incarnation)
  if (known !== 0) return known
  const c = store.controlWords
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++) {
    const at = CTRL_SOCKET_OWNERS_OFFSET + i * 4
    if (c[at + 3] !== 0) continue
    c[at] = member
    c[at + 1] = Math.floor(member / 2 ** 32)
    c[at + 2] = incarnation
    c[at + 3] = c[CTRL_TIME_BUCKET_OFFSET]! | OWNER_LIVE_FLAG
    Atomics.store(c, CTRL_LIVE_OWNER_MASK_OFFSET, c[CTRL_LIVE_OWNER_MASK_OFFSET]! | (1 << i))
    return 1 << i
  }
  store.incrementCounter('websocket_owners_refused_full')
  return 0
}

/**
 * Renews the WebSocket ownership of this run (`incarnation`) of a member's process, and ends that of its
 * other runs. The state machine calls this for each batch.
 */
export function renewWebPeerOwnership(store: Store, member: number, incarnation: number): void {
  const c = store.controlWords
  if (c[CTRL_LIVE_OWNER_MASK_OFFSET] === 0) return
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++) {
    const at = CTRL_SOCKET_OWNERS_OFFSET + i * 4
    if ((c[at + 3]! & OWNER_LIVE_FLAG) === 0 || !ownerSlotBelongsTo(c, at, member)) continue
    if (c[at + 2] === incarnation) c[at + 3] = c[CTRL_TIME_BUCKET_OFFSET]! | OWNER_LIVE_FLAG
    else markOwnerSlotEnded(store, i)
  }
}

/**
 * Ends the WebSocket ownership of a member's process that has no such peers any more. Only the state machine
 * may call this.
 */
export function endWebPeerOwnership(store: Store, member: number, incarnation: number): void {
  const bitMask = ownerBitOf(store, member, incarnation)
  if (bitMask !== 0) markOwnerSlotEnded(store, 31 - Math.clz32(bitMask))
}

/** Ends a permanently removed member's ownership of WebSocket peers. Only the state machine may call this. */
export function endOwnershipOfRemovedMember(store: Store, member: number): void {
  const c = store.controlWords
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++)
    if (
      (c[CTRL_SOCKET_OWNERS_OFFSET + i * 4 + 3]! & OWNER_LIVE_FLAG) !== 0 &&
      ownerSlotBelongsTo(c, CTRL_SOCKET_OWNERS_OFFSET + i * 4, member)
    )
      markOwnerSlotEnded(store, i)
}

/**
 * Ends the WebSocket ownership of replicas that committed no batch for SILENT_OWNER_REPLICA_TIMEOUT_MS. The
 * state machine calls this once per second.
 */
export function expireOwnerships(store: Store): void {
  const c = store.controlWords
  if (c[CTRL_LIVE_OWNER_MASK_OFFSET] === 0) return
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++) {
    const word = c[CTRL_SOCKET_OWNERS_OFFSET + i * 4 + 3]!
    if ((word & OWNER_LIVE_FLAG) === 0) continue
    if (((c[CTRL_TIME_BUCKET_OFFSET]! - word) & 0xffff) * TIME_BUCKET_MS > SILENT_OWNER_REPLICA_TIMEOUT_MS)
      markOwnerSlotEnded(store, i)
  }
}

function markOwnerSlotEnded(store: Store, i: number): void {
  const c = store.controlWords
  c[CTRL_SOCKET_OWNERS_OFFSET + i * 4 + 3] = OWNERSHIP_ENDED_FLAG | SWEEP_ROUNDS_BEFORE_REUSE
  Atomics.store(c, CTRL_LIVE_OWNER_MASK_OFFSET, c[CTRL_LIVE_OWNER_MASK_OFFSET]! & ~(1 << i))
  c[CTRL_ENDED_OWNER_MASK_OFFSET]! |= 1 << i
  store.incrementCounter('websocket_owners_ended')
}

/**
 * Frees the slots of replicas that stopped owning WebSocket peers two expiry passes ago, because no peer
 * refers to them any more. The state machine calls this after each pass over the table.
 */
export function reclaimEndedOwnerSlots(store: Store): void {
  const c = store.controlWords
  if (c[CTRL_ENDED_OWNER_MASK_OFFSET] === 0) return
  for (let i = 0; i < MAX_WEBSOCKET_OWNER_REPLICAS; i++) {
    const at = CTRL_SOCKET_OWNERS_OFFSET + i * 4
    if ((c[at + 3]! & OWNERSHIP_ENDED_FLAG) === 0 || (--c[at + 3]! & 0xffff) !== 0) continue
    c.fill(0, at, at + 4)
    c[CTRL_ENDED_OWNER_MASK_OFFSET]! &= ~(1 << i)
  }
}
