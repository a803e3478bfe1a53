// The table of in-flight requests. It uses fixed arrays, and the slot number is encoded in the transaction ID
// for constant-time lookup.

export const CONNECTING = 1
export const REFRESHING = 2
export const JOINING = 3
export const LOADING = 4
export const SCRAPING = 5

/** Maximum number of info hashes in a generated scrape. */
export const SCRAPE_HASHES = 10

export class InFlight {
  readonly kind: Uint8Array
  readonly socket: Uint16Array
  readonly torrent: Int32Array
  readonly rank: Int32Array
  readonly sentAt: Float64Array
  /**
   * Number of peers known to be in the swarm when the request was sent, which is a lower bound for the
   * response. `lowSeeders` is the same for seeders.
   */
  readonly low: Uint32Array
  readonly lowSeeders: Uint32Array
  readonly transaction: Int32Array
  /** The torrents of a scrape, `SCRAPE_HASHES` entries per slot. `rank` holds their number. */
  readonly scraped: Int32Array
  readonly bySocket: Int32Array
  private readonly mask: number
  private readonly shift: number
  private readonly free: Int32Array
  private freeCount: number
  private sequence: number

  constructor(slots: number, sockets: number, sequence: number) {
    const size = 2 ** Math.ceil(Math.log2(slots))
    this.mask = size - 1
    this.shift = Math.log2(size)
    this.kind = new Uint8Array(size)
    this.socket = new Uint16Array(size)
    this.torrent = new Int32Array(size)
    this.rank = new Int32Array(size)
    this.sentAt = new Float64Array(size)
    this.low = new Uint32Array(size)
    this.lowSeeders = new Uint32Array(size)
    this.transaction = new Int32Array(size)
    this.scraped = new Int32Array(size * SCRAPE_HASHES)
    this.bySocket = new Int32Array(sockets)
    this.free = Int32Array.from({ length: size }, (_, i) => size - 1 - i)
    this.freeCount = size
    this.sequence = sequence >>> 0
  }

  get freeSlots(): number {
    return this.freeCount
  }

  /** Allocates a slot with a fresh transaction ID. The caller must first check that `room` is positive. */
  allocate(kind: number, socket: number, torrent: number, rank: number, now: number): number {
    const slot = this.free[--this.freeCount]!
    this.sequence = (this.sequence + 1) >>> 0
    this.kind[slot] = kind
    this.socket[slot] = socket
    this.torrent[slot] = torrent
    this.rank[slot] = rank
    this.sentAt[slot] = now
    this.transaction[slot] = (this.sequence << this.shift) | slot
    this.bySocket[socket]!++
    return slot
  }

  /** Returns the slot that waits for this transaction on this socket, or -1. */
  find(transaction: number, socket: number): number {
    const slot = transaction & this.mask
    return this.kind[slot] !== 0 && this.transaction[slot] === transaction && this.socket[slot] === socket
      ? slot
      : -1
  }

  /**
   * Returns true if this transaction ID was issued recently, so its response is late or a duplicate. The most
   * recent three quarters of the sequence space count as recent.
   */
  wasIssued(transaction: number): boolean {
    const mask = 0xffffffff >>> this.shift
    return ((this.sequence - (transaction >>> this.shift)) & mask) < mask * 0.75
  }

  release(slot: number): void {
    this.bySocket[this.socket[slot]!]!--
    this.kind[slot] = 0
    this.free[this.freeCount++] = slot
  }

  /** Calls `lost` for every request sent before `then` and frees its slot. Returns their number. */
  expire(then: number, lost: (slot: number) => void): number {
    let expired = 0
    for (let slot = 0; slot <= this.mask; slot++)
      if (this.kind[slot] !== 0 && this.sentAt[slot]! < then) {
        lost(slot)
        this.release(slot)
        expired++
      }
    return expired
  }
}
