// A connection's bounded send queue. Frames are coalesced in one buffer, which the connection takes and
// writes at the end of a loop iteration. Bytes that the socket has not flushed yet count toward the limit.

import { HEADER_BYTES, type Head, type Stamp, writeHeader } from './frames/frame.ts'

const INITIAL_BUFFER_BYTES = 16 * 1024
/** Maximum size of a buffer that is reused. A bulk connection regularly fills buffers of this size. */
const MAX_RETAINED_BUFFER_BYTES = 2 * 1024 * 1024
const MAX_SPARE_BUFFERS = 4
/** No further write starts while the socket has this many unflushed bytes. Frames are coalesced meanwhile. */
const MAX_UNFLUSHED_BYTES = 256 * 1024
const NO_PREFIX = new Uint8Array(0)

export type CoalescedWrite = { readonly bytes: Uint8Array; readonly frames: number }

export class Outbox {
  readonly limitBytes: number
  /** Bytes written to the socket and not yet flushed. */
  private inFlightBytes = 0
  private buffer: Uint8Array = new Uint8Array(INITIAL_BUFFER_BYTES)
  private view = new DataView(this.buffer.buffer)
  private usedBytes = 0
  private frameCount = 0
  private readonly spareBuffers: Uint8Array[] = []

  constructor(limitBytes: number) {
    this.limitBytes = limitBytes
  }

  get queuedBytes(): number {
    return this.usedBytes + this.inFlightBytes
  }

  get waitingFrames(): number {
    return this.frameCount
  }

  /**
   * Queues a frame whose body is a copy of `prefix` followed by `body`. Returns false if the limit is
   * reached.
   */
  push(head: Head, stamp: Stamp, body: Uint8Array, prefix: Uint8Array = NO_PREFIX): boolean {
    const bytes = prefix.length + body.length
    const whole = HEADER_BYTES + bytes
    // An empty outbox accepts any frame, so that one larger than the limit can still be sent.
    if (this.queuedBytes > 0 && this.queuedBytes + whole > this.limitBytes) return false
    if (this.usedBytes + whole > this.buffer.length) this.grow(this.usedBytes + whole)
    writeHeader(this.view, this.usedBytes, head, stamp, bytes)
    this.buffer.set(prefix, this.usedBytes + HEADER_BYTES)
    this.buffer.set(body, this.usedBytes + HEADER_BYTES + prefix.length)
    this.usedBytes += whole
    this.frameCount++
    return true
  }

  /**
   * Returns all queued frames as one write, or null if there are none or too much is in flight. Call
   * `onWriteFinished` when the write completes.
   */
  take(): CoalescedWrite | null {
    if (this.frameCount === 0 || this.inFlightBytes >= MAX_UNFLUSHED_BYTES) return null
    const write = { bytes: this.buffer.subarray(0, this.usedBytes), frames: this.frameCount }
    this.inFlightBytes += this.usedBytes
    this.usedBytes = 0
    this.frameCount = 0
    this.buffer = this.spareBuffers.pop() ?? new Uint8Array(INITIAL_BUFFER_BYTES)
    this.view = new DataView(this.buffer.buffer)
    return write
  }

  /** Releases a buffer that the socket has flushed. */
  onWriteFinished(write: CoalescedWrite): void {
    this.inFlightBytes -= write.bytes.length
    const whole = new Uint8Array(write.bytes.buffer)
    if (whole.length <= MAX_RETAINED_BUFFER_BYTES && this.spareBuffers.length < MAX_SPARE_BUFFERS)
      this.spareBuffers.push(whole)
  }

  private grow(need: number): void {
    const larger = new Uint8Array(Math.max(need, 2 * this.buffer.length))
    larger.set(this.buffer.subarray(0, this.usedBytes))
    this.buffer = larger
    this.view = new DataView(larger.buffer)
  }
}
