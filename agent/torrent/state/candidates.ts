// A torrent's peer list: known addresses with their source and failure count, and the ban list. The list is
// bounded, and entries from a less trusted source (PEX) never evict those from a more trusted one (trackers).
// Addresses have already passed the SSRF policy in agent/network/address-policy.ts.

import { backoffMs } from '@skep/wire/backoff.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import type { Candidate, PeerDiscoverySource, PeerNumber } from './events.ts'
import { isSourceAllowed } from './private-sources.ts'

/** Maximum number of known addresses per torrent. */
const MAX_KNOWN_ADDRESSES = 2000
/** Maximum number of banned addresses per torrent. The oldest is forgotten first. */
const MAX_BANNED_ADDRESSES = 10_000
/** Maximum number of concurrent connection attempts per torrent. */
const MAX_CONCURRENT_DIALS = 16
/** The delays before an address that has failed is dialed again. */
const REDIAL_BACKOFF = { initialMs: 5000, maxMs: 900_000 }
/** An address is forgotten after this many consecutive failures, unless it was added manually. */
const MAX_CONSECUTIVE_DIAL_FAILURES = 8
/** Unreachable addresses are not forgotten while the torrent knows no more than this many addresses. */
const MIN_LIST_SIZE_TO_DROP_FAILING = 50
/** Delay before reconnecting to a peer that was connected. */
const RECONNECT_DELAY_MS = 10_000

/** A tracker response with at most this many peers makes the torrent dial all of them again. */
const MAX_PEERS_IN_SMALL_SWARM = 10

/** How much each peer source is trusted. Addresses with higher values are dialed first and evicted last. */
const TRUST_BY_SOURCE: Record<PeerDiscoverySource, number> = {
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
  source: PeerDiscoverySource
  consecutiveFailures: number
  /** Earliest time for the next connection attempt. */
  nextDialAtMs: number
  isDialing: boolean
  wasBackoffCleared?: true
  /** The ID of the connection to this address, or 0 if there is none. */
  connectedPeerNumber: PeerNumber
  /** True if the peer was a seeder when last seen, which makes it useless to another seeder. */
  seeder: boolean
  /** The peer that reported this address by PEX (BEP 11), or 0. */
  readonly reportedByPexPeer: PeerNumber
}

/** Counts of a peer's PEX entries: still in the list, unreachable and reachable. */
type PexStats = { storedCount: number; unreachableCount: number; connectedCount: number }

type ConnectedPeer = Candidate & { readonly peerNumber: PeerNumber }

function endpointKey(address: string, port: number): string {
  return `${address} ${port}`
}

export class CandidatePeerList {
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

  get knownEndpointCount(): number {
    return this.entriesByEndpoint.size
  }

  /**
   * Adds an address. `pexSource` is the peer that reported it by PEX. Returns false if a rule or limit
   * rejects it.
   */
  add(
    { address, port }: Candidate,
    source: PeerDiscoverySource,
    seeder = false,
    reportedByPexPeer: PeerNumber = 0,
  ): boolean {
    // Reject banned addresses and invalid ports.
    if (port === 0 || port > 65_535 || this.bannedAddresses.has(address)) return false
    if (!isSourceAllowed(source, this.isPrivate)) return false
    const before = this.entriesByEndpoint.get(endpointKey(address, port))
    if (before !== undefined) {
      if (TRUST_BY_SOURCE[source] > TRUST_BY_SOURCE[before.source]) before.source = source
      // Adding an address manually resets its backoff.
      if (source === 'manual') before.nextDialAtMs = 0
      return true
    }
    if (
      TRUST_BY_SOURCE[source] <= TRUST_BY_SOURCE.dht &&
      (this.portCountByAddress.get(address) ?? 0) >= MAX_PORTS_PER_ADDRESS
    )
      return false
    if (reportedByPexPeer !== 0 && !this.trustsPexFrom(reportedByPexPeer)) return false
    if (
      this.entriesByEndpoint.size >= MAX_KNOWN_ADDRESSES &&
      !this.evictLessTrustedEntry(TRUST_BY_SOURCE[source])
    )
      return false
    const none = { consecutiveFailures: 0, nextDialAtMs: 0, isDialing: false, connectedPeerNumber: 0 }
    this.entriesByEndpoint.set(endpointKey(address, port), {
      address,
      port,
      source,
      seeder,
      reportedByPexPeer,
      ...none,
    })
    this.portCountByAddress.set(address, 1 + (this.portCountByAddress.get(address) ?? 0))
    const pexStats = this.pexStats.get(reportedByPexPeer)
    if (pexStats !== undefined) pexStats.storedCount++
    return true
  }

