// Incremental frame decoder for a byte stream. A frame contained in one input buffer is read in place, and
// only frames that span buffers are copied. Decoding stops at the first error, because the next frame
// boundary is then unknown.

import { checkHeader, type Frame, type FrameError, HEADER_BYTES, newFrame, readHeader } from './frame.ts'

/** A reassembly buffer larger than this is released after use. */
const MAX_RETAINED_BUFFER_BYTES = 1024 * 1024
const INITIAL_BUFFER_BYTES = 4096
/** Size of a full TLS record (RFC 8446, section 5.1). Large frames arrive in pieces of this size. */
const TLS_RECORD_BYTES = 16 * 1024
const EMPTY = new Uint8Array(0)

export class FrameDecoder {
  /** Maximum body size. It is raised once the connection's hello is accepted. */
  maxBodyBytes: number
  /** The error that stopped decoding, or null. */
  error: FrameError | null = null
  private readonly frame = newFrame()
  private piece: Uint8Array = EMPTY
  private view = new DataView(this.piece.buffer)
  private readOffset = 0
  /** True if a frame was read in place, so that a view of the current input buffer may exist. */
  private pieceInUse = false
  /** Reassembly buffer. It holds `heldBytes` of the `neededBytes` bytes that are required. */
  private reassemblyBuffer = new Uint8Array(INITIAL_BUFFER_BYTES)
  private heldBytes = 0
  private neededBytes = HEADER_BYTES

  constructor(maxBodyBytes: number) {
    this.maxBodyBytes = maxBodyBytes
  }

  /** Supplies the next input buffer. `next` must have returned null for the previous one. */
  push(piece: Uint8Array): void {
    if (this.error !== null) return
    if (this.readOffset < this.piece.length)
      throw new Error('the previous input buffer has not been fully decoded')
    this.piece = piece
    this.view = new DataView(piece.buffer, piece.byteOffset, piece.byteLength)
    this.readOffset = 0
    this.pieceInUse = false
  }

  /**
   * Frees the last input buffer immediately if it is large, is not shared and was fully copied. Only the
   * owner of the buffers may call this. Garbage-collecting the buffers of a snapshot transfer costs more than
   * decrypting them.
   */
  free(): void {
    const { buffer, length } = this.piece
    if (
      this.pieceInUse ||
      this.readOffset < length ||
      length < TLS_RECORD_BYTES ||
      length < buffer.byteLength
    )
      return
    this.push(EMPTY)
    if (buffer instanceof ArrayBuffer) buffer.transfer(0)
  }

  /**
   * Returns the next complete frame, or null if more input is needed. The frame object is reused, and its
   * body is a view that is valid until the next call.
   */
  next(): Frame | null {
    if (this.error !== null) return null
    if (this.heldBytes > 0) return this.reassemble()
    const left = this.piece.length - this.readOffset
    if (left >= HEADER_BYTES) {
      const body = checkHeader(this.view, this.readOffset, this.maxBodyBytes)
      if (typeof body !== 'number') return this.fail(body)
      if (left >= HEADER_BYTES + body) {
        const from = this.readOffset
        this.readOffset += HEADER_BYTES + body
        this.pieceInUse = true
        return this.readFrame(this.piece, this.view, from, body)
      }
    }
    return left > 0 ? this.reassemble() : null
  }

  private reassemble(): Frame | null {
    if (this.heldBytes === 0) this.neededBytes = HEADER_BYTES
    for (;;) {
      const n = Math.min(this.neededBytes - this.heldBytes, this.piece.length - this.readOffset)
      this.reassemblyBuffer.set(this.piece.subarray(this.readOffset, this.readOffset + n), this.heldBytes)
      this.heldBytes += n
      this.readOffset += n
      if (this.heldBytes < this.neededBytes) return null
      const view = new DataView(this.reassemblyBuffer.buffer)
      const body = checkHeader(view, 0, this.maxBodyBytes)
      if (typeof body !== 'number') return this.fail(body)
      if (this.heldBytes === HEADER_BYTES + body) {
        const whole = this.reassemblyBuffer
        this.heldBytes = 0
        if (whole.length > MAX_RETAINED_BUFFER_BYTES)
          this.reassemblyBuffer = new Uint8Array(INITIAL_BUFFER_BYTES)
        return this.readFrame(whole, view, 0, body)
      }
      this.neededBytes = HEADER_BYTES + body
      if (this.reassemblyBuffer.length < this.neededBytes) {
        const larger = new Uint8Array(this.neededBytes)
        larger.set(this.reassemblyBuffer.subarray(0, this.heldBytes))
        this.reassemblyBuffer = larger
      }
    }
  }

  private readFrame(bytes: Uint8Array, view: DataView, from: number, body: number): Frame {
    readHeader(view, from, this.frame)
    this.frame.body = bytes.subarray(from + HEADER_BYTES, from + HEADER_BYTES + body)
    return this.frame
  }

  private fail(error: FrameError): null {
    this.error = error
    this.piece = EMPTY
    this.readOffset = 0
    return null
  }
}
