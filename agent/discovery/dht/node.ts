// A DHT node for one address family. It responds to queries, runs lookups and maintains the routing table.
// Sending, time and randomness are injected, so tests can run hundreds of nodes in one thread.
//
// Rejects unsolicited responses, local addresses returned by public nodes, announces without a valid token
// and queries over the rate limit. Datagrams sent are at most 1,024 bytes. Read-only nodes (BEP 43) are not
// added to the routing table.

import {
  type DhtMessage,
  type DhtQuery,
  type DhtResponse,
  decodeDht,
  type Endpoint,
  encodeDhtError,
  encodeDhtResponse,
  encodeQuery,
  type Family,
  NODE_ID_BYTES,
  type NodeInfo,
} from '@skep/wire/bittorrent/dht.ts'
import { ExternalAddressVotes } from './external-address.ts'
import { type Candidate, Lookup } from './lookup.ts'
import { isUnicast, isValidNodeId, mayReferTo, nodeIdFor, subnetOf } from './node-id.ts'
import { QueryRateLimiter } from './rate-limit.ts'
import { PeerStore } from './store.ts'
import { endpointKey, K, Table } from './table.ts'
import { Tokens } from './tokens.ts'

/** Query timeout in milliseconds. */
const QUERY_TIMEOUT_MS = 6000
const MAX_PENDING_QUERIES = 2048
const MAX_SEARCHES = 256
/** Interval at which the node pings its stalest contact and refreshes one sparse bucket. */
const PING_INTERVAL_MS = 3000
/**
 * Maximum number of concurrent pings to nodes that queried us. Such a node must respond before it is added to
 * the table.
 */
const MAX_NEWCOMER_PINGS = 32
const HOUSEKEEPING_INTERVAL_MS = 60_000
/** Maximum number of peers accepted from one response. */
const MAX_PEERS_PER_RESPONSE = 150
const MAX_NODES_PER_RESPONSE = 2 * K
const MAX_PEERS_PER_SEARCH = 2000
/**
 * Maximum number of stored peers selected for a response. Those that do not fit in the datagram are omitted.
 */
const MAX_PEERS_SENT = 100

export type NodeOptions = {
  readonly family: Family
  readonly id: Uint8Array
  /** If true, the node does not respond to queries, and sets the `ro` flag in its own (BEP 43). */
  readonly readOnly: boolean
  /** Returns the given number of cryptographically random bytes. */
  readonly random: (bytes: number) => Uint8Array
  readonly send: (bytes: Uint8Array, to: Endpoint) => void
}

export type PeerSearch = {
  readonly infoHash: Uint8Array
  /** Port to announce to the closest nodes, or null to look up peers without announcing. */
  readonly port: number | null
  /** Returning false cancels the lookup. The torrent may stop or turn out to be private while it runs. */
  readonly isWanted: () => boolean
  readonly onPeers: (peers: Endpoint[]) => void
  /** Called when the search ends, with the number of nodes that acknowledged the announce. */
  readonly onEnd: (announced: number) => void
}

type PendingQuery = {
  readonly to: Endpoint
  readonly sentAt: number
  readonly onResponse: (response: DhtResponse | null, now: number) => void
}

type RunningLookup = {
  readonly lookup: Lookup
  readonly search: PeerSearch | null
  readonly seen: Set<string>
}

const COUNTERS = {
  received: 0,
  sent: 0,
  malformed: 0,
  /** Responses whose transaction ID or source matches no pending query. */
  unsolicited: 0,
  /** Queries dropped by the per-address or global rate limit. */
  rateLimited: 0,
  invalidTokens: 0,
  /** Announced peers and torrents evicted from the store. */
  dropped: 0,
  /**
   * Nodes and peers ignored in responses because their address is not unicast, or is local while the
   * responder is public.
   */
  outOfScope: 0,
  timeouts: 0,
}

export class Node {
  readonly counters = { ...COUNTERS }
  /** The node for the other address family. Under BEP 32 a query can request nodes of both families. */
  otherFamilyNode: Node | null = null
  private table: Table
  private readonly options: NodeOptions
  private readonly store = new PeerStore(() => this.counters.dropped++)
  private readonly tokens: Tokens
  private readonly rateLimiter: QueryRateLimiter
  private readonly externalAddress = new ExternalAddressVotes()
  private readonly pendingQueries = new Map<number, PendingQuery>()
  private readonly runningLookups = new Set<RunningLookup>()
  private bootstrapNodes: readonly Endpoint[] = []
  /** True once a bootstrap node or a saved node has responded. */
  private bootstrapped = false
  private lastResponseAt = -1
  private lastMaintenancePingAt: number
  private pendingNewcomerPings = 0
  private lastHousekeepingAt: number