  /**
   * Adds the peers that a source reported together. In a small swarm, a tracker's response also clears what
   * is known about them: a peer may have returned after a long backoff, or a former seeder may download
   * again.
   */
  addAll(peers: readonly Candidate[], source: PeerDiscoverySource): void {
    const shouldRetry = source === 'tracker' && peers.length <= MAX_PEERS_IN_SMALL_SWARM
    for (const peer of peers) {
      if (!this.add(peer, source) || !shouldRetry) continue
      const entry = this.entriesByEndpoint.get(endpointKey(peer.address, peer.port))!
      entry.seeder = false
      if (entry.nextDialAtMs !== Number.POSITIVE_INFINITY) entry.nextDialAtMs = 0
    }
  }

  /**
   * Copies the known and banned addresses from the metadata download. A private torrent skips the addresses
   * from sources that it may not use.
   */
  copyAllowedEntriesFrom(from: CandidatePeerList): void {
    for (const [key, entry] of from.entriesByEndpoint) {
      if (!isSourceAllowed(entry.source, this.isPrivate)) continue
      this.entriesByEndpoint.set(key, entry)
      this.portCountByAddress.set(entry.address, 1 + (this.portCountByAddress.get(entry.address) ?? 0))
      this.dialingCount += Number(entry.isDialing)
    }
    for (const [pexSource, pexStats] of from.pexStats) this.pexStats.set(pexSource, pexStats)
    for (const address of from.bannedAddresses) this.bannedAddresses.add(address)
  }

  hasEndpoint(address: string, port: number): boolean {
    return this.entriesByEndpoint.has(endpointKey(address, port))
  }

  private trustsPexFrom(pexSource: PeerNumber): boolean {
    const pexStats = this.pexStats.getOrInsert(pexSource, {
      storedCount: 0,
      unreachableCount: 0,
      connectedCount: 0,
    })
    return (
      pexStats.storedCount < MAX_PEX_ENTRIES_PER_PEER &&
      (pexStats.connectedCount > 0 || pexStats.unreachableCount < MAX_UNREACHABLE_PEX_ENTRIES)
    )
  }

  private removeEntry(entry: CandidateEntry): void {
    this.entriesByEndpoint.delete(endpointKey(entry.address, entry.port))
    const ports = this.portCountByAddress.get(entry.address)! - 1
    if (ports === 0) this.portCountByAddress.delete(entry.address)
    else this.portCountByAddress.set(entry.address, ports)
    const pexStats = this.pexStats.get(entry.reportedByPexPeer)
    if (pexStats !== undefined) pexStats.storedCount--
  }

