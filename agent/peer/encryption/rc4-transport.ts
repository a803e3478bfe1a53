// Wraps a transport with RC4 encryption. Outgoing data is copied before it is encrypted, because the buffer
// may be shared with other peers.

import type { PeerTransport, TransportListener } from '../../network/transport/transport.ts'
import type { Rc4 } from './rc4.ts'

export class EncryptedTransport implements PeerTransport, TransportListener {
  readonly address: string
  readonly port: number
  readonly isIncoming: boolean
  readonly isEncrypted = true
  readonly isUtp: boolean
  listener: TransportListener = { onData: () => {}, onClose: () => {} }
  private readonly innerTransport: PeerTransport
  private readonly decryptor: Rc4
  private readonly encryptor: Rc4

  constructor(inner: PeerTransport, decryptor: Rc4, encryptor: Rc4) {
    this.address = inner.address
    this.port = inner.port
    this.isIncoming = inner.isIncoming
    this.isUtp = inner.isUtp ?? false
    this.innerTransport = inner
    this.decryptor = decryptor
    this.encryptor = encryptor
    inner.listener = this
  }

  onData(bytes: Buffer, from: number, to: number): void {
    this.decryptor.xorWithKeystream(bytes, from, to)
    this.listener.onData(bytes, from, to)
  }

  onClose(reason: string): void {
    this.listener.onClose(reason)
  }

  get unsentBytes(): number {
    return this.innerTransport.unsentBytes
  }

  cork(): void {
    this.innerTransport.cork()
  }

  uncork(): void {
    this.innerTransport.uncork()
  }

  write(bytes: Uint8Array, onWritten?: () => void): void {
    const copy = Buffer.from(bytes)
    this.encryptor.xorWithKeystream(copy, 0, copy.length)
    this.innerTransport.write(copy, onWritten)
  }

  pause(): void {
    this.innerTransport.pause()
  }

  resume(): void {
    this.innerTransport.resume()
  }

  close(): void {
    this.innerTransport.close()
  }
}
