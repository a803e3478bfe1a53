// The table of in-flight requests. It uses fixed arrays, and the slot number is encoded in the transaction ID
// for constant-time lookup.

export const KIND_CONNECT = 1
export const KIND_REFRESH = 2
export const KIND_NEW_PEER = 3
export const KIND_PRELOAD = 4
export const KIND_SCRAPE = 5

/** Maximum number of info hashes in a generated scrape. */
export const HASHES_PER_SCRAPE = 10

export class InFlight {
  readonly requestKindBySlot: Uint8Array
  readonly socketIndexBySlot: Uint16Array
  readonly torrentBySlot: Int32Array
  readonly peerIndexOrHashCountBySlot: Int32Array
  readonly sentAtMsBySlot: Float64Array
  /**
   * Number of peers known to be in the swarm when the request was sent, which is a lower bound for the
   * response. `minExpectedSeedersBySlot` is the same for seeders.
   */
  readonly minExpectedPeersBySlot: Uint32Array
  readonly minExpectedSeedersBySlot: Uint32Array
  readonly transactionIdBySlot: Int32Array
  /**
   * The torrents of a scrape, `HASHES_PER_SCRAPE` entries per slot. `peerIndexOrHashCountBySlot` holds their
   * number.
   */
  readonly scrapedTorrents: Int32Array
  readonly countBySocket: Int32Array
  private readonly slotMask: number
  private readonly slotBits: number
  private readonly freeSlotStack: Int32Array
  private freeCount: number
  private sequence: number

  constructor(slots: number, sockets: number, sequence: number) {
    const size = 2 ** Math.ceil(Math.log2(slots))
    this.slotMask = size - 1
    this.slotBits = Math.log2(size)
    this.requestKindBySlot = new Uint8Array(size)
    this.socketIndexBySlot = new Uint16Array(size)
    this.torrentBySlot = new Int32Array(size)
    this.peerIndexOrHashCountBySlot = new Int32Array(size)
    this.sentAtMsBySlot = new Float64Array(size)
    this.minExpectedPeersBySlot = new Uint32Array(size)
    this.minExpectedSeedersBySlot = new Uint32Array(size)
    this.transactionIdBySlot = new Int32Array(size)
    this.scrapedTorrents = new Int32Array(size * HASHES_PER_SCRAPE)
    this.countBySocket = new Int32Array(sockets)
    this.freeSlotStack = Int32Array.from({ length: size }, (_, i) => size - 1 - i)
    this.freeCount = size
    this.sequence = sequence >>> 0
  }

  get freeSlotCount(): number {
    return this.freeCount
  }

  /**
   * Allocates a slot with a fresh transaction ID. The caller must first check that `freeSlotCount` is
   * positive.
   */
  allocate(kind: number, socket: number, torrent: number, rank: number, now: number): number {
    const slot = this.freeSlotStack[--this.freeCount]!
    this.sequence = (this.sequence + 1) >>> 0
    this.requestKindBySlot[slot] = kind
    this.socketIndexBySlot[slot] = socket
    this.torrentBySlot[slot] = torrent
    this.peerIndexOrHashCountBySlot[slot] = rank
    this.sentAtMsBySlot[slot] = now
    this.transactionIdBySlot[slot] = (this.sequence << this.slotBits) | slot
    this.countBySocket[socket]!++
    return slot
  }

  /** Returns the slot that waits for this transaction on this socket, or -1. */
  find(transaction: number, socket: number): number {
    const slot = transaction & this.slotMask
    return this.requestKindBySlot[slot] !== 0 &&
      this.transactionIdBySlot[slot] === transaction &&
      this.socketIndexBySlot[slot] === socket
      ? slot
      : -1
  }

  /**
   * Returns true if this transaction ID was issued recently, so its response is late or a duplicate. The most
   * recent three quarters of the sequence space count as recent.
   */
  wasIssued(transaction: number): boolean {
    const mask = 0xffffffff >>> this.slotBits
    return ((this.sequence - (transaction >>> this.slotBits)) & mask) < mask * 0.75
  }

  release(slot: number): void {
    this.countBySocket[this.socketIndexBySlot[slot]!]!--
    this.requestKindBySlot[slot] = 0
    this.freeSlotStack[this.freeCount++] = slot
  }

  /** Calls `lost` for every request sent before `then` and frees its slot. Returns their number. */
  expire(then: number, lost: (slot: number) => void): number {
    let expired = 0
    for (let slot = 0; slot <= this.slotMask; slot++)
      if (this.requestKindBySlot[slot] !== 0 && this.sentAtMsBySlot[slot]! < then) {
        lost(slot)
        this.release(slot)
        expired++
      }
    return expired
  }
}
