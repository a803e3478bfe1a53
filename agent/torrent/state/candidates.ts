// A torrent's peer list: known addresses with their source and failure count, and the ban list. The list is
// bounded, and entries from a less trusted source (PEX) never evict those from a more trusted one (trackers).
// Addresses have already passed the SSRF policy in agent/discovery/address-policy.ts.

import type { Candidate, PeerNumber, Source } from './events.ts'
import { isSourceAllowed } from './private-sources.ts'

/** Maximum number of known addresses per torrent. */
const MAX_KNOWN_ADDRESSES = 2000
/** Maximum number of banned addresses per torrent. The oldest is forgotten first. */
const MAX_BANNED_ADDRESSES = 10_000
/** Maximum number of concurrent connection attempts per torrent. */
const MAX_CONCURRENT_DIALS = 16
/** Delay before redialing an address after its first failure. It doubles with each further failure. */
const RETRY_FIRST_MS = 5000
const MAX_RETRY_MS = 900_000
/** An address is forgotten after this many consecutive failures, unless it was added manually. */
const MAX_FAILURES = 8
/** Failing addresses are kept while the list is no larger than this. */
const MIN_KNOWN_ADDRESSES = 50
/** Delay before reconnecting to a peer that was connected. */
const RECONNECT_DELAY_MS = 10_000

/** How much each peer source is trusted. Addresses with higher values are dialed first and evicted last. */
const TRUST_BY_SOURCE: Record<Source, number> = {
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
  dialing: boolean
  /** Number of the connected peer, or 0 if not connected. */
  peer: PeerNumber
  /** True if the peer was a seeder when last seen, which makes it useless to another seeder. */
  seeder: boolean
  /** The peer that reported this address by PEX (BEP 11), or 0. */
  readonly pexSource: PeerNumber
}

/** Counts of a peer's PEX entries: still in the list, unreachable and reachable. */
type PexStats = { stored: number; unreachable: number; connected: number }

type ConnectedPeer = Candidate & { readonly number: PeerNumber }

const endpointKey = (address: string, port: number): string => `${address} ${port}`

export class Candidates {
  private readonly isPrivate: boolean
  private readonly entriesByEndpoint = new Map<string, CandidateEntry>()
  private readonly bannedAddresses = new Set<string>()
  /** Number of known ports per address. */
  private readonly portCountByAddress = new Map<string, number>()
  private readonly pexStats = new Map<PeerNumber, PexStats>()
  /** Number of connection attempts in progress. */
  dialingCount = 0

  constructor(isPrivate: boolean) {
    this.isPrivate = isPrivate
  }

  get count(): number {
    return this.entriesByEndpoint.size
  }

  /**
   * Adds an address. `pexSource` is the peer that reported it by PEX. Returns false if a rule or limit
   * rejects it.
   */
  add({ address, port }: Candidate, source: Source, seeder = false, pexSource: PeerNumber = 0): boolean {
    // The port can exceed 65,535, because earlier versions stored pinned peers with any five-digit port.
    if (port === 0 || port > 65_535 || this.bannedAddresses.has(address)) return false
    if (!isSourceAllowed(source, this.isPrivate)) return false
    const before = this.entriesByEndpoint.get(endpointKey(address, port))
    if (before !== undefined) {
      if (TRUST_BY_SOURCE[source] > TRUST_BY_SOURCE[before.source]) before.source = source
      // Adding an address manually resets its backoff.
      if (source === 'manual') before.notBeforeMs = 0
      return true
    }
    if (
      TRUST_BY_SOURCE[source] <= TRUST_BY_SOURCE.dht &&
      (this.portCountByAddress.get(address) ?? 0) >= MAX_PORTS_PER_ADDRESS
    )
      return false
    if (pexSource !== 0 && !this.trustsPexFrom(pexSource)) return false
    if (this.entriesByEndpoint.size >= MAX_KNOWN_ADDRESSES && !this.evictOne(TRUST_BY_SOURCE[source]))
      return false
    const none = { failures: 0, notBeforeMs: 0, dialing: false, peer: 0 }
    this.entriesByEndpoint.set(endpointKey(address, port), {
      address,
      port,
      source,
      seeder,
      pexSource,
      ...none,
    })
    this.portCountByAddress.set(address, 1 + (this.portCountByAddress.get(address) ?? 0))
    const pexStats = this.pexStats.get(pexSource)
    if (pexStats !== undefined) pexStats.stored++
    return true
  }

  /** Takes over the list from the metadata phase, except for sources that a private torrent may not use. */
  inheritFrom(from: Candidates): void {
    for (const [key, entry] of from.entriesByEndpoint) {
      if (!isSourceAllowed(entry.source, this.isPrivate)) continue
      this.entriesByEndpoint.set(key, entry)
      this.portCountByAddress.set(entry.address, 1 + (this.portCountByAddress.get(entry.address) ?? 0))
      this.dialingCount += Number(entry.dialing)
    }
    for (const [pexSource, pexStats] of from.pexStats) this.pexStats.set(pexSource, pexStats)
    for (const address of from.bannedAddresses) this.bannedAddresses.add(address)
  }

  hasEndpoint(address: string, port: number): boolean {
    return this.entriesByEndpoint.has(endpointKey(address, port))
  }

  private trustsPexFrom(pexSource: PeerNumber): boolean {
    let pexStats = this.pexStats.get(pexSource)
    if (pexStats === undefined)
      this.pexStats.set(pexSource, (pexStats = { stored: 0, unreachable: 0, connected: 0 }))
    return (
      pexStats.stored < MAX_PEX_ENTRIES_PER_PEER &&
      (pexStats.connected > 0 || pexStats.unreachable < MAX_UNREACHABLE_PEX_ENTRIES)
    )
  }