  constructor(options: NodeOptions, now: number) {
    this.options = options
    this.table = new Table(options.id)
    this.tokens = new Tokens(options.random, now)
    this.rateLimiter = new QueryRateLimiter(readTransactionId(options.random(4)))
    this.lastMaintenancePingAt = now
    this.lastHousekeepingAt = now
  }

  get id(): Uint8Array {
    return this.table.id
  }

  get size(): number {
    return this.table.size
  }

  /**
   * True if the node should bootstrap with `bootstrap`: it knows fewer than K nodes, or no bootstrap or saved
   * node has responded yet. In the latter case its contacts may form an isolated group, such as the hosts of
   * a LAN that was offline when they started.
   */
  get needsBootstrap(): boolean {
    return this.size < K || !this.bootstrapped
  }

  view(now: number): { nodes: ReturnType<Table['countNodes']>; torrents: number; searches: number } {
    return {
      nodes: this.table.countNodes(now),
      torrents: this.store.size,
      searches: this.runningLookups.size,
    }
  }

  /** Returns up to `max` recently responsive nodes closest to `target`. */
  closestNodes(target: Uint8Array, max: number, now: number): NodeInfo[] {
    return this.table.closestGoodNodes(target, max, now)
  }

  /** Bootstraps by looking up its own ID through the given endpoints and the routing table. */
  bootstrap(bootstrapNodes: readonly Endpoint[], now: number): void {
    this.bootstrapNodes = bootstrapNodes
    this.startLookup(this.id, null, now)
  }

  /** Pings the nodes saved by an earlier run. A response counts as a successful bootstrap. */
  pingSavedNodes(nodes: readonly Endpoint[], now: number): void {
    for (const node of nodes)
      this.sendQuery({ method: 'ping' }, node, (response) => (this.bootstrapped ||= response !== null), now)
  }

  /** Pings a node, for example one from a `port` message (BEP 5). It is added to the table if it responds. */
  addNode(to: Endpoint, now: number): void {
    this.sendQuery({ method: 'ping' }, to, () => {}, now)
  }

  /**
   * Starts a `get_peers` lookup. Peers from the local store are reported too, since a small network may have
   * no other source.
   */
  search(search: PeerSearch, now: number): void {
    const storedPeers = this.store.get(search.infoHash, MAX_PEERS_PER_RESPONSE, 0)
    if (storedPeers.length > 0) search.onPeers(storedPeers)
    if (this.runningLookups.size >= MAX_SEARCHES) search.onEnd(0)
    else this.startLookup(search.infoHash, search, now)
  }

  private startLookup(target: Uint8Array, search: PeerSearch | null, now: number): void {
    const seeds = this.table.startingNodes(target)
    const lookup = new Lookup(
      target,
      seeds,
      seeds.length < K || !this.bootstrapped ? this.bootstrapNodes : [],
    )
    const running = { lookup, search, seen: new Set<string>() }
    this.runningLookups.add(running)
    this.advanceLookup(running, now)
  }

  /**
   * Runs timeouts and maintenance. Call it several times per second while `isBusy`, otherwise about once per
   * second.
   */
  tick(now: number): void {
    for (const [transaction, { sentAt, to, onResponse }] of this.pendingQueries) {
      if (now - sentAt < QUERY_TIMEOUT_MS) break
      this.pendingQueries.delete(transaction)
      this.counters.timeouts++
      // If no node has responded since this query was sent, our own network may be down, so do not penalize
      // this node.
      if (this.lastResponseAt >= sentAt) this.table.recordTimeout(to)
      onResponse(null, now)
    }
    for (const running of this.runningLookups) this.advanceLookup(running, now)
    if (now - this.lastMaintenancePingAt >= PING_INTERVAL_MS) {
      this.lastMaintenancePingAt = now
      const silent = this.table.nextToPing(now)
      if (silent !== null) this.addNode(silent, now)
      const sparseBucket = this.table.nextBucketToRefresh(now)
      if (sparseBucket !== null) this.startLookup(this.randomIdWithPrefix(sparseBucket), null, now)
    }
    if (now - this.lastHousekeepingAt < HOUSEKEEPING_INTERVAL_MS) return
    this.lastHousekeepingAt = now
    this.store.removeExpired(now)
  }

  /** Ends all lookups. */
  close(): void {
    for (const { search } of this.runningLookups) search?.onEnd(0)
    this.runningLookups.clear()
    this.pendingQueries.clear()
  }

