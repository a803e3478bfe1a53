// The socket interface of the load generators: many source sockets, with batched sends and receives through
// fixed buffers. It is implemented by mmsg.ts (Linux, one system call per batch) and dgram.ts (portable).

export type SocketOptions = {
  /** IP address and port of the tracker. */
  readonly target: { readonly address: string; readonly port: number; readonly family: 4 | 6 }
  /** Bind addresses, with one socket per entry. */
  readonly sourceAddresses: readonly string[]
  /** Maximum response size. Longer responses are truncated. */
  readonly maxResponseBytes: number
}

export type LoadSockets = {
  readonly engine: 'mmsg' | 'dgram'
  readonly socketCount: number
  /** Send buffer for up to `maxSegments` requests of equal size, stored back to back. */
  readonly segmentSendBuffer: Uint8Array
  readonly maxSegments: number
  /** Sends the first `count` segments of `size` bytes from socket `k`. Returns the number sent. */
  sendSegments(k: number, count: number, size: number): number
  /** Send buffer for up to `maxSlots` requests of any size, stored `slotBytes` apart. */
  readonly slotSendBuffer: Uint8Array
  readonly slotBytes: number
  readonly maxSlots: number
  sendSlots(k: number, count: number, lengths: Int32Array): number
  /**
   * Receives the datagrams available on socket `k` and returns their number, which is 0 or less if there are
   * none. Datagram i is in `receiveBuffer` at i * `receiveSlotBytes`, truncated to that size.
   * `receivedLengths[i]` is its full length.
   */
  receive(k: number): number
  readonly receiveBuffer: Uint8Array
  readonly receiveSlotBytes: number
  readonly receivedLengths: Int32Array
  /** Blocks for up to `milliseconds` until a socket is readable. A busy-polling caller does not need it. */
  waitUntilReadable(milliseconds: number): void
  /** Returns true if the last wait found socket `k` readable. */
  isReadable(k: number): boolean
  /** Calls `done` in a later event loop iteration, once a socket is readable or after `milliseconds`. */
  onceReadable(milliseconds: number, done: () => void): void
  /** Replaces socket `k` with one that has another port. If that fails, the old socket stays. */
  reopen(k: number): Promise<void>
  close(): void
}

export const MAX_SEGMENTS = 60
export const SEGMENT_BYTES = 98
export const MAX_SLOTS = 128
export const SLOT_BYTES = 320
export const MAX_RECEIVE_BATCH = 64