  private drop(entry: CandidateEntry): void {
    this.entriesByEndpoint.delete(endpointKey(entry.address, entry.port))
    const ports = this.portCountByAddress.get(entry.address)! - 1
    if (ports === 0) this.portCountByAddress.delete(entry.address)
    else this.portCountByAddress.set(entry.address, ports)
    const pexStats = this.pexStats.get(entry.pexSource)
    if (pexStats !== undefined) pexStats.stored--
  }

  /**
   * Evicts the entry with the most failures among those that are less trusted, or equally trusted and
   * failing. Returns false if there is none.
   */
  private evictOne(trust: number): boolean {
    let worst: CandidateEntry | null = null
    for (const entry of this.entriesByEndpoint.values()) {
      if (entry.peer !== 0 || entry.dialing) continue
      if (
        TRUST_BY_SOURCE[entry.source] > trust ||
        (TRUST_BY_SOURCE[entry.source] === trust && entry.failures === 0)
      )
        continue
      if (worst === null || entry.failures > worst.failures) worst = entry
    }
    if (worst !== null) this.drop(worst)
    return worst !== null
  }

  /**
   * Returns the best candidate to dial and marks it as being dialed, or returns null. `forSeeder` excludes
   * seeders.
   */
  takeNextToDial(nowMs: number, forSeeder: boolean): Candidate | null {
    if (this.dialingCount >= MAX_CONCURRENT_DIALS) return null
    let best: CandidateEntry | null = null
    for (const entry of this.entriesByEndpoint.values()) {
      if (entry.peer !== 0 || entry.dialing || entry.notBeforeMs > nowMs || (forSeeder && entry.seeder))
        continue
      if (best === null || candidateScore(entry) > candidateScore(best)) best = entry
    }
    if (best === null) return null
    best.dialing = true
    this.dialingCount++
    return best
  }

  private endDial(entry: CandidateEntry): void {
    if (entry.dialing) this.dialingCount--
    entry.dialing = false
  }

  recordUnreachable(address: string, port: number, nowMs: number): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined) return
    this.endDial(entry)
    entry.failures++
    entry.notBeforeMs = nowMs + Math.min(RETRY_FIRST_MS * 2 ** (entry.failures - 1), MAX_RETRY_MS)
    const pexStats = this.pexStats.get(entry.pexSource)
    if (
      pexStats !== undefined &&
      entry.failures === 1 &&
      ++pexStats.unreachable === MAX_UNREACHABLE_PEX_ENTRIES &&
      pexStats.connected === 0
    )
      this.dropPexEntriesFrom(entry.pexSource)
    else if (
      entry.failures >= MAX_FAILURES &&
      entry.source !== 'manual' &&
      this.entriesByEndpoint.size > MIN_KNOWN_ADDRESSES
    )
      this.drop(entry)
  }

  private dropPexEntriesFrom(pexSource: PeerNumber): void {
    for (const entry of this.entriesByEndpoint.values())
      if (entry.pexSource === pexSource && entry.source === 'pex' && entry.peer === 0 && !entry.dialing)
        this.drop(entry)
  }

  /** Records a completed handshake with the peer that listens at this address. */
  recordConnected(address: string, port: number, peer: PeerNumber): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined) return
    this.endDial(entry)
    entry.peer = peer
    entry.failures = 0
    const pexStats = this.pexStats.get(entry.pexSource)
    if (pexStats !== undefined) pexStats.connected++
  }

  /** Forgets the PEX statistics of a disconnected peer. */
  forgetPexStats(pexSource: PeerNumber): void {
    this.pexStats.delete(pexSource)
  }

  /** Records a disconnect. A `useless` peer gets the same backoff as an unreachable one. */
  recordDisconnected(peer: ConnectedPeer, seeder: boolean, useless: boolean, nowMs: number): void {
    const { address, port } = peer
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined || entry.peer !== peer.number) return
    entry.peer = 0
    entry.seeder = seeder
    if (useless) this.recordUnreachable(address, port, nowMs)
    else entry.notBeforeMs = nowMs + RECONNECT_DELAY_MS
  }

  /** Clears the backoff of peers with at most one failure. Called when pieces are wanted again. */
  resetBackoff(): void {
    for (const entry of this.entriesByEndpoint.values())
      if (entry.failures <= 1 && entry.notBeforeMs !== Number.POSITIVE_INFINITY) entry.notBeforeMs = 0
  }

  /** Marks an address as our own, so that it is never dialed. */
  markAsSelf(address: string, port: number): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined) return
    this.endDial(entry)
    entry.failures = 0
    entry.notBeforeMs = Number.POSITIVE_INFINITY
  }

  ban(address: string): void {
    if (this.bannedAddresses.size >= MAX_BANNED_ADDRESSES)
      this.bannedAddresses.delete(this.bannedAddresses.values().next().value!)
    this.bannedAddresses.add(address)
    for (const entry of this.entriesByEndpoint.values())
      if (entry.address === address) {
        this.endDial(entry)
        this.drop(entry)
      }
  }

  unban(address: string): void {
    this.bannedAddresses.delete(address)
  }

  isBanned(address: string): boolean {
    return this.bannedAddresses.has(address)
  }

  /** Yields the addresses worth saving for the next start: those without a current failure. */
  *[Symbol.iterator](): Iterator<Candidate> {
    for (const entry of this.entriesByEndpoint.values()) if (entry.failures === 0) yield entry
  }
}

const candidateScore = (entry: CandidateEntry): number =>
  TRUST_BY_SOURCE[entry.source] - 2 * entry.failures - (entry.seeder ? 0.5 : 0)