  get isBusy(): boolean {
    return this.runningLookups.size > 0
  }

  /** Returns a random ID that shares exactly `bits` leading bits with ours. */
  private randomIdWithPrefix(bits: number): Uint8Array {
    const id = this.options.random(NODE_ID_BYTES)
    for (let bit = 0; bit <= bits; bit++) {
      const [at, mask] = [bit >> 3, 0x80 >> (bit & 7)]
      const ownByte = bit === bits ? ~this.id[at]! : this.id[at]!
      id[at] = (id[at]! & ~mask) | (ownByte & mask)
    }
    return id
  }

  private advanceLookup(running: RunningLookup, now: number): void {
    const { lookup, search } = running
    if (search?.isWanted() === false) {
      if (this.runningLookups.delete(running)) search.onEnd(0)
      return
    }
    for (;;) {
      if (this.pendingQueries.size >= MAX_PENDING_QUERIES) return
      const candidate = lookup.nextToQuery(now)
      if (candidate === null) break
      const want =
        this.otherFamilyNode !== null && this.otherFamilyNode.size < K ? { 4: true, 6: true } : null
      const method = search === null ? 'find_node' : 'get_peers'
      this.sendQuery(
        { method, target: lookup.target, want },
        candidate,
        (response, at) => this.onLookupResponse(running, candidate, response, at),
        now,
      )
    }
    if (!this.runningLookups.has(running) || !lookup.isDone(now)) return
    this.runningLookups.delete(running)
    if (search !== null) this.announce(search, lookup.announceTargets(), now)
  }

  private onLookupResponse(
    running: RunningLookup,
    candidate: Candidate,
    response: DhtResponse | null,
    now: number,
  ): void {
    const { lookup, search } = running
    if (response === null) lookup.recordTimeout(candidate)
    else {
      if (candidate.id === null) this.bootstrapped = true
      const returnedNodes = (this.options.family === 4 ? response.nodes4 : response.nodes6) ?? []
      const nodes = this.filterReachable(returnedNodes.slice(0, MAX_NODES_PER_RESPONSE), candidate)
      if (lookup.recordResponse(candidate, response.id, nodes, response.token ?? null) && search !== null)
        this.reportPeers(running, search, candidate, response.peers ?? [])
    }
    if (this.runningLookups.has(running)) this.advanceLookup(running, now)
  }

  private reportPeers(
    { seen }: RunningLookup,
    search: PeerSearch,
    from: Endpoint,
    peers: readonly Endpoint[],
  ): void {
    const fresh = this.filterReachable(peers.slice(0, MAX_PEERS_PER_RESPONSE), from).filter((peer) => {
      const key = endpointKey(peer)
      if (seen.size >= MAX_PEERS_PER_SEARCH || seen.has(key)) return false
      seen.add(key)
      return true
    })
    if (fresh.length > 0) search.onPeers(fresh)
  }

  private filterReachable<T extends Endpoint>(endpoints: readonly T[], from: Endpoint): T[] {
    const usable = endpoints.filter(({ address }) => mayReferTo(from.address, address))
    this.counters.outOfScope += endpoints.length - usable.length
    return usable
  }

  private announce(search: PeerSearch, targets: readonly Candidate[], now: number): void {
    const { infoHash: target, port, onEnd } = search
    if (port === null || targets.length === 0) {
      onEnd(0)
      return
    }
    let waiting = targets.length
    let announced = 0
    for (const node of targets)
      this.sendQuery(
        { method: 'announce_peer', target, port, token: node.token! },
        node,
        (response) => {
          if (response !== null) announced++
          if (--waiting === 0) onEnd(announced)
        },
        now,
      )
  }

  private sendQuery(
    query: DhtQuery,
    { address, port }: Endpoint,
    onResponse: PendingQuery['onResponse'],
    now: number,
  ): void {
    const transaction = this.options.random(4)
    if (
      this.pendingQueries.size >= MAX_PENDING_QUERIES ||
      this.pendingQueries.has(readTransactionId(transaction))
    ) {
      onResponse(null, now)
      return
    }
    const to = { address, port }
    this.pendingQueries.set(readTransactionId(transaction), { to, sentAt: now, onResponse })
    this.send(encodeQuery(transaction, this.id, query, this.options.readOnly), to)
  }

  private send(bytes: Uint8Array, to: Endpoint): void {
    this.counters.sent++
    this.options.send(bytes, to)
  }

