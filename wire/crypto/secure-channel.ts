// An encrypted message channel between the web UI and an agent over an untrusted relay. Messages are split
// into records, with window-based flow control so that the relay buffers little. A dropped, modified or
// replayed record closes the channel. This module also runs in browsers.
//
// A plaintext record is a type byte followed by its body:
//   0  a fragment of a UTF-8 message
//   1  the last fragment of a message
//   2  acknowledgment: u32 total of fragment bytes received, modulo 2^32
//   3  close: u16 code and reason text, as in a WebSocket close frame

import type { Ciphers } from './noise.ts'

const FRAGMENT_RECORD = 0
const LAST_FRAGMENT_RECORD = 1
const ACK_RECORD = 2
const CLOSE_RECORD = 3
/** Maximum fragment size in bytes. */
const MAX_FRAGMENT_BYTES = 16 * 1024
/** Flow control window: the unacknowledged bytes at which sending pauses. */
export const WINDOW_BYTES = 64 * 1024
/** An acknowledgment is sent after this many bytes. */
const ACK_INTERVAL_BYTES = WINDOW_BYTES / 4
const UINT32_MODULUS = 2 ** 32
/** Close code for an abnormal closure (RFC 6455, section 7.4.1). */
export const CLOSE_ABNORMAL = 1006

export type EncryptedChannelOptions = {
  readonly ciphers: Ciphers
  /** Maximum size of an incoming message, in bytes. */
  readonly maxMessageBytes: number
  /** Sends a record. The transport must preserve order. */
  readonly send: (record: Uint8Array) => void
  readonly onMessage: (text: string) => void
  /**
   * Called once when the channel closes. `code` is 1006 if a record failed authentication or the transport
   * was lost.
   */
  readonly onClose: (code: number, reason: string) => void
}

export class EncryptedChannel {
  private readonly options: EncryptedChannelOptions
  private readonly sendQueue: Uint8Array[] = []
  private queuedBytes = 0
  private sentBytes = 0
  private ackedBytes = 0
  private receivedFragments: Uint8Array[] = []
  private partBytes = 0
  private receivedBytes = 0
  private lastAckSent = 0
  private isClosed = false

  constructor(options: EncryptedChannelOptions) {
    this.options = options
  }

  /** Number of bytes that are queued or unacknowledged. */
  get bufferedAmount(): number {
    return this.queuedBytes + this.sentBytes - this.ackedBytes
  }

  send(text: string): void {
    if (this.isClosed) return
    const bytes = new TextEncoder().encode(text)
    for (let at = 0; at === 0 || at < bytes.length; at += MAX_FRAGMENT_BYTES) {
      const part = bytes.subarray(at, at + MAX_FRAGMENT_BYTES)
      this.sendQueue.push(
        encodeRecord(at + MAX_FRAGMENT_BYTES < bytes.length ? FRAGMENT_RECORD : LAST_FRAGMENT_RECORD, part),
      )
      this.queuedBytes += part.length
    }
    this.sendQueued()
  }

  private sendQueued(): void {
    while (this.sendQueue.length > 0 && this.sentBytes - this.ackedBytes < WINDOW_BYTES) {
      const next = this.sendQueue.shift()!
      this.queuedBytes -= next.length - 1
      this.sentBytes += next.length - 1
      this.sendRecord(next)
    }
  }

  private sendRecord(plaintext: Uint8Array): void {
    this.options.send(this.options.ciphers.out.seal(plaintext))
  }

  /** Sends a close record and discards queued messages. */
  close(code: number, reason: string): void {
    if (this.isClosed) return
    const text = new TextEncoder().encode(reason)
    const body = new Uint8Array(2 + text.length)
    new DataView(body.buffer).setUint16(0, code)
    body.set(text, 2)
    this.sendRecord(encodeRecord(CLOSE_RECORD, body))
    this.end(code, reason)
  }

  /** Closes the channel because the transport is gone. */
  abort(): void {
    this.end(CLOSE_ABNORMAL, '')
  }

  private end(code: number, reason: string): void {
    if (this.isClosed) return
    this.isClosed = true
    this.sendQueue.length = 0
    this.receivedFragments = []
    this.options.onClose(code, reason)
  }

  receive(sealed: Uint8Array): void {
    if (this.isClosed) return
    const plaintext = this.options.ciphers.in.open(sealed)
    if (plaintext === null || plaintext.length === 0) {
      this.abort()
      return
    }
    const body = plaintext.subarray(1)
    const numbers = new DataView(plaintext.buffer, plaintext.byteOffset + 1, body.length)
    if (plaintext[0] === FRAGMENT_RECORD || plaintext[0] === LAST_FRAGMENT_RECORD)
      this.receivePart(body, plaintext[0] === LAST_FRAGMENT_RECORD)
    else if (plaintext[0] === ACK_RECORD && body.length === 4) {
      const more =
        (numbers.getUint32(0) - (this.ackedBytes % UINT32_MODULUS) + UINT32_MODULUS) % UINT32_MODULUS
      if (more > this.sentBytes - this.ackedBytes) {
        this.abort()
        return
      }
      this.ackedBytes += more
      this.sendQueued()
    } else if (plaintext[0] === CLOSE_RECORD && body.length >= 2)
      this.end(numbers.getUint16(0), new TextDecoder().decode(body.subarray(2)))
    else this.abort()
  }

  private receivePart(part: Uint8Array, isLast: boolean): void {
    this.receivedFragments.push(part)
    this.partBytes += part.length
    if (this.partBytes > this.options.maxMessageBytes) {
      this.close(1009, 'the message is too large')
      return
    }
    this.receivedBytes += part.length
    if (this.receivedBytes - this.lastAckSent >= ACK_INTERVAL_BYTES) {
      this.lastAckSent = this.receivedBytes
      const body = new Uint8Array(4)
      new DataView(body.buffer).setUint32(0, this.receivedBytes % UINT32_MODULUS)
      this.sendRecord(encodeRecord(ACK_RECORD, body))
    }
    if (!isLast) return
    const decoder = new TextDecoder()
    const text =
      this.receivedFragments.map((part) => decoder.decode(part, { stream: true })).join('') + decoder.decode()
    this.receivedFragments = []
    this.partBytes = 0
    this.options.onMessage(text)
  }
}

function encodeRecord(kind: number, body: Uint8Array): Uint8Array {
  const plaintext = new Uint8Array(1 + body.length)
  plaintext[0] = kind
  plaintext.set(body, 1)
  return plaintext
}
