// Recognizes the addresses that many clients share, as they do behind a proxy or source NAT. A client
// announces one port for all of its torrents, so the ports tell a proxy from a seedbox, however busy that is.

import { mixWordIntoHash } from '../swarm/table/hashing.ts'

/** An address takes its slot from the previous one, so only addresses that announce often keep theirs. */
const SLOT_COUNT = 2048
/** Each port sets one of 32 bits. This many are set by about 30 random ports. */
const MIN_PORT_BITS = 20
/** A second set of bits counts only one port in this many, and so reaches the same limit at about 250. */
const PORTS_PER_SAMPLE = 8
/** Below that limit, a public address counts only while its sampled ports average fewer announces. */
const MIN_ANNOUNCES_PER_REPEATED_PORT = 2
/** Ports are forgotten after this time, because some clients choose a new one at each start. */
const PERIOD_MS = 3_600_000

export class SharedAddressDetector {
  private readonly keys = new Int32Array(SLOT_COUNT)
  private readonly sampledAnnounces = new Int32Array(SLOT_COUNT)
  private readonly ports = new PortSets()
  private readonly sampledPorts = new PortSets()

  /** Records an announce from the address at words[at]. Returns true if many clients share the address. */
  record(words: Int32Array, at: number, isIpv6: boolean, isPrivate: boolean, port: number, nowMs: number) {
    const { keys, sampledAnnounces, ports, sampledPorts } = this
    // The hosts of a /64 are separate clients, so the whole address counts.
    let key = mixWordIntoHash(Math.imul(nowMs / PERIOD_MS, 0x9e3779b1), words[at]!)
    if (isIpv6) for (let i = 1; i < 4; i++) key = mixWordIntoHash(key, words[at + i]!)
    const slot = key & (SLOT_COUNT - 1)
    if (keys[slot] !== key) {
      keys[slot] = key
      sampledAnnounces[slot] = 0
      ports.clear(slot)
      sampledPorts.clear(slot)
    }
    const portHash = Math.imul(port, 0x9e3779b1) >>> 24
    const member = (portHash / PORTS_PER_SAMPLE) | 0
    ports.add(slot, member)
    if (portHash % PORTS_PER_SAMPLE === 0) {
      sampledPorts.add(slot, member)
      sampledAnnounces[slot]!++
    }
    if (ports.sizes[slot]! < MIN_PORT_BITS) return false
    // A public address may be a shared seedbox, whose dozens of users keep repeating their ports.
    const sampleCount = sampledPorts.sizes[slot]!
    const repeatsPorts = sampledAnnounces[slot]! >= MIN_ANNOUNCES_PER_REPEATED_PORT * sampleCount
    return isPrivate || !repeatsPorts || sampleCount >= MIN_PORT_BITS
  }
}

/** For each slot, a set of numbers below 32. */
class PortSets {
  readonly sizes = new Uint8Array(SLOT_COUNT)
  private readonly bits = new Int32Array(SLOT_COUNT)

  clear(slot: number): void {
    this.bits[slot] = 0
    this.sizes[slot] = 0
  }

  add(slot: number, member: number): void {
    if ((this.bits[slot]! & (1 << member)) !== 0) return
    this.bits[slot]! |= 1 << member
    this.sizes[slot]!++
  }
}
