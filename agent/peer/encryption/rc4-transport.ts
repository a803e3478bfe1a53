// Wraps a transport with RC4 encryption. Outgoing data is copied before it is encrypted, because the buffer
// may be shared with other peers.

import type { PeerTransport, TransportListener } from '../transport/transport.ts'
import type { Rc4 } from './rc4.ts'

export class EncryptedTransport implements PeerTransport, TransportListener {
  readonly address: string
  readonly port: number
  readonly incoming: boolean
  readonly encrypted = true
  hears: TransportListener = { bytes: () => {}, closed: () => {} }
  private readonly inner: PeerTransport
  private readonly reading: Rc4
  private readonly writing: Rc4

  constructor(inner: PeerTransport, reading: Rc4, writing: Rc4) {
    this.address = inner.address
    this.port = inner.port
    this.incoming = inner.incoming
    this.inner = inner
    this.reading = reading
    this.writing = writing
    inner.hears = this
  }

  bytes(bytes: Buffer, from: number, to: number): void {
    this.reading.apply(bytes, from, to)
    this.hears.bytes(bytes, from, to)
  }

  closed(reason: string): void {
    this.hears.closed(reason)
  }

  get waitingBytes(): number {
    return this.inner.waitingBytes
  }

  gather(): void {
    this.inner.gather()
  }

  send(): void {
    this.inner.send()
  }

  write(bytes: Uint8Array, taken?: () => void): void {
    const copy = Buffer.from(bytes)
    this.writing.apply(copy, 0, copy.length)
    this.inner.write(copy, taken)
  }

  pause(): void {
    this.inner.pause()
  }

  resume(): void {
    this.inner.resume()
  }

  close(): void {
    this.inner.close()
  }
}
