// The shared ring buffers between one front end (a UDP worker or the main thread) and the replica thread.

import { allocateChangeRingBuffer, allocateWordRingBuffer } from './ring.ts'

export type FrontEndRingBuffers = {
  /** A `ChangeRing` of changes to commit. */
  readonly changeRingBuffer: SharedArrayBuffer
  /** A `WordRing` of the known peers that announced again without a change. */
  readonly peerRefreshRingBuffer: SharedArrayBuffer
  /** An `OutcomeRing` that tells the front end whether each change was applied, refused or timed out. */
  readonly commitResultRingBuffer: SharedArrayBuffer
  /** Linux eventfd that wakes a front end blocked in poll(2), or -1 if it waits with Atomics.waitAsync. */
  readonly wakeupEventFd: number
}

/**
 * Allocates a front end's rings. The first two arguments are the maximum numbers of pending changes and
 * of queued peer refreshes, which take two words each. Both must be powers of two.
 */
export function allocateFrontEndRings(
  maxPending: number,
  maxRefreshes: number,
  wakeupEventFd = -1,
): FrontEndRingBuffers {
  return {
    changeRingBuffer: allocateChangeRingBuffer(maxPending),
    peerRefreshRingBuffer: allocateWordRingBuffer(2 * maxRefreshes),
    commitResultRingBuffer: allocateWordRingBuffer(Math.max(4096, maxPending * 4)),
    wakeupEventFd,
  }
}
