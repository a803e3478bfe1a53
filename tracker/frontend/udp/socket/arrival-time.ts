// Bounds how long datagrams waited in a socket's receive buffer, without the cost of kernel timestamps. A
// datagram arrived after the socket was last found empty. A socket under sustained load is never empty, but
// once a full buffer's worth of datagrams has been read, the rest arrived after that reading began.

import { MIN_STALL_MS } from '../../../threads/stall-detector.ts'
import type { UdpSocket } from './socket.ts'

/** Minimum number of bytes of `receiveBufferBytes` that a queued datagram occupies. */
export const MIN_BUFFER_BYTES_PER_DATAGRAM = 256
const MIN_BATCHES_PER_BUFFER = 64

export class ArrivalTimeEstimator {
  /** The time at which the datagrams of the last batch count as having arrived, in milliseconds. */
  batchArrivedMs = Number.NEGATIVE_INFINITY
  /** Every unread datagram arrived after this time. */
  private unreadSinceMs: number
  private readonly batchesPerBuffer: number
  /** Number of batches read since `countingSinceMs`, during which the socket was never empty. */
  private batchCount = 0
  private countingSinceMs = 0

  /** `openedAtMs` is the time at which the socket was opened. A freeze may precede its first read. */
  constructor(
    { receiveBufferBytes, inbox }: Pick<UdpSocket, 'receiveBufferBytes' | 'inbox'>,
    openedAtMs: number,
  ) {
    this.unreadSinceMs = openedAtMs
    this.batchesPerBuffer = Math.max(
      MIN_BATCHES_PER_BUFFER,
      Math.ceil(receiveBufferBytes / MIN_BUFFER_BYTES_PER_DATAGRAM / inbox.slotCount),
    )
  }

  /**
   * Records a receive call and sets `batchArrivedMs`. `nowMs` must have been read before the call.
   * `hasMore` is true if datagrams may remain in the socket.
   */
  recordReceive(nowMs: number, hasMore: boolean): void {
    // An idle worker sleeps between receive calls, but a datagram wakes it at once.
    this.batchArrivedMs = nowMs - this.unreadSinceMs > MIN_STALL_MS ? this.unreadSinceMs : nowMs
    if (!hasMore || this.unreadSinceMs > nowMs) {
      this.unreadSinceMs = nowMs
      this.batchCount = 0
    } else if (this.batchCount++ === 0) this.countingSinceMs = nowMs
    else if (this.batchCount >= this.batchesPerBuffer) {
      this.unreadSinceMs = this.countingSinceMs
      this.batchCount = 0
    }
  }
}
