// The shared ring buffers between one front end (a UDP worker or the main thread) and the replica thread.

import { changeRingBuffer, ringBuffer } from './ring.ts'

export type ProducerBuffers = {
  /** A `ChangeRing` of changes to commit. */
  readonly changes: SharedArrayBuffer
  /** A `WordRing` of refreshes, one word per refreshed peer. */
  readonly refreshes: SharedArrayBuffer
  /** An `OutcomeRing` that tells the front end whether each change was applied, refused or timed out. */
  readonly outcomes: SharedArrayBuffer
  /** Linux eventfd that wakes a front end blocked in poll(2), or -1 if it waits with Atomics.waitAsync. */
  readonly eventFd: number
}

/**
 * Allocates the buffers. The first two arguments are the maximum numbers of pending changes and of queued
 * refreshes. Both must be powers of two.
 */
export const producerBuffers = (maxPending: number, maxRefreshes: number, eventFd = -1): ProducerBuffers => ({
  changes: makeResident(changeRingBuffer(maxPending)),
  refreshes: makeResident(ringBuffer(maxRefreshes)),
  outcomes: makeResident(ringBuffer(Math.max(4096, maxPending * 4))),
  eventFd,
})

/** Pre-faults a buffer. A ring soon touches all its pages anyway, so the memory shows up at startup. */
const makeResident = (buffer: SharedArrayBuffer): SharedArrayBuffer => {
  new Uint8Array(buffer).fill(0)
  return buffer
}
