// Recognizes the addresses that many clients share, as they do behind a proxy or source NAT. A client
// announces one port for all of its torrents, so the ports tell a proxy from a seedbox, however busy that is.

import { mixWordIntoHash } from '../swarm/table/hashing.ts'

/** An address takes its slot from the previous one, so only addresses that announce often keep theirs. */
const SLOT_COUNT = 2048
/** Each port sets one of 32 bits. This many are set by about 30 random ports. */
const MIN_PORT_BITS = 20
/** Ports are forgotten after this time, because some clients choose a new one at each start. */
const PERIOD_MS = 3_600_000

export class SharedAddressDetector {
  private readonly keys = new Int32Array(SLOT_COUNT)
  private readonly portBits = new Int32Array(SLOT_COUNT)
  private readonly portBitCounts = new Uint8Array(SLOT_COUNT)

  /** Records an announce from the address at words[at]. Returns true if many clients share the address. */
  record(words: Int32Array, at: number, isIpv6: boolean, port: number, nowMs: number): boolean {
    const { keys, portBits, portBitCounts } = this
    // The hosts of a /64 are separate clients, so the whole address counts.
    let key = mixWordIntoHash(Math.imul(nowMs / PERIOD_MS, 0x9e3779b1), words[at]!)
    if (isIpv6) for (let i = 1; i < 4; i++) key = mixWordIntoHash(key, words[at + i]!)
    const slot = key & (SLOT_COUNT - 1)
    const bit = 1 << (Math.imul(port, 0x9e3779b1) >>> 27)
    if (keys[slot] !== key) {
      keys[slot] = key
      portBits[slot] = bit
      portBitCounts[slot] = 1
    } else if ((portBits[slot]! & bit) === 0) {
      portBits[slot]! |= bit
      portBitCounts[slot]!++
    }
    return portBitCounts[slot]! >= MIN_PORT_BITS
  }
}
