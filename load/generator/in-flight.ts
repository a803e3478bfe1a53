// The table of in-flight requests. It uses fixed arrays, and the slot number is encoded in the transaction ID
// for constant-time lookup.

export const KIND_CONNECT = 1
export const KIND_REFRESH = 2
export const KIND_JOIN = 3
export const KIND_PRELOAD = 4
export const KIND_SCRAPE = 5

/** Maximum number of info hashes in a generated scrape. */
export const HASHES_PER_SCRAPE = 10

export class InFlight {
  readonly kind: Uint8Array
  readonly socket: Uint16Array
  readonly torrent: Int32Array
  readonly rank: Int32Array
  readonly sentAt: Float64Array
  /**
   * Number of peers known to be in the swarm when the request was sent, which is a lower bound for the
   * response. `minSeeders` is the same for seeders.
   */
  readonly minPeers: Uint32Array
  readonly minSeeders: Uint32Array
  readonly transaction: Int32Array
  /** The torrents of a scrape, `HASHES_PER_SCRAPE` entries per slot. `rank` holds their number. */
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
    this.kind = new Uint8Array(size)
    this.socket = new Uint16Array(size)
    this.torrent = new Int32Array(size)
    this.rank = new Int32Array(size)
    this.sentAt = new Float64Array(size)
    this.minPeers = new Uint32Array(size)
    this.minSeeders = new Uint32Array(size)
    this.transaction = new Int32Array(size)
    this.scrapedTorrents = new Int32Array(size * HASHES_PER_SCRAPE)
    this.countBySocket = new Int32Array(sockets)
    this.freeSlotStack = Int32Array.from({ length: size }, (_, i) => size - 1 - i)
    this.freeCount = size
    this.sequence = sequence >>> 0
  }

  get freeSlots(): number {
    return this.freeCount
  }

  /**
   * Allocates a slot with a fresh transaction ID. The caller must first check that `freeSlots` is positive.
   */
  allocate(kind: number, socket: number, torrent: number, rank: number, now: number): number {
    const slot = this.freeSlotStack[--this.freeCount]!
    this.sequence = (this.sequence + 1) >>> 0
    this.kind[slot] = kind
    this.socket[slot] = socket
    this.torrent[slot] = torrent
    this.rank[slot] = rank
    this.sentAt[slot] = now
    this.transaction[slot] = (this.sequence << this.slotBits) | slot
    this.countBySocket[socket]!++
    return slot
  }

  /** Returns the slot that waits for this transaction on this socket, or -1. */
  find(transaction: number, socket: number): number {
    const slot = transaction & this.slotMask
    return this.kind[slot] !== 0 && this.transaction[slot] === transaction && this.socket[slot] === socket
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
    this.countBySocket[this.socket[slot]!]!--
    this.kind[slot] = 0
    this.freeSlotStack[this.freeCount++] = slot
  }

  /** Calls `lost` for every request sent before `then` and frees its slot. Returns their number. */
  expire(then: number, lost: (slot: number) => void): number {
    let expired = 0
    for (let slot = 0; slot <= this.slotMask; slot++)
      if (this.kind[slot] !== 0 && this.sentAt[slot]! < then) {
        lost(slot)
        this.release(slot)
        expired++
      }
    return expired
  }
}
