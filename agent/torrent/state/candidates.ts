// A torrent's peer list: known addresses with their source and failure count, and the ban list. The list is
// bounded, and entries from a less trusted source (PEX) never evict those from a more trusted one (trackers).
// Addresses have already passed the SSRF policy in agent/discovery/address-policy.ts.

import type { Candidate, PeerNumber, Source } from './events.ts'
import { mayUse } from './private-sources.ts'

/** Maximum number of known addresses per torrent. */
const MAX_KNOWN = 2000
/** Maximum number of banned addresses per torrent. The oldest is forgotten first. */
const MAX_BANNED = 10_000
/** Maximum number of concurrent connection attempts per torrent. */
const MAX_DIALING = 16
/** Delay after the first failure. It doubles with each further failure. */
const RETRY_FIRST_MS = 5000
const MAX_RETRY_MS = 900_000
/** An address is forgotten after this many consecutive failures, unless it was added manually. */
const MAX_FAILURES = 8
/** Failing addresses are kept while the list is no larger than this. */
const MIN_KNOWN = 50
/** Delay before reconnecting to a peer that was connected. */
const RECONNECT_MS = 10_000

/** Trust by source. Higher values are dialed first and evicted last. */
const TRUST: Record<Source, number> = {
  manual: 6,
  tracker: 5,
  lsd: 4,
  incoming: 3,
  resume: 2,
  dht: 1,
  pex: 0,
}
/** Maximum number of ports per address from the DHT or PEX, so that we cannot be used to flood a host. */
const MAX_PORTS_PER_ADDRESS = 4
/** Maximum number of entries from one peer's PEX messages. */
const MAX_PEX_ENTRIES_PER_PEER = 200
/** A peer's PEX entries are discarded once this many were unreachable and none was reachable. */
const MAX_UNREACHABLE_PEX_ENTRIES = 20

type CandidateEntry = Candidate & {
  source: Source
  failures: number
  /** Earliest time for the next connection attempt. */
  notBeforeMs: number
  dialling: boolean
  /** Number of the connected peer, or 0 if not connected. */
  peer: PeerNumber
  /** True if the peer was a seeder when last seen, which makes it useless to another seeder. */
  seeder: boolean
  /** The peer that reported this address by PEX (BEP 11), or 0. */
  readonly teller: PeerNumber
}

/** Counts of a peer's PEX entries: still in the list, unreachable and reachable. */
type PexStats = { kept: number; wrong: number; right: number }

type Connected = Candidate & { readonly number: PeerNumber }

const keyOf = (address: string, port: number): string => `${address} ${port}`

export class Candidates {
  private readonly isPrivate: boolean
  private readonly known = new Map<string, CandidateEntry>()
  private readonly banned = new Set<string>()
  /** Number of known ports per address. */
  private readonly ports = new Map<string, number>()
  private readonly pexStats = new Map<PeerNumber, PexStats>()
  /** Number of connection attempts in progress. */
  dialling = 0

  constructor(isPrivate: boolean) {
    this.isPrivate = isPrivate
  }

  get count(): number {
    return this.known.size
  }

  /**
   * Adds an address. `teller` is the peer that reported it by PEX. Returns false if a rule or limit rejects
   * it.
   */
  add({ address, port }: Candidate, source: Source, seeder = false, teller: PeerNumber = 0): boolean {
    // Earlier versions stored pinned peers with any port of five digits.
    if (port === 0 || port > 65_535 || this.banned.has(address)) return false
    if (!mayUse(source, this.isPrivate)) return false
    const before = this.known.get(keyOf(address, port))
    if (before !== undefined) {
      if (TRUST[source] > TRUST[before.source]) before.source = source
      // Adding an address manually resets its backoff.
      if (source === 'manual') before.notBeforeMs = 0
      return true
    }
    if (TRUST[source] <= TRUST.dht && (this.ports.get(address) ?? 0) >= MAX_PORTS_PER_ADDRESS) return false
    if (teller !== 0 && !this.trustsPexFrom(teller)) return false
    if (this.known.size >= MAX_KNOWN && !this.evictOne(TRUST[source])) return false
    const none = { failures: 0, notBeforeMs: 0, dialling: false, peer: 0 }
    this.known.set(keyOf(address, port), { address, port, source, seeder, teller, ...none })
    this.ports.set(address, 1 + (this.ports.get(address) ?? 0))
    const pexStats = this.pexStats.get(teller)
    if (pexStats !== undefined) pexStats.kept++
    return true
  }

  /** Takes over the list from the metadata phase, except for sources that a private torrent may not use. */
  inherit(from: Candidates): void {
    for (const [key, one] of from.known) {
      if (!mayUse(one.source, this.isPrivate)) continue
      this.known.set(key, one)
      this.ports.set(one.address, 1 + (this.ports.get(one.address) ?? 0))
      this.dialling += Number(one.dialling)
    }
    for (const [teller, pexStats] of from.pexStats) this.pexStats.set(teller, pexStats)
    for (const address of from.banned) this.banned.add(address)
  }

  knows(address: string, port: number): boolean {
    return this.known.has(keyOf(address, port))
  }

