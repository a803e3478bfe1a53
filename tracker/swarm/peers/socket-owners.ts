// Tracks which replica owns the connection of a WebSocket peer. A browser has no address, and its socket ends
// with the replica process that holds it. Each member incarnation with such peers therefore gets an owner
// slot, and each peer has one bit per owner. An owner ends when a later incarnation of the member commits a
// batch, when the member is removed, or after SILENT_OWNER_REPLICA_TIMEOUT_MS without a batch. Nothing is
// then routed to it, and the sweep removes the peers that have no other owner. If all slots are taken, new
// peers are rejected as in a full table.

import { CONTROL, type Control } from '../records/control.ts'
import { wordsOf } from '../records/record.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/**
 * A replica stops owning its WebSocket peers after this many milliseconds without committing a batch. A
 * replica with such peers sends a batch at least three times as often.
 */
const SILENT_OWNER_REPLICA_TIMEOUT_MS = 48_000

/**
 * After a replica stops owning WebSocket peers, its owner slot is reused only after this many passes of the
 * expiry sweep: the pass in progress and one full pass.
 */
const SWEEP_ROUNDS_BEFORE_REUSE = 2

type SocketOwner = Control['socketOwners'][number]

/**
 * Returns the bit that marks the WebSocket peers of one run (`incarnation`) of a member's process, or 0 if it
 * has none.
 */
export function ownerBitOf(store: Store, member: number, incarnation: number): number {
  if (store.control.liveOwnerMask === 0) return 0
  const index = store.socketOwners.findIndex(
    (owner) => owner.state === 'live' && owner.member === member && owner.incarnation === incarnation,
  )
  return index < 0 ? 0 : 1 << index
}

export function hasSeveralOwners(ownerMask: number): boolean {
  return (ownerMask & (ownerMask - 1)) !== 0
}

/** True if another run of a member's process than `incarnation` still owns WebSocket peers. */
export function hasOtherOwningRun(store: Store, member: number, incarnation: number): boolean {
  return liveOwnersOf(store, member).some((owner) => owner.incarnation !== incarnation)
}

/**
 * Returns the ID of the member whose WebSocket peers are marked with `bit`, or 0 if that member no longer
 * holds their connections.
 */
export function memberOfOwnerBit(store: Store, bit: number): number {
  const owner = store.socketOwners[31 - Math.clz32(bit)]
  return owner?.state === 'live' ? owner.member : 0
}

/**
 * Returns the bit that marks the WebSocket peers of one run (`incarnation`) of a member's process, and
 * allocates one if needed. Returns 0 if all are taken. Only the state machine may call this.
 */
export function allocateOwnerBit(store: Store, member: number, incarnation: number): number {
  const known = ownerBitOf(store, member, incarnation)
  if (known !== 0) return known
  const owner = store.socketOwners.find(({ state }) => state === 'free')
  if (owner === undefined) {
    store.incrementCounter('websocket_owners_refused_full')
    return 0
  }
  Object.assign(owner, { member, incarnation, lastBatchTimeBucket: store.currentTimeBucket, state: 'live' })
  Atomics.or(store.controlWords, CONTROL.offsets.liveOwnerMask, bitOf(store, owner))
  return bitOf(store, owner)
}

/**
 * Renews the WebSocket ownership of this run (`incarnation`) of a member's process, and ends that of its
 * other runs. The state machine calls this for each batch.
 */
export function renewWebPeerOwnership(store: Store, member: number, incarnation: number): void {
  for (const owner of liveOwnersOf(store, member))
    if (owner.incarnation === incarnation) owner.lastBatchTimeBucket = store.currentTimeBucket
    else endOwner(store, owner)
}

/**
 * Ends the WebSocket ownership of a member's process that has no such peers any more. Only the state machine
 * may call this.
 */
export function endWebPeerOwnership(store: Store, member: number, incarnation: number): void {
  for (const owner of liveOwnersOf(store, member))
    if (owner.incarnation === incarnation) endOwner(store, owner)
}

/** Ends a permanently removed member's ownership of WebSocket peers. Only the state machine may call this. */
export function endOwnershipOfRemovedMember(store: Store, member: number): void {
  for (const owner of liveOwnersOf(store, member)) endOwner(store, owner)
}

/**
 * Ends the WebSocket ownership of replicas that committed no batch for SILENT_OWNER_REPLICA_TIMEOUT_MS. The
 * state machine calls this once per second.
 */
export function expireOwnerships(store: Store): void {
  for (const owner of store.socketOwners) {
    const silentMs = store.bucketsSince(owner.lastBatchTimeBucket) * TIME_BUCKET_MS
    if (owner.state === 'live' && silentMs > SILENT_OWNER_REPLICA_TIMEOUT_MS) endOwner(store, owner)
  }
}

/**
 * Frees the slots of replicas that stopped owning WebSocket peers two expiry passes ago, because no peer
 * refers to them any more. The state machine calls this after each pass over the table.
 */
export function reclaimEndedOwnerSlots(store: Store): void {
  for (const owner of store.socketOwners)
    if (owner.state === 'ended' && --owner.passesUntilFree === 0) wordsOf(owner).fill(0)
}

function liveOwnersOf({ control, socketOwners }: Store, member: number): SocketOwner[] {
  if (control.liveOwnerMask === 0) return []
  return socketOwners.filter((owner) => owner.state === 'live' && owner.member === member)
}

function bitOf({ socketOwners }: Store, owner: SocketOwner): number {
  return 1 << socketOwners.indexOf(owner)
}

function endOwner(store: Store, owner: SocketOwner): void {
  owner.state = 'ended'
  owner.passesUntilFree = SWEEP_ROUNDS_BEFORE_REUSE
  Atomics.and(store.controlWords, CONTROL.offsets.liveOwnerMask, ~bitOf(store, owner))
  store.incrementCounter('websocket_owners_ended')
}
