// A fixed-size table that assigns a number to each link-layer header (both MAC addresses and the VLAN tag)
// seen in requests. A response reuses the header of its request, so no neighbor table or routing is needed. A
// new header may evict an old one and invalidate its number. A response that still needs it is then dropped
// rather than sent to the wrong host.

/**
 * 32-bit words per stored Ethernet header: three for the two MAC addresses, and one for the VLAN tag or 0.
 */
const WORDS_PER_HEADER = 4
/**
 * log2 of the table size. A tracker behind a router needs one entry, and one on a large LAN a few hundred.
 */
const TABLE_SLOTS_LOG2 = 12
const TABLE_SLOTS = 1 << TABLE_SLOTS_LOG2
/** Number of slots probed per lookup. */
const MAX_LINEAR_PROBES = 8

export class LinkHeaderTable {
  private readonly headerWords = new Int32Array(TABLE_SLOTS * WORDS_PER_HEADER)
  /** The 16-bit ID of the header in each slot: the slot index, with a reuse count in the upper 4 bits. */
  private readonly headerIds = Uint16Array.from({ length: TABLE_SLOTS }, (_, slot) => slot)
  private readonly hashSeed: number
  /** Selects which of the probed slots is evicted when they are all occupied. It rotates through them. */
  private evictionProbeOffset = 0
  private lastUsedSlot = 0

  /** `seed` prevents attackers from choosing addresses that collide. */
  constructor(seed: number) {
    this.hashSeed = seed
  }

  /**
   * Returns the 16-bit ID of an Ethernet header, inserting it if needed. `a`, `b` and `c` hold its two MAC
   * addresses.
   */
  internHeader(a: number, b: number, c: number, tag: number): number {
    if (this.slotHoldsHeader(this.lastUsedSlot, a, b, c, tag)) return this.headerIds[this.lastUsedSlot]!
    let hash = this.hashSeed
    for (const word of [a, b, c, tag]) hash = Math.imul(hash ^ word, 0x9e3779b1) ^ (hash >>> 15)
    hash = (hash ^ (hash >>> 15)) & (TABLE_SLOTS - 1)
    for (let i = 0; i < MAX_LINEAR_PROBES; i++) {
      const slot = (hash + i) & (TABLE_SLOTS - 1)
      if (this.slotHoldsHeader(slot, a, b, c, tag)) return this.rememberSlotAndGetId(slot)
      if (this.slotHoldsHeader(slot, 0, 0, 0, 0)) return this.insert(slot, a, b, c, tag)
    }
    this.evictionProbeOffset = (this.evictionProbeOffset + 1) % MAX_LINEAR_PROBES
    return this.insert((hash + this.evictionProbeOffset) & (TABLE_SLOTS - 1), a, b, c, tag)
  }

  /**
   * Returns the word offset in the table of the header with this ID, or -1 if that header has been evicted.
   */
  wordOffsetOfHeader(number: number): number {
    const slot = number & (TABLE_SLOTS - 1)
    return this.headerIds[slot] === number ? slot * WORDS_PER_HEADER : -1
  }

  headerWordAt(at: number): number {
    return this.headerWords[at]!
  }

  private slotHoldsHeader(slot: number, a: number, b: number, c: number, tag: number): boolean {
    const { headerWords } = this
    const at = slot * WORDS_PER_HEADER
    return (
      headerWords[at] === a &&
      headerWords[at + 1] === b &&
      headerWords[at + 2] === c &&
      headerWords[at + 3] === tag
    )
  }

  private rememberSlotAndGetId(slot: number): number {
    this.lastUsedSlot = slot
    return this.headerIds[slot]!
  }

  private insert(slot: number, a: number, b: number, c: number, tag: number): number {
    this.headerWords.set([a, b, c, tag], slot * WORDS_PER_HEADER)
    this.headerIds[slot]! += TABLE_SLOTS
    return this.rememberSlotAndGetId(slot)
  }
}
