// UDP announces that wait for their change to be committed. A change's sequence number in the ring is also
// its slot here, so no search is needed, and its record stays in the ring until the outcome arrives. Slots
// never time out; only the response is dropped if it is too late. Retransmissions are not deduplicated,
// because clients retry after 15 seconds, which is longer than any wait, and changes are idempotent.

import { ENDPOINT_WORDS, type Inbox, saveEndpoint } from '../socket/slots.ts'

export class PendingCommits {
  declare readonly endpoints: Int32Array
  /** 32-bit words saved per announce to address its response, including any route back through a proxy. */
  declare readonly endpointWords: number
  declare readonly transactions: Int32Array
  /** Number of peers requested. */
  declare readonly wants: Int16Array
  /** Address families of the peers to return: 1 for IPv4, 2 for IPv6. */
  declare readonly families: Uint8Array
  /** Index of the worker's socket that received the request. */
  declare readonly sockets: Uint8Array
  declare readonly arrivedMs: Float64Array
  declare private readonly occupied: Uint8Array
  declare private readonly slotMask: number
  /**
   * Maximum number of pending announces. It is one less than the size of the change ring, whose next slot is
   * scratch space for the current request.
   */
  declare readonly capacity: number
  /**
   * Slots of committed announces whose swarm was being modified. Their responses are built in the next
   * iteration.
   */
  declare readonly retrySlots: Int32Array
  retryCount = 0
  /**
   * `oldestSequence` is the sequence number of the oldest announce that is still pending, and `nextSequence`
   * is the next one to assign.
   */
  declare private oldestSequence: number
  declare private nextSequence: number

  /**
   * `slots` is the size of the change ring, a power of two. `first` is the ring's next sequence number.
   * `routeWords` is the size of the proxy route that is saved with each endpoint
   * (tracker/frontend/udp/socket/slots.ts).
   */
  constructor(slots: number, first: number, routeWords = 0) {
    this.endpointWords = ENDPOINT_WORDS + routeWords
    this.endpoints = new Int32Array(slots * this.endpointWords)
    this.transactions = new Int32Array(slots)
    this.wants = new Int16Array(slots)
    this.families = new Uint8Array(slots)
    this.sockets = new Uint8Array(slots)
    this.arrivedMs = new Float64Array(slots)
    this.occupied = new Uint8Array(slots)
    this.retrySlots = new Int32Array(slots)
    this.slotMask = slots - 1
    this.capacity = slots - 1
    this.oldestSequence = first
    this.nextSequence = first
  }

  /** Number of slots in use, from the oldest announce that is still pending to the newest. */
  get count(): number {
    return (this.nextSequence - this.oldestSequence) | 0
  }

  get full(): boolean {
    return ((this.nextSequence - this.oldestSequence) | 0) >= this.capacity
  }

  /** Stores datagram `i` under `sequence`, which must be the ring's next sequence number. */
  add(
    sequence: number,
    inbox: Inbox,
    i: number,
    socket: number,
    transaction: number,
    want: number,
    families: number,
    nowMs: number,
  ): void {
    const slot = sequence & this.slotMask
    saveEndpoint(inbox, i, this.endpoints, slot * this.endpointWords)
    this.transactions[slot] = transaction
    this.wants[slot] = want
    this.families[slot] = families
    this.sockets[slot] = socket
    this.arrivedMs[slot] = nowMs
    this.occupied[slot] = 1
    this.nextSequence = (sequence + 1) | 0
  }

  /** Returns the slot of the announce with this sequence number, or -1 if it is not pending. */
  slot(sequence: number): number {
    const slot = sequence & this.slotMask
    return (sequence - this.oldestSequence) >>> 0 < this.count && this.occupied[slot] === 1 ? slot : -1
  }

  /** Frees the slot of a completed announce. It can be reused once all older slots are free too. */
  free(slot: number): void {
    this.occupied[slot] = 0
    while (
      this.oldestSequence !== this.nextSequence &&
      this.occupied[this.oldestSequence & this.slotMask] === 0
    )
      this.oldestSequence = (this.oldestSequence + 1) | 0
  }
}
