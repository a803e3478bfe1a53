// The receiving half of a uTP connection. It puts packets in order, and buffers them while one is missing or
// the reader is paused. A packet that does not fit is dropped without an ACK, so the peer sends it again.

import { MAX_SELECTIVE_ACK_BYTES, UTP_TYPE, type UtpPacket } from '@skep/wire/bittorrent/utp.ts'

/** The receive window. It allows about 130 Mbit/s at a round-trip time of 250 ms. */
const RECEIVE_WINDOW_BYTES = 4 * 1024 * 1024
/** Maximum distance of a buffered packet from the next one to deliver. */
const MAX_BUFFERED_PACKETS = 8192
/** The memory that a buffered packet needs besides its bytes (an estimate). */
const PACKET_OVERHEAD_BYTES = 300

/** The memory that all connections together may still use for buffered packets. */
export type ReceiveBudget = { freeBytes: number }

export class UtpReceiver {
  /** The number of the last packet that was received in order. */
  ackNr = 0
  isPaused = false
  private deliveredSeqNr = 0
  private readonly bufferedPackets = new Map<number, UtpPacket>()
  private bufferedBytes = 0
  private readonly budget: ReceiveBudget
  private readonly deliver: (packet: UtpPacket) => void

  /** `deliver` is called with each ST_DATA and ST_FIN packet, once and in order. */
  constructor(budget: ReceiveBudget, deliver: (packet: UtpPacket) => void) {
    this.budget = budget
    this.deliver = deliver
  }

  get windowBytes(): number {
    return this.isPaused ? 0 : Math.max(0, RECEIVE_WINDOW_BYTES - this.bufferedBytes)
  }

  get hasBufferedPackets(): boolean {
    return this.bufferedPackets.size > 0
  }

  /** The part of the budget that this connection uses. */
  get budgetedBytes(): number {
    return this.bufferedBytes + this.bufferedPackets.size * PACKET_OVERHEAD_BYTES
  }

  startAfter(seqNr: number): void {
    this.ackNr = this.deliveredSeqNr = seqNr & 0xffff
  }

  receive(packet: UtpPacket): void {
    const { seqNr } = packet
    const distance = (seqNr - this.deliveredSeqNr) & 0xffff
    if (distance === 0 || distance > MAX_BUFFERED_PACKETS || this.bufferedPackets.has(seqNr)) return
    if (distance === 1 && !this.isPaused) {
      this.startAfter(seqNr)
      this.deliver(packet)
    } else if (this.bufferedBytes < RECEIVE_WINDOW_BYTES && this.budget.freeBytes > 0) {
      // The caller reuses the packet's memory.
      this.bufferedPackets.set(seqNr, { ...packet, selectiveAck: null, bytes: new Uint8Array(packet.bytes) })
      this.accountFor(packet, 1)
    }
    this.deliverBufferedPackets()
  }

  /** Delivers the buffered packets that are next in order, unless the reader is paused. */
  deliverBufferedPackets(): void {
    if (this.bufferedPackets.size === 0) return
    while (this.bufferedPackets.has((this.ackNr + 1) & 0xffff)) this.ackNr = (this.ackNr + 1) & 0xffff
    while (!this.isPaused) {
      const packet = this.bufferedPackets.get((this.deliveredSeqNr + 1) & 0xffff)
      if (packet === undefined) return
      this.deliveredSeqNr = packet.seqNr
      this.bufferedPackets.delete(packet.seqNr)
      this.accountFor(packet, -1)
      this.deliver(packet)
    }
  }

  /** Returns the bit mask of the data packets that were received out of order, or null if there are none. */
  selectiveAck(): Uint8Array | null {
    if (this.bufferedPackets.size === 0) return null
    const mask = new Uint8Array(MAX_SELECTIVE_ACK_BYTES)
    let lastBit = -1
    for (const { type, seqNr } of this.bufferedPackets.values()) {
      const bit = (seqNr - this.ackNr - 2) & 0xffff
      if (bit >= 8 * mask.length || type !== UTP_TYPE.data) continue
      mask[bit >> 3]! |= 1 << (bit & 7)
      lastBit = Math.max(lastBit, bit)
    }
    return lastBit < 0 ? null : mask.subarray(0, 4 * ((lastBit >> 5) + 1))
  }

  /** Discards the buffered packets and returns their memory to the budget. */
  clear(): void {
    for (const packet of this.bufferedPackets.values()) this.accountFor(packet, -1)
    this.bufferedPackets.clear()
  }

  private accountFor({ bytes }: UtpPacket, sign: 1 | -1): void {
    this.bufferedBytes += sign * bytes.length
    this.budget.freeBytes -= sign * (bytes.length + PACKET_OVERHEAD_BYTES)
  }
}
