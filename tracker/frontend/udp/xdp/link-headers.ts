// A fixed-size table that assigns a number to each link-layer header (both MAC addresses and the VLAN tag)
// seen in requests. A response reuses the header of its request, so no neighbor table or routing is needed. A
// new header may evict an old one and invalidate its number. A response that still needs it is then dropped
// rather than sent to the wrong host.

/**
 * Words per entry: the 12 address bytes as in the request, then TPID and TCI, which are 0 without a VLAN tag.
 */
const LINK_WORDS = 4
/**
 * log2 of the table size. A tracker behind a router needs one entry, and one on a large LAN a few hundred.
 */
const SLOT_BITS = 12
const SLOTS = 1 << SLOT_BITS
/** Number of slots probed per lookup. */
const MAX_PROBES = 8

export class LinkHeaderTable {
  private readonly words = new Int32Array(SLOTS * LINK_WORDS)
  /** The 16-bit ID of the header in each slot: the slot index, with a reuse count in the upper 4 bits. */
  private readonly headerIds = Uint16Array.from({ length: SLOTS }, (_, slot) => slot)
  private readonly seed: number
  /** Selects which of the probed slots is evicted when they are all occupied. It rotates through them. */
  private nextEvictionProbe = 0
  private lastUsedSlot = 0

  /** `seed` prevents attackers from choosing addresses that collide. */
  constructor(seed: number) {
    this.seed = seed
  }

  /**
   * Returns the 16-bit ID of an Ethernet header, inserting it if needed. `a`, `b` and `c` hold its two MAC
   * addresses.
   */
  internHeader(a: number, b: number, c: number, tag: number): number {
    if (this.has(this.lastUsedSlot, a, b, c, tag)) return this.headerIds[this.lastUsedSlot]!
    let hash = this.seed
    for (const word of [a, b, c, tag]) hash = Math.imul(hash ^ word, 0x9e3779b1) ^ (hash >>> 15)
    hash = (hash ^ (hash >>> 15)) & (SLOTS - 1)
    for (let i = 0; i < MAX_PROBES; i++) {
      const slot = (hash + i) & (SLOTS - 1)
      if (this.has(slot, a, b, c, tag)) return this.markUsed(slot)
      if (this.has(slot, 0, 0, 0, 0)) return this.insert(slot, a, b, c, tag)
    }
    this.nextEvictionProbe = (this.nextEvictionProbe + 1) % MAX_PROBES
    return this.insert((hash + this.nextEvictionProbe) & (SLOTS - 1), a, b, c, tag)
  }

  /** Returns the word offset of entry `number`, or -1 if it has been evicted. */
  offsetOf(number: number): number {
    const slot = number & (SLOTS - 1)
    return this.headerIds[slot] === number ? slot * LINK_WORDS : -1
  }

  word(at: number): number {
    return this.words[at]!
  }

  private has(slot: number, a: number, b: number, c: number, tag: number): boolean {
    const { words } = this
    const at = slot * LINK_WORDS
    return words[at] === a && words[at + 1] === b && words[at + 2] === c && words[at + 3] === tag
  }

  private markUsed(slot: number): number {
    this.lastUsedSlot = slot
    return this.headerIds[slot]!
  }

  private insert(slot: number, a: number, b: number, c: number, tag: number): number {
    this.words.set([a, b, c, tag], slot * LINK_WORDS)
    this.headerIds[slot]! += SLOTS
    return this.markUsed(slot)
  }
}