  receive(bytes: Uint8Array, from: Endpoint, now: number): void {
    this.counters.received++
    const message = decodeDht(bytes)
    if (message === null || from.port === 0 || !isUnicast(from.address)) this.counters.malformed++
    else if (message.kind === 'response' || message.kind === 'error') this.handleResponse(message, from, now)
    else if (this.options.readOnly) return
    else if (!this.rateLimiter.allows(from.address, now)) this.counters.rateLimited++
    else if (message.kind === 'refused') this.send(encodeDhtError(message.transaction, message.code), from)
    else this.handleQuery(message, from, now)
  }

  private handleResponse(
    message: Extract<DhtMessage, { kind: 'response' | 'error' }>,
    from: Endpoint,
    now: number,
  ): void {
    const transaction = message.transaction.length === 4 ? readTransactionId(message.transaction) : -1
    const pending = this.pendingQueries.get(transaction)
    if (pending === undefined || endpointKey(pending.to) !== endpointKey(from)) {
      this.counters.unsolicited++
      return
    }
    this.pendingQueries.delete(transaction)
    this.lastResponseAt = now
    if (message.kind === 'error') {
      pending.onResponse(null, now)
      return
    }
    const { response, externalEndpoint } = message
    const hasNoNodes = this.table.size === 0
    this.table.recordResponse({ id: response.id, ...from }, now)
    if (hasNoNodes && ![...this.runningLookups].some(({ search }) => search === null))
      this.startLookup(this.id, null, now)
    const others = (this.options.family === 4 ? response.nodes6 : response.nodes4) ?? []
    if (this.otherFamilyNode !== null && this.otherFamilyNode.size < K)
      for (const node of this.filterReachable(others.slice(0, K), from))
        this.otherFamilyNode.addNode(node, now)
    if (externalEndpoint !== null) this.recordExternalAddress(externalEndpoint.address, from, now)
    pending.onResponse(response, now)
  }

  /**
   * Records a report of our external address. If our ID is invalid for the agreed address (BEP 42), picks a
   * new ID and keeps the good nodes.
   */
  private recordExternalAddress(address: string, from: Endpoint, now: number): void {
    const agreed = this.externalAddress.recordVote(address, subnetOf(from.address))
    if (agreed === null || isValidNodeId(agreed, this.id)) return
    const known = this.table.closestGoodNodes(this.id, this.table.size, now)
    this.table = new Table(nodeIdFor(agreed, this.options.random(NODE_ID_BYTES)))
    for (const node of known) this.table.recordResponse(node, node.seenAt)
    this.startLookup(this.id, null, now)
  }

  private handleQuery(message: Extract<DhtMessage, { kind: 'query' }>, from: Endpoint, now: number): void {
    const { transaction, query, id, readOnly } = message
    const response = this.respondTo(query, from, now)
    this.send(
      response === null ? encodeDhtError(transaction, 203) : encodeDhtResponse(transaction, response, from),
      from,
    )
    if (
      readOnly ||
      !this.table.recordQuery({ id, ...from }, now) ||
      this.pendingNewcomerPings >= MAX_NEWCOMER_PINGS
    )
      return
    this.pendingNewcomerPings++
    this.sendQuery({ method: 'ping' }, from, () => this.pendingNewcomerPings--, now)
  }

  private respondTo(query: DhtQuery, from: Endpoint, now: number): DhtResponse | null {
    const { id } = this
    if (query.method === 'ping') return { id }
    const { target } = query
    if (query.method === 'announce_peer') {
      if (!this.tokens.isValid(query.token, from.address, target, now)) {
        this.counters.invalidTokens++
        return null
      }
      this.store.put(target, { address: from.address, port: query.port || from.port }, now)
      return { id }
    }
    const { family } = this.options
    const want = query.want ?? { 4: family === 4, 6: family === 6 }
    const nodes = (wanted: Family): NodeInfo[] | undefined =>
      want[wanted]
        ? (wanted === family ? this : this.otherFamilyNode)
            ?.closestNodes(target, K, now)
            .filter(({ address }) => mayReferTo(from.address, address))
        : undefined
    const response: DhtResponse = { id, nodes4: nodes(4), nodes6: nodes(6) }
    if (query.method === 'find_node') return response
    const peers = this.store
      .get(target, MAX_PEERS_SENT, readTransactionId(this.options.random(4)))
      .filter(({ address }) => mayReferTo(from.address, address))
    return { ...response, peers, token: this.tokens.issue(from.address, target, now) }
  }
}

const readTransactionId = (bytes: Uint8Array): number =>
  ((bytes[0]! << 24) | (bytes[1]! << 16) | (bytes[2]! << 8) | bytes[3]!) >>> 0
