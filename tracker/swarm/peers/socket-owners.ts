// Tracks which replica owns the connection of a WebSocket peer. A browser has no address, and its socket ends
// with the replica process that holds it. Each member incarnation with such peers therefore gets an owner
// slot, and each peer has one bit per owner. An owner ends when a later incarnation of the member commits a
// batch, when the member is removed, or after OWNER_TIMEOUT_MS without a batch. Nothing is then routed to it,
// and the sweep removes the peers that have no other owner. If all slots are taken, new peers are rejected as
// in a full table.
//
// A slot has 4 words: member ID (low, high), incarnation and state. The state is 0 for a free slot, or
// OWNER_LIVE_FLAG | the time bucket of the last batch, or OWNER_ENDED_FLAG | the number of sweep rounds until
// the slot can be reused.

import {
  BUCKET_MS,
  C_BUCKET,
  C_ENDED_OWNERS,
  C_LIVE_OWNERS,
  C_SOCKET_OWNERS,
  MAX_SOCKET_OWNERS,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/** First cluster version that stores WebSocket peers. */
export const WEBSOCKET_MIN_VERSION = 3
/**
 * A replica stops owning its WebSocket peers after this many milliseconds without committing a batch. A
 * replica with such peers sends a batch at least three times as often.
 */
const OWNER_TIMEOUT_MS = 48_000

const OWNER_LIVE_FLAG = 1 << 16
const OWNER_ENDED_FLAG = 1 << 17
/**
 * Number of expiry sweep rounds before the slot of an ended owner is reused: the one in progress and one full
 * round.
 */
const SWEEP_ROUNDS_BEFORE_REUSE = 2

/**
 * Returns the bit that marks the WebSocket peers of one run (`incarnation`) of a member's process, or 0 if it
 * has none.
 */
export function socketOwnerBit(store: Store, member: number, incarnation: number): number {
  const c = store.control
  if (c[C_LIVE_OWNERS] === 0) return 0
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++) if (isOwner(c, i, member, incarnation)) return 1 << i
  return 0
}

function isOwner(c: Int32Array, i: number, member: number, incarnation: number): boolean {
  const at = C_SOCKET_OWNERS + i * 4
  return (c[at + 3]! & OWNER_LIVE_FLAG) !== 0 && slotBelongsTo(c, at, member) && c[at + 2] === incarnation
}

const slotBelongsTo = (c: Int32Array, at: number, member: number): boolean =>
  c[at] === (member | 0) && c[at + 1] === Math.floor(member / 2 ** 32)

/** Returns the ID of the member whose WebSocket peers are marked with `bit`, or 0 if that owner has ended. */
export function memberOfOwnerBit(store: Store, bit: number): number {
  const c = store.control
  const at = C_SOCKET_OWNERS + (31 - Math.clz32(bit)) * 4
  return (c[at + 3]! & OWNER_LIVE_FLAG) === 0 ? 0 : (c[at]! >>> 0) + c[at + 1]! * 2 ** 32
}

/**
 * Returns the bit that marks the WebSocket peers of one run (`incarnation`) of a member's process, and
 * allocates one if needed. Returns 0 if all are taken. Only the state machine may call this.
 */
export function openSocketOwner(store: Store, member: number, incarnation: number): number {
  const known = socketOwnerBit(store, member, incarnation)
  if (known !== 0) return known
  const c = store.control
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++) {
    const at = C_SOCKET_OWNERS + i * 4
    if (c[at + 3] !== 0) continue
    c[at] = member
    c[at + 1] = Math.floor(member / 2 ** 32)
    c[at + 2] = incarnation
    c[at + 3] = c[C_BUCKET]! | OWNER_LIVE_FLAG
    Atomics.store(c, C_LIVE_OWNERS, c[C_LIVE_OWNERS]! | (1 << i))
    return 1 << i
  }
  store.count('websocket_owners_refused_full')
  return 0
}

/**
 * Renews the WebSocket ownership of this run (`incarnation`) of a member's process, and ends that of its
 * other runs. The state machine calls this for each batch.
 */
export function renewSocketOwner(store: Store, member: number, incarnation: number): void {
  const c = store.control
  if (c[C_LIVE_OWNERS] === 0) return
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++) {
    const at = C_SOCKET_OWNERS + i * 4
    if ((c[at + 3]! & OWNER_LIVE_FLAG) === 0 || !slotBelongsTo(c, at, member)) continue
    if (c[at + 2] === incarnation) c[at + 3] = c[C_BUCKET]! | OWNER_LIVE_FLAG
    else endOwner(store, i)
  }
}

/**
 * Ends the WebSocket ownership of a member's process that has no such peers any more. Only the state machine
 * may call this.
 */
export function closeSocketOwner(store: Store, member: number, incarnation: number): void {
  const bitMask = socketOwnerBit(store, member, incarnation)
  if (bitMask !== 0) endOwner(store, 31 - Math.clz32(bitMask))
}

/** Ends a permanently removed member's ownership of WebSocket peers. Only the state machine may call this. */
export function removeSocketOwners(store: Store, member: number): void {
  const c = store.control
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++)
    if (
      (c[C_SOCKET_OWNERS + i * 4 + 3]! & OWNER_LIVE_FLAG) !== 0 &&
      slotBelongsTo(c, C_SOCKET_OWNERS + i * 4, member)
    )
      endOwner(store, i)
}

/**
 * Ends the WebSocket ownership of replicas that committed no batch for OWNER_TIMEOUT_MS. The state machine
 * calls this once per second.
 */
export function expireSocketOwners(store: Store): void {
  const c = store.control
  if (c[C_LIVE_OWNERS] === 0) return
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++) {
    const word = c[C_SOCKET_OWNERS + i * 4 + 3]!
    if ((word & OWNER_LIVE_FLAG) === 0) continue
    if (((c[C_BUCKET]! - word) & 0xffff) * BUCKET_MS > OWNER_TIMEOUT_MS) endOwner(store, i)
  }
}

function endOwner(store: Store, i: number): void {
  const c = store.control
  c[C_SOCKET_OWNERS + i * 4 + 3] = OWNER_ENDED_FLAG | SWEEP_ROUNDS_BEFORE_REUSE
  Atomics.store(c, C_LIVE_OWNERS, c[C_LIVE_OWNERS]! & ~(1 << i))
  c[C_ENDED_OWNERS]! |= 1 << i
  store.count('websocket_owners_ended')
}

/**
 * Frees the slots of owners that ended two expiry sweep rounds ago, since no WebSocket peer refers to them
 * any more. The state machine calls this after each round.
 */
export function onSweepRoundFinished(store: Store): void {
  const c = store.control
  if (c[C_ENDED_OWNERS] === 0) return
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++) {
    const at = C_SOCKET_OWNERS + i * 4
    if ((c[at + 3]! & OWNER_ENDED_FLAG) === 0 || (--c[at + 3]! & 0xffff) !== 0) continue
    c.fill(0, at, at + 4)
    c[C_ENDED_OWNERS]! &= ~(1 << i)
  }
}
