// Incremental frame decoder for a byte stream. A frame contained in one input buffer is read in place, and
// only frames that span buffers are copied. Decoding stops at the first error, because the next frame
// boundary is then unknown.

import {
  bodyLengthOrHeaderError,
  type Frame,
  type FrameError,
  HEADER_BYTES,
  newFrame,
  readHeader,
} from './frame.ts'

/** A reassembly buffer larger than this is released after use. */
const MAX_RETAINED_BUFFER_BYTES = 1024 * 1024
const INITIAL_BUFFER_BYTES = 4096
/** Size of a full TLS record (RFC 8446, section 5.1). Large frames arrive in pieces of this size. */
const TLS_RECORD_BYTES = 16 * 1024
const EMPTY_BYTES = new Uint8Array(0)

export class FrameDecoder {
  /** Maximum body size. It is raised once the connection's hello is accepted. */
  maxBodyBytes: number
  /** The error that stopped decoding, or null. */
  error: FrameError | null = null
  private readonly reusedFrame = newFrame()
  private inputBuffer: Uint8Array = EMPTY_BYTES
  private inputView = new DataView(this.inputBuffer.buffer)
  private readOffset = 0
  /** True if a frame was read in place, so that a view of the current input buffer may exist. */
  private isInputBufferReferenced = false
  /** Collects the bytes of a frame that spans several input buffers. */
  private reassemblyBuffer = new Uint8Array(INITIAL_BUFFER_BYTES)
  private reassembledBytes = 0
  private expectedFrameBytes = HEADER_BYTES

  constructor(maxBodyBytes: number) {
    this.maxBodyBytes = maxBodyBytes
  }

  /** Supplies the next input buffer. `nextFrame` must have returned null for the previous one. */
  push(piece: Uint8Array): void {
    if (this.error !== null) return
    if (this.readOffset < this.inputBuffer.length)
      throw new Error('the previous input buffer has not been fully decoded')
    this.inputBuffer = piece
    this.inputView = new DataView(piece.buffer, piece.byteOffset, piece.byteLength)
    this.readOffset = 0
    this.isInputBufferReferenced = false
  }

  /**
   * Frees the last input buffer immediately if it is large, is not shared and was fully copied. Only the
   * owner of the buffers may call this. Garbage-collecting the buffers of a snapshot transfer costs more than
   * decrypting them.
   */
  freeInputBufferIfUnused(): void {
    const { buffer, length } = this.inputBuffer
    if (
      this.isInputBufferReferenced ||
      this.readOffset < length ||
      length < TLS_RECORD_BYTES ||
      length < buffer.byteLength
    )
      return
    this.push(EMPTY_BYTES)
    if (buffer instanceof ArrayBuffer) buffer.transfer(0)
  }

  /**
   * Returns the next complete frame, or null if more input is needed. The frame object is reused, and its
   * body is a view that is valid until the next call.
   */
  nextFrame(): Frame | null {
    if (this.error !== null) return null
    if (this.reassembledBytes > 0) return this.reassembleSplitFrame()
    const left = this.inputBuffer.length - this.readOffset
    if (left >= HEADER_BYTES) {
      const body = bodyLengthOrHeaderError(this.inputView, this.readOffset, this.maxBodyBytes)
      if (typeof body !== 'number') return this.fail(body)
      if (left >= HEADER_BYTES + body) {
        const from = this.readOffset
        this.readOffset += HEADER_BYTES + body
        this.isInputBufferReferenced = true
        return this.readFrame(this.inputBuffer, this.inputView, from, body)
      }
    }
    return left > 0 ? this.reassembleSplitFrame() : null
  }

  private reassembleSplitFrame(): Frame | null {
    if (this.reassembledBytes === 0) this.expectedFrameBytes = HEADER_BYTES
    for (;;) {
      const n = Math.min(
        this.expectedFrameBytes - this.reassembledBytes,
        this.inputBuffer.length - this.readOffset,
      )
      this.reassemblyBuffer.set(
        this.inputBuffer.subarray(this.readOffset, this.readOffset + n),
        this.reassembledBytes,
      )
      this.reassembledBytes += n
      this.readOffset += n
      if (this.reassembledBytes < this.expectedFrameBytes) return null
      const view = new DataView(this.reassemblyBuffer.buffer)
      const body = bodyLengthOrHeaderError(view, 0, this.maxBodyBytes)
      if (typeof body !== 'number') return this.fail(body)
      if (this.reassembledBytes === HEADER_BYTES + body) {
        const whole = this.reassemblyBuffer
        this.reassembledBytes = 0
        if (whole.length > MAX_RETAINED_BUFFER_BYTES)
          this.reassemblyBuffer = new Uint8Array(INITIAL_BUFFER_BYTES)
        return this.readFrame(whole, view, 0, body)
      }
      this.expectedFrameBytes = HEADER_BYTES + body
      if (this.reassemblyBuffer.length < this.expectedFrameBytes) {
        const larger = new Uint8Array(this.expectedFrameBytes)
        larger.set(this.reassemblyBuffer.subarray(0, this.reassembledBytes))
        this.reassemblyBuffer = larger
      }
    }
  }

  private readFrame(bytes: Uint8Array, view: DataView, from: number, body: number): Frame {
    readHeader(view, from, this.reusedFrame)
    this.reusedFrame.body = bytes.subarray(from + HEADER_BYTES, from + HEADER_BYTES + body)
    return this.reusedFrame
  }

  private fail(error: FrameError): null {
    this.error = error
    this.inputBuffer = EMPTY_BYTES
    this.readOffset = 0
    return null
  }
}
