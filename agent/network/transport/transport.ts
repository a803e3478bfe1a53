// The transport interface: an ordered byte stream to one peer. It is implemented by TCP (tcp.ts), uTP
// (utp.ts) and the MSE wrapper (agent/peer/encryption/rc4-transport.ts).

import type { Duplex } from 'node:stream'

export type PeerTransport = {
  readonly address: string
  readonly port: number
  readonly isIncoming: boolean
  readonly isEncrypted: boolean
  /** True if the stream runs over uTP (BEP 29). */
  readonly isUtp?: boolean
  /** The listener for incoming data. It is replaced when a handshake completes. */
  listener: TransportListener
  /** Bytes written but not yet accepted by the OS. */
  readonly unsentBytes: number
  /** Buffers writes until `uncork`, so that they go out in one system call if possible. */
  cork(): void
  uncork(): void
  /**
   * Writes `bytes`. The caller must not modify them until `onWritten` is called, or ever if `onWritten` is
   * omitted.
   */
  write(bytes: Uint8Array, onWritten?: () => void): void
  /** Stops reading until `resume`, which applies backpressure to the peer. */
  pause(): void
  resume(): void
  /** Closes immediately and discards unsent data. The listener's `onClose` is called afterwards. */
  close(): void
  /**
   * TCP only: takes over the listener's data. The stream closes if the peer sends more than `maxReadBytes`.
   * It emits `end` only if the peer has closed in order and, with native calls, has acknowledged all data.
   */
  toStream?(maxReadBytes: number): Duplex
}

export type TransportListener = {
  /** Receives data. `bytes` is valid only during the call and may be modified. */
  onData(bytes: Buffer, from: number, to: number): void
  /** Called once when the connection has closed. No data is delivered afterwards. */
  onClose(reason: string): void
}
