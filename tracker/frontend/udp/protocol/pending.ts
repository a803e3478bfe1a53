// UDP announces that wait for their change to be committed. A change's sequence number in the ring is also
// its slot here, so no search is needed, and its record stays in the ring until the outcome arrives. Slots
// never time out; only the response is dropped if it is too late. Retransmissions are not deduplicated,
// because clients retry after 15 seconds, which is longer than any wait, and changes are idempotent.

import { type Inbox, REPLY_ADDRESS_WORDS, saveReplyAddress } from '../socket/slots.ts'

export class PendingCommits {
  declare readonly replyAddresses: Int32Array
  /** 32-bit words saved per announce to address its response, including any route back through a proxy. */
  declare readonly wordsPerReplyAddress: number
  declare readonly transactionIds: Int32Array
  /** For each pending announce, the number of peers that it requested. */
  declare readonly numwants: Int16Array
  /** For each pending announce, the index of the worker's socket that received it. */
  declare readonly socketIndexes: Uint8Array
  declare readonly arrivedMs: Float64Array
  declare private readonly slotInUseFlags: Uint8Array
  declare private readonly slotMask: number
  /**
   * Maximum number of announces that wait for a commit. It is one less than the size of the ring buffer to
   * the replica thread, because one slot is scratch space for the current request.
   */
  declare readonly capacity: number
  /**
   * Slots of committed announces whose swarm was being modified. Their responses are built in the next
   * iteration.
   */
  declare readonly retrySlots: Int32Array
  responseRetryCount = 0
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
    this.wordsPerReplyAddress = REPLY_ADDRESS_WORDS + routeWords
    this.replyAddresses = new Int32Array(slots * this.wordsPerReplyAddress)
    this.transactionIds = new Int32Array(slots)
    this.numwants = new Int16Array(slots)
    this.socketIndexes = new Uint8Array(slots)
    this.arrivedMs = new Float64Array(slots)
    this.slotInUseFlags = new Uint8Array(slots)
    this.retrySlots = new Int32Array(slots)
    this.slotMask = slots - 1
    this.capacity = slots - 1
    this.oldestSequence = first
    this.nextSequence = first
  }

  /** Number of slots in use, from the oldest announce that is still pending to the newest. */
  get usedSlotCount(): number {
    return (this.nextSequence - this.oldestSequence) | 0
  }

  /**
   * Remembers what is needed to respond to announce `i` of the inbox after its commit. `sequence` must be the
   * next sequence number of the ring buffer to the replica thread.
   */
  add(
    sequence: number,
    inbox: Inbox,
    i: number,
    socket: number,
    transaction: number,
    want: number,
    nowMs: number,
  ): void {
    const slot = sequence & this.slotMask
    saveReplyAddress(inbox, i, this.replyAddresses, slot * this.wordsPerReplyAddress)
    this.transactionIds[slot] = transaction
    this.numwants[slot] = want
    this.socketIndexes[slot] = socket
    this.arrivedMs[slot] = nowMs
    this.slotInUseFlags[slot] = 1
    this.nextSequence = (sequence + 1) | 0
  }

  /** Returns the slot of the announce with this sequence number, or -1 if it is not pending. */
  slotOfSequence(sequence: number): number {
    const slot = sequence & this.slotMask
    return (sequence - this.oldestSequence) >>> 0 < this.usedSlotCount && this.slotInUseFlags[slot] === 1
      ? slot
      : -1
  }

  /** Frees the slot of a completed announce. It can be reused once all older slots are free too. */
  freeSlot(slot: number): void {
    this.slotInUseFlags[slot] = 0
    while (
      this.oldestSequence !== this.nextSequence &&
      this.slotInUseFlags[this.oldestSequence & this.slotMask] === 0
    )
      this.oldestSequence = (this.oldestSequence + 1) | 0
  }
}