  /**
   * Evicts the entry with the most failures among those that are less trusted, or equally trusted and
   * failing. Returns false if there is none.
   */
  private evictLessTrustedEntry(trust: number): boolean {
    let worst: CandidateEntry | null = null
    for (const entry of this.entriesByEndpoint.values()) {
      if (entry.connectedPeerNumber !== 0 || entry.isDialing) continue
      if (
        TRUST_BY_SOURCE[entry.source] > trust ||
        (TRUST_BY_SOURCE[entry.source] === trust && entry.consecutiveFailures === 0)
      )
        continue
      if (worst === null || entry.consecutiveFailures > worst.consecutiveFailures) worst = entry
    }
    if (worst !== null) this.removeEntry(worst)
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
      if (
        entry.connectedPeerNumber !== 0 ||
        entry.isDialing ||
        entry.nextDialAtMs > nowMs ||
        (forSeeder && entry.seeder)
      )
        continue
      if (best === null || dialPriorityOf(entry) > dialPriorityOf(best)) best = entry
    }
    if (best === null) return null
    best.isDialing = true
    this.dialingCount++
    return best
  }

  private clearDialingState(entry: CandidateEntry): void {
    if (entry.isDialing) this.dialingCount--
    entry.isDialing = false
  }

  recordUnreachable(address: string, port: number, nowMs: number): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined) return
    this.clearDialingState(entry)
    entry.consecutiveFailures++
    entry.nextDialAtMs = nowMs + backoffMs(REDIAL_BACKOFF, entry.consecutiveFailures - 1)
    const pexStats = this.pexStats.get(entry.reportedByPexPeer)
    if (
      pexStats !== undefined &&
      entry.consecutiveFailures === 1 &&
      ++pexStats.unreachableCount === MAX_UNREACHABLE_PEX_ENTRIES &&
      pexStats.connectedCount === 0
    )
      this.dropPexEntriesFrom(entry.reportedByPexPeer)
    else if (
      entry.consecutiveFailures >= MAX_CONSECUTIVE_DIAL_FAILURES &&
      entry.source !== 'manual' &&
      this.entriesByEndpoint.size > MIN_LIST_SIZE_TO_DROP_FAILING
    )
      this.removeEntry(entry)
  }

  private dropPexEntriesFrom(pexSource: PeerNumber): void {
    for (const entry of this.entriesByEndpoint.values())
      if (
        entry.reportedByPexPeer === pexSource &&
        entry.source === 'pex' &&
        entry.connectedPeerNumber === 0 &&
        !entry.isDialing
      )
        this.removeEntry(entry)
  }

  /**
   * Records a completed handshake with the peer that listens at this address. A duplicate connection does
   * not reset the backoff, or the second address of a dual-stack peer would be dialed every few seconds.
   */
  recordConnected(address: string, port: number, peer: PeerNumber, isDuplicate = false): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined) return
    this.clearDialingState(entry)
    entry.connectedPeerNumber = peer
    if (!isDuplicate) entry.consecutiveFailures = 0
    const pexStats = this.pexStats.get(entry.reportedByPexPeer)
    if (pexStats !== undefined) pexStats.connectedCount++
  }

  /** Forgets the PEX statistics of a disconnected peer. */
  forgetPexStats(pexSource: PeerNumber): void {
    this.pexStats.delete(pexSource)
  }

  /**
   * Records a disconnect. A `useless` connection, which transferred no data or was a duplicate, gets the
   * backoff of an unreachable address.
   */
  recordDisconnected(peer: ConnectedPeer, seeder: boolean, useless: boolean, nowMs: number): void {
    const { address, port } = peer
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined || entry.connectedPeerNumber !== peer.peerNumber) return
    entry.connectedPeerNumber = 0
    entry.seeder = seeder
    if (useless) this.recordUnreachable(address, port, nowMs)
    else entry.nextDialAtMs = nowMs + RECONNECT_DELAY_MS
  }

  /** Makes an address due now, but only once, so that a peer cannot cause a loop of connections. */
  clearBackoffOnce({ address, port }: Candidate): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined || entry.wasBackoffCleared) return
    entry.wasBackoffCleared = true
    entry.nextDialAtMs = 0
  }

  /** Clears the backoff of peers with at most one failure. Called when pieces are wanted again. */
  resetBackoff(): void {
    for (const entry of this.entriesByEndpoint.values())
      if (entry.consecutiveFailures <= 1 && entry.nextDialAtMs !== Number.POSITIVE_INFINITY)
        entry.nextDialAtMs = 0
  }

  /** Marks an address as our own, so that it is never dialed. */
  markAsSelf(address: string, port: number): void {
    const entry = this.entriesByEndpoint.get(endpointKey(address, port))
    if (entry === undefined) return
    this.clearDialingState(entry)
    entry.consecutiveFailures = 0
    entry.nextDialAtMs = Number.POSITIVE_INFINITY
  }

  ban(address: string): void {
    dropOldestBeyond(this.bannedAddresses.add(address), MAX_BANNED_ADDRESSES)
    for (const entry of this.entriesByEndpoint.values())
      if (entry.address === address) {
        this.clearDialingState(entry)
        this.removeEntry(entry)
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
    for (const entry of this.entriesByEndpoint.values()) if (entry.consecutiveFailures === 0) yield entry
  }
}

function dialPriorityOf(entry: CandidateEntry): number {
  return TRUST_BY_SOURCE[entry.source] - 2 * entry.consecutiveFailures - (entry.seeder ? 0.5 : 0)
}