  private trustsPexFrom(teller: PeerNumber): boolean {
    let pexStats = this.pexStats.get(teller)
    if (pexStats === undefined) this.pexStats.set(teller, (pexStats = { kept: 0, wrong: 0, right: 0 }))
    return (
      pexStats.kept < MAX_PEX_ENTRIES_PER_PEER &&
      (pexStats.right > 0 || pexStats.wrong < MAX_UNREACHABLE_PEX_ENTRIES)
    )
  }

  private drop(one: CandidateEntry): void {
    this.known.delete(keyOf(one.address, one.port))
    const ports = this.ports.get(one.address)! - 1
    if (ports === 0) this.ports.delete(one.address)
    else this.ports.set(one.address, ports)
    const pexStats = this.pexStats.get(one.teller)
    if (pexStats !== undefined) pexStats.kept--
  }

  /**
   * Evicts the entry with the most failures among those that are less trusted, or equally trusted and
   * failing. Returns false if there is none.
   */
  private evictOne(trust: number): boolean {
    let worst: CandidateEntry | null = null
    for (const one of this.known.values()) {
      if (one.peer !== 0 || one.dialling) continue
      if (TRUST[one.source] > trust || (TRUST[one.source] === trust && one.failures === 0)) continue
      if (worst === null || one.failures > worst.failures) worst = one
    }
    if (worst !== null) this.drop(worst)
    return worst !== null
  }

  /**
   * Returns the best candidate to dial and marks it as being dialed, or returns null. `forSeeder` excludes
   * seeders.
   */
  next(nowMs: number, forSeeder: boolean): Candidate | null {
    if (this.dialling >= MAX_DIALING) return null
    let best: CandidateEntry | null = null
    for (const one of this.known.values()) {
      if (one.peer !== 0 || one.dialling || one.notBeforeMs > nowMs || (forSeeder && one.seeder)) continue
      if (best === null || score(one) > score(best)) best = one
    }
    if (best === null) return null
    best.dialling = true
    this.dialling++
    return best
  }

  private dialled(one: CandidateEntry): void {
    if (one.dialling) this.dialling--
    one.dialling = false
  }

  unreachable(address: string, port: number, nowMs: number): void {
    const one = this.known.get(keyOf(address, port))
    if (one === undefined) return
    this.dialled(one)
    one.failures++
    one.notBeforeMs = nowMs + Math.min(RETRY_FIRST_MS * 2 ** (one.failures - 1), MAX_RETRY_MS)
    const pexStats = this.pexStats.get(one.teller)
    if (
      pexStats !== undefined &&
      one.failures === 1 &&
      ++pexStats.wrong === MAX_UNREACHABLE_PEX_ENTRIES &&
      pexStats.right === 0
    )
      this.dropPexEntriesFrom(one.teller)
    else if (one.failures >= MAX_FAILURES && one.source !== 'manual' && this.known.size > MIN_KNOWN)
      this.drop(one)
  }

  private dropPexEntriesFrom(teller: PeerNumber): void {
    for (const one of this.known.values())
      if (one.teller === teller && one.source === 'pex' && one.peer === 0 && !one.dialling) this.drop(one)
  }

  /** Records a completed handshake with the peer that listens at this address. */
  connected(address: string, port: number, peer: PeerNumber): void {
    const one = this.known.get(keyOf(address, port))
    if (one === undefined) return
    this.dialled(one)
    one.peer = peer
    one.failures = 0
    const pexStats = this.pexStats.get(one.teller)
    if (pexStats !== undefined) pexStats.right++
  }

  /** Forgets the PEX statistics of a disconnected peer. */
  left(teller: PeerNumber): void {
    this.pexStats.delete(teller)
  }

  /** Records a disconnect. A `useless` peer gets the same backoff as an unreachable one. */
  disconnected(peer: Connected, seeder: boolean, useless: boolean, nowMs: number): void {
    const { address, port } = peer
    const one = this.known.get(keyOf(address, port))
    if (one === undefined || one.peer !== peer.number) return
    one.peer = 0
    one.seeder = seeder
    if (useless) this.unreachable(address, port, nowMs)
    else one.notBeforeMs = nowMs + RECONNECT_MS
  }

  /** Clears the backoff of peers with at most one failure. Called when pieces are wanted again. */
  recall(): void {
    for (const one of this.known.values())
      if (one.failures <= 1 && one.notBeforeMs !== Number.POSITIVE_INFINITY) one.notBeforeMs = 0
  }

  /** Marks an address as our own, so that it is never dialed. */
  forget(address: string, port: number): void {
    const one = this.known.get(keyOf(address, port))
    if (one === undefined) return
    this.dialled(one)
    one.failures = 0
    one.notBeforeMs = Number.POSITIVE_INFINITY
  }

  ban(address: string): void {
    if (this.banned.size >= MAX_BANNED) this.banned.delete(this.banned.values().next().value!)
    this.banned.add(address)
    for (const one of this.known.values())
      if (one.address === address) {
        this.dialled(one)
        this.drop(one)
      }
  }

  pardon(address: string): void {
    this.banned.delete(address)
  }

  isBanned(address: string): boolean {
    return this.banned.has(address)
  }

  /** Yields the addresses worth saving for the next start: those without a current failure. */
  *[Symbol.iterator](): Iterator<Candidate> {
    for (const one of this.known.values()) if (one.failures === 0) yield one
  }
}

const score = (one: CandidateEntry): number => TRUST[one.source] - 2 * one.failures - (one.seeder ? 0.5 : 0)
