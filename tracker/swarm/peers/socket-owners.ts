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
 * An owner expires after this many milliseconds without a batch. A member with WebSocket peers sends one at
 * least three times as often.
 */
const OWNER_TIMEOUT_MS = 48_000

const OWNER_LIVE_FLAG = 1 << 16
const OWNER_ENDED_FLAG = 1 << 17
/** Sweep rounds before an ended slot is reused: the one in progress and one full round. */
const SWEEP_ROUNDS_BEFORE_REUSE = 2

/** Returns the owner bit of a member incarnation, or 0 if it has none. */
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

/** Returns the member ID for an owner bit, or 0 if that owner has ended. */
export function memberOfOwnerBit(store: Store, bit: number): number {
  const c = store.control
  const at = C_SOCKET_OWNERS + (31 - Math.clz32(bit)) * 4
  return (c[at + 3]! & OWNER_LIVE_FLAG) === 0 ? 0 : (c[at]! >>> 0) + c[at + 1]! * 2 ** 32
}

/**
 * Returns the owner bit of a member incarnation and allocates one if needed. Returns 0 if all are taken.
 * Writer only.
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
 * Records a batch from this incarnation and ends the owners of the member's other incarnations. Writer only.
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

/** Ends the owner of an incarnation that has no WebSocket peers any more. Writer only. */
export function closeSocketOwner(store: Store, member: number, incarnation: number): void {
  const bitMask = socketOwnerBit(store, member, incarnation)
  if (bitMask !== 0) endOwner(store, 31 - Math.clz32(bitMask))
}

/** Ends all owners of a permanently removed member. Writer only. */
export function removeSocketOwners(store: Store, member: number): void {
  const c = store.control
  for (let i = 0; i < MAX_SOCKET_OWNERS; i++)
    if (
      (c[C_SOCKET_OWNERS + i * 4 + 3]! & OWNER_LIVE_FLAG) !== 0 &&
      slotBelongsTo(c, C_SOCKET_OWNERS + i * 4, member)
    )
      endOwner(store, i)
}

/** Ends owners that have timed out. The writer calls this once per second. */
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
 * Called by the writer after each sweep round. Frees the slots that ended two rounds ago, since no peer has
 * their bit any more.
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
