// A connection's bounded send queue. Frames are coalesced in one buffer, which the connection takes and
// writes at the end of a loop iteration. Bytes that the socket has not flushed yet count toward the limit.

import { type BaseHeaderFields, HEADER_BYTES, type RaftHeaderFields, writeHeader } from './frames/frame.ts'

const INITIAL_BUFFER_BYTES = 16 * 1024
/** Maximum size of a buffer that is reused. A bulk connection regularly fills buffers of this size. */
const MAX_RETAINED_BUFFER_BYTES = 2 * 1024 * 1024
const MAX_SPARE_BUFFERS = 4
/** No further write starts while the socket has this many unflushed bytes. Frames are coalesced meanwhile. */
const MAX_UNFLUSHED_SOCKET_BYTES = 256 * 1024
const EMPTY_BODY_PREFIX = new Uint8Array(0)

export type CoalescedWrite = { readonly bytes: Uint8Array; readonly frameCount: number }

export class Outbox {
  maxQueuedBytes: number
  /** Bytes written to the socket and not yet flushed. */
  private unflushedSocketBytes = 0
  private buffer: Uint8Array = new Uint8Array(INITIAL_BUFFER_BYTES)
  private view = new DataView(this.buffer.buffer)
  private bufferedBytes = 0
  private frameCount = 0
  private readonly spareBuffers: Uint8Array[] = []

  constructor(limitBytes: number) {
    this.maxQueuedBytes = limitBytes
  }

  get queuedBytes(): number {
    return this.bufferedBytes + this.unflushedSocketBytes
  }

  /**
   * Queues a frame whose body is a copy of `prefix` followed by `body`. Returns false if the limit is
   * reached.
   */
  queueFrame(
    head: BaseHeaderFields,
    stamp: RaftHeaderFields,
    body: Uint8Array,
    prefix: Uint8Array = EMPTY_BODY_PREFIX,
  ): boolean {
    const bytes = prefix.length + body.length
    const whole = HEADER_BYTES + bytes
    // An empty outbox accepts any frame, so that one larger than the limit can still be sent.
    if (this.queuedBytes > 0 && this.queuedBytes + whole > this.maxQueuedBytes) return false
    if (this.bufferedBytes + whole > this.buffer.length) this.growBuffer(this.bufferedBytes + whole)
    writeHeader(this.view, this.bufferedBytes, head, stamp, bytes)
    this.buffer.set(prefix, this.bufferedBytes + HEADER_BYTES)
    this.buffer.set(body, this.bufferedBytes + HEADER_BYTES + prefix.length)
    this.bufferedBytes += whole
    this.frameCount++
    return true
  }

  /**
   * Returns all queued frames as one write, or null if there are none or too much is in flight. Call
   * `onWriteFinished` when the write completes.
   */
  takeCoalescedWrite(maxUnflushedBytes = MAX_UNFLUSHED_SOCKET_BYTES): CoalescedWrite | null {
    if (this.frameCount === 0 || this.unflushedSocketBytes >= maxUnflushedBytes) return null
    const write = { bytes: this.buffer.subarray(0, this.bufferedBytes), frameCount: this.frameCount }
    this.unflushedSocketBytes += this.bufferedBytes
    this.bufferedBytes = 0
    this.frameCount = 0
    this.buffer = this.spareBuffers.pop() ?? new Uint8Array(INITIAL_BUFFER_BYTES)
    this.view = new DataView(this.buffer.buffer)
    return write
  }

  /** Releases a buffer that the socket has flushed. */
  onWriteFinished(write: CoalescedWrite): void {
    this.unflushedSocketBytes -= write.bytes.length
    const whole = new Uint8Array(write.bytes.buffer)
    if (whole.length <= MAX_RETAINED_BUFFER_BYTES && this.spareBuffers.length < MAX_SPARE_BUFFERS)
      this.spareBuffers.push(whole)
  }

  private growBuffer(need: number): void {
    const larger = new Uint8Array(Math.max(need, 2 * this.buffer.length))
    larger.set(this.buffer.subarray(0, this.bufferedBytes))
    this.buffer = larger
    this.view = new DataView(larger.buffer)
  }
}
