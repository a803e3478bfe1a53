// One iterative Kademlia lookup (BEP 5). It queries ever closer nodes until the closest have responded. It
// does no I/O and takes the time as an argument.
//
// Defenses against Sybil attacks:
// - Nodes whose ID does not match their address (BEP 42) are queried, but have a separate quota and never
//   terminate the lookup.
// - Each subnet gets at most two candidates.
// - A node that responds with a different ID than advertised counts as unresponsive.

import type { Endpoint, NodeInfo } from '@skep/wire/bittorrent/dht.ts'
import { compareDistance, isLocalAddress, isValidNodeId, subnetOf } from './node-id.ts'
import { endpointKey, K } from './table.ts'

/** Maximum number of queries in flight. */
const MAX_QUERIES_IN_FLIGHT = 5
/** A query older than this no longer counts as in flight, so that the lookup also tries other nodes. */
const SLOW_QUERY_THRESHOLD_MS = 1000
/** Maximum number of nodes with an invalid BEP 42 ID to query, including unresponsive ones. */
const MAX_INVALID_ID_NODES = 2 * K
const MAX_CANDIDATES_PER_SUBNET = 2
const MAX_CANDIDATES = 128
const MAX_QUERIES_PER_LOOKUP = 160

export type LookupCandidate = Endpoint & {
  /** The node's ID, or null for a bootstrap node that has not responded yet. */
  readonly id: Uint8Array | null
  readonly hasValidBep42Id: boolean
  readonly subnet: string
  state: 'new' | 'queried' | 'responded' | 'timed-out'
  queriedAtMs: number
  announceToken: Uint8Array | null
}

export class Lookup {
  readonly targetId: Uint8Array
  sentQueryCount = 0
  /** The nodes known to this lookup: bootstrap nodes first, then the others by increasing distance. */
  private readonly candidates: LookupCandidate[] = []
  private readonly seenEndpoints = new Set<string>()
  private slowestResponseMs = 0

  constructor(target: Uint8Array, seeds: readonly NodeInfo[], bootstrapNodes: readonly Endpoint[]) {
    this.targetId = target
    for (const { address, port } of bootstrapNodes) this.addCandidate(null, address, port)
    for (const { id, address, port } of seeds) this.addCandidate(id, address, port)
  }

  /** Returns the next node to query, or null if there is none right now. Use `isDone` to detect the end. */
  takeNextNodeToQuery(now: number): LookupCandidate | null {
    if (
      this.sentQueryCount >= MAX_QUERIES_PER_LOOKUP ||
      this.countQueriesInFlight(now) >= MAX_QUERIES_IN_FLIGHT
    )
      return null
    const found = this.firstEligibleCandidate(now)
    if (found === null) return null
    found.state = 'queried'
    found.queriedAtMs = now
    this.sentQueryCount++
    return found
  }

  /**
   * True if no node is left to query, and no closer node is likely to respond. Once K nodes have responded,
   * their round trips show how long a query is worth waiting for. On a slow link, all queries are slow.
   */
  isDone(now: number): boolean {
    const patienceMs = Math.max(SLOW_QUERY_THRESHOLD_MS, 2 * this.slowestResponseMs)
    let responders = 0
    let hasOverdueQuery = false
    for (const { state, hasValidBep42Id, queriedAtMs } of this.candidates) {
      if (state === 'queried' && now - queriedAtMs < patienceMs) return false
      hasOverdueQuery ||= state === 'queried'
      if (state === 'responded' && hasValidBep42Id && ++responders === K) break
    }
    if (hasOverdueQuery && responders < K) return false
    return this.sentQueryCount >= MAX_QUERIES_PER_LOOKUP || this.firstEligibleCandidate(now) === null
  }

  private countQueriesInFlight(now: number): number {
    let count = 0
    for (const { state, queriedAtMs } of this.candidates)
      if (state === 'queried' && now - queriedAtMs < SLOW_QUERY_THRESHOLD_MS) count++
    return count
  }

  private firstEligibleCandidate(now: number): LookupCandidate | null {
    let valid = 0
    let invalid = 0
    for (const candidate of this.candidates) {
      const { state, hasValidBep42Id, id, queriedAtMs } = candidate
      if (id !== null) {
        if (
          hasValidBep42Id &&
          (state === 'responded' || (state === 'queried' && now - queriedAtMs < SLOW_QUERY_THRESHOLD_MS))
        )
          valid++
        if (!hasValidBep42Id && ++invalid > MAX_INVALID_ID_NODES) continue
      }
      if (state === 'new') return candidate
      if (valid >= K) return null
    }
    return null
  }

  recordTimeout(candidate: LookupCandidate): void {
    candidate.state = 'timed-out'
  }

  /**
   * Records a response. Returns false if the node's ID differs from the advertised one, in which case the
   * response must be ignored.
   */
  recordResponse(
    candidate: LookupCandidate,
    id: Uint8Array,
    nodes: readonly NodeInfo[],
    token: Uint8Array | null,
    now: number,
  ): boolean {
    if (candidate.id !== null && compareDistance(this.targetId, candidate.id, id) !== 0) {
      candidate.state = 'timed-out'
      return false
    }
    candidate.state = 'responded'
    candidate.announceToken = token
    this.slowestResponseMs = Math.max(this.slowestResponseMs, now - candidate.queriedAtMs)
    if (candidate.id === null) {
      // The bootstrap node's ID is now known, so it competes for the announce like any other node.
      this.candidates.splice(this.candidates.indexOf(candidate), 1)
      this.insertByDistance({ ...candidate, id, hasValidBep42Id: isValidNodeId(candidate.address, id) })
    }
    for (const { id, address, port } of nodes) this.addCandidate(id, address, port)
    return true
  }

  private addCandidate(id: Uint8Array | null, address: string, port: number): void {
    if (this.seenEndpoints.has(endpointKey({ address, port }))) return
    const subnet = subnetOf(address)
    const same = this.candidates.filter((other) => other.subnet === subnet && other.state !== 'timed-out')
    if (same.length >= MAX_CANDIDATES_PER_SUBNET && !isLocalAddress(address)) return
    const hasValidBep42Id = id === null || isValidNodeId(address, id)
    this.insertByDistance({
      id,
      address,
      port,
      hasValidBep42Id,
      subnet,
      state: 'new',
      queriedAtMs: 0,
      announceToken: null,
    })
  }

  private insertByDistance(candidate: LookupCandidate): void {
    let at = this.candidates.length
    while (at > 0 && this.isCloserToTarget(candidate, this.candidates[at - 1]!)) at--
    if (at >= MAX_CANDIDATES) return
    this.seenEndpoints.add(endpointKey(candidate))
    this.candidates.splice(at, 0, candidate)
    // Forget the farthest candidate. It may be added again later.
    if (this.candidates.length > MAX_CANDIDATES)
      this.seenEndpoints.delete(endpointKey(this.candidates.pop()!))
  }

  private isCloserToTarget(a: LookupCandidate, b: LookupCandidate): boolean {
    if (a.id === null || b.id === null) return b.id !== null
    return compareDistance(this.targetId, a.id, b.id) < 0
  }

  /**
   * Returns the nodes to announce to: the K closest that gave a token, plus the K closest of those with a
   * valid BEP 42 ID.
   */
  announceTargets(): LookupCandidate[] {
    const withToken = this.candidates.filter(({ announceToken }) => announceToken)
    return [
      ...new Set([
        ...withToken.slice(0, K),
        ...withToken.filter(({ hasValidBep42Id }) => hasValidBep42Id).slice(0, K),
      ]),
    ]
  }
}
