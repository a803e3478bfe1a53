// A DHT node for one address family. It responds to queries, runs lookups and maintains the routing table.
// Sending, time and randomness are injected, so tests can run hundreds of nodes in one thread.
//
// Rejects unsolicited responses, local addresses returned by public nodes, announces without a valid token
// and queries over the rate limit. Datagrams sent are at most 1,024 bytes. Read-only nodes (BEP 43) are not
// added to the routing table. Outgoing queries are paced per node.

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
import { KeyedRateLimiter } from '@skep/wire/rate-limit.ts'
import { ExternalAddressVotes } from './external-address.ts'
import { Lookup, type LookupCandidate } from './lookup.ts'
import {
  commonPrefixBits,
  deriveBep42NodeId,
  hostKeyOf,
  ID_BITS,
  isLocalAddress,
  isUnicast,
  isValidNodeId,
  mayShareAddressWith,
  subnetOf,
} from './node-id.ts'
import { MAX_SAVED_NODES } from './persistence.ts'
import { INCOMING_QUERY_LIMITS, OUTGOING_QUERY_LIMITS } from './rate-limit.ts'
import { PeerStore } from './store.ts'
import { endpointKey, K, RoutingTable } from './table.ts'
import { AnnounceTokenIssuer } from './tokens.ts'

/** Time to wait for the response to a DHT query, in milliseconds. */
const QUERY_TIMEOUT_MS = 6000
/** A query fails if the pacing of its node delays it for longer than this. */
const MAX_PACING_DELAY_MS = 15_000
const MAX_PENDING_QUERIES = 2048
/** Keeps a peer that sends many `port` messages from taking all pending queries. */
const MAX_PENDING_PINGS_PER_HOST = K
const MAX_RUNNING_LOOKUPS = 256
/** Interval at which the node pings its least recently seen contact and refreshes a non-full bucket. */
const TABLE_MAINTENANCE_INTERVAL_MS = 3000
/**
 * A node that queries us must respond to a ping before it is added to the table. It gets none while this many
 * hosts are being pinged.
 */
const MAX_PINGED_HOSTS = 32
const PEER_EXPIRY_INTERVAL_MS = 60_000
/** Maximum number of peers accepted from one response. */
const MAX_PEERS_TAKEN_PER_RESPONSE = 150
const MAX_NODES_TAKEN_PER_RESPONSE = 2 * K
const MAX_PEERS_PER_SEARCH = 2000
/**
 * Maximum number of stored peers selected for a response. Those that do not fit in the datagram are omitted.
 */
const MAX_PEERS_SENT_PER_RESPONSE = 100

export type DhtNodeOptions = {
  readonly family: Family
  readonly id: Uint8Array
  /** If true, the node does not respond to queries, and sets the `ro` flag in its own (BEP 43). */
  readonly readOnly: boolean
  /** Returns the given number of cryptographically random bytes. */
  readonly randomBytes: (bytes: number) => Uint8Array
  readonly sendDatagram: (bytes: Uint8Array, to: Endpoint) => void
}

export type PeerSearch = {
  readonly infoHash: Uint8Array
  /** Port to announce to the closest nodes, or null to look up peers without announcing. */
  readonly announcePort: number | null
  /** Returns the port that replaces `announcePort` for the node at this address, such as a mapped one. */
  readonly translatePort?: (port: number, address: string) => number
  /** Returning false cancels the lookup. The torrent may stop or turn out to be private while it runs. */
  readonly shouldContinue: () => boolean
  readonly onPeers: (peers: Endpoint[]) => void
  /** Called when the search ends, with the number of nodes that acknowledged the announce. */
  readonly onEnd: (announced: number) => void
}

type PendingQuery = {
  readonly to: Endpoint
  /** The datagram while it waits for the pacing of its node, or null once it is sent. */
  unsentDatagram: Uint8Array | null
  /** When the query was sent or, before that, created. */
  sinceMs: number
  readonly onResponse: (response: DhtResponse | null, now: number) => void
}

type RunningLookup = {
  readonly lookup: Lookup
  /** Null if the lookup only maintains the routing table. */
  readonly peerSearch: PeerSearch | null
  readonly reportedPeerKeys: Set<string>
  readonly startedAtMs: number
}

const INITIAL_COUNTERS = {
  malformed: 0,
  /** Responses whose transaction ID or source matches no pending query. */
  unsolicited: 0,
  /** Queries dropped by the per-address or global rate limit. */
  rateLimited: 0,
  invalidTokens: 0,
  /** Number of announced peers and torrents that were evicted because the peer store was full. */
  evicted: 0,
  /**
   * Nodes and peers ignored in responses because their address is not unicast, or is local while the
   * responder is public.
   */
  outOfScope: 0,
}

export class DhtProtocolNode {
  readonly counters = { ...INITIAL_COUNTERS }
  /** The node for the other address family. Under BEP 32 a query can request nodes of both families. */
  otherFamilyNode: DhtProtocolNode | null = null
  readonly family: Family
  private routingTable: RoutingTable
  private readonly options: DhtNodeOptions
  private readonly announcedPeerStore = new PeerStore(() => this.counters.evicted++)
  private readonly announceTokens: AnnounceTokenIssuer
  private readonly rateLimiter = new KeyedRateLimiter<string>(INCOMING_QUERY_LIMITS)
  private readonly pacer = new KeyedRateLimiter<string>(OUTGOING_QUERY_LIMITS)
  /** The address that other nodes have agreed on, or null. */
  externalAddress: string | null = null
  private readonly externalAddressVotes = new ExternalAddressVotes()
  private readonly pendingQueries = new Map<number, PendingQuery>()
  private readonly pendingPingsByHost = new Map<string, number>()
  private readonly runningLookups = new Set<RunningLookup>()
  private bootstrapNodes: readonly Endpoint[] = []
  /** Nodes that were good in this or an earlier run, newest first. An outage does not remove any. */
  savedNodes: readonly NodeInfo[] = []
  /** True from the response of a bootstrap node or a public saved node, until a lookup gets no response. */
  isBootstrapped = false
  private lastResponseAtMs = -1
  private lastPublicResponseAtMs = -1
  private lastMaintenancePingAtMs: number
  private lastPeerExpiryAtMs = 0

  constructor(options: DhtNodeOptions, now: number) {
    this.options = options
    this.family = options.family
    this.routingTable = new RoutingTable(options.id)
    this.announceTokens = new AnnounceTokenIssuer(options.randomBytes, now)
    this.lastMaintenancePingAtMs = now
  }

  get id(): Uint8Array {
    return this.routingTable.ownNodeId
  }

  get knownNodeCount(): number {
    return this.routingTable.nodeCount
  }

  /**
   * True if the node should bootstrap with `bootstrap`: it knows fewer than K nodes, or is not bootstrapped.
   * In the latter case its contacts may form an isolated group, such as the hosts of
   * a LAN that was offline when they started.
   */
  get needsBootstrap(): boolean {
    return this.knownNodeCount < K || !this.isBootstrapped
  }

  /** Returns the number of good nodes (BEP 5). */
  countGoodNodes(now: number): number {
    return this.routingTable.countGoodNodes(now)
  }

  /** Bootstraps by looking up its own ID through the given endpoints and the routing table. */
  bootstrap(bootstrapNodes: readonly Endpoint[], now: number): void {
    this.bootstrapNodes = bootstrapNodes
    this.startLookup(this.id, null, now)
  }

  /** Pings the saved nodes, unless the node is bootstrapped. */
  pingSavedNodes(now: number): void {
    if (this.isBootstrapped) return
    for (const node of this.savedNodes)
      this.sendQuery(
        { method: 'ping' },
        node,
        (response) => (this.isBootstrapped ||= response !== null && !isLocalAddress(node.address)),
        now,
      )
  }

  /** Adds the nodes that were good when the uplink last worked to `savedNodes`, and returns that list. */
  updateSavedNodes(): readonly NodeInfo[] {
    const nodes = [
      ...this.routingTable.closestGoodNodes(this.id, MAX_SAVED_NODES, this.lastPublicResponseAtMs),
      ...this.savedNodes,
    ]
    this.savedNodes = [...Map.groupBy(nodes, endpointKey).values()]
      .map(([newest]) => newest!)
      .slice(0, MAX_SAVED_NODES)
    return this.savedNodes
  }

  /** Pings a node, for example one from a `port` message (BEP 5). It is added to the table if it responds. */
  pingToAddNode(to: Endpoint, now: number): void {
    const host = hostKeyOf(to.address)
    const count = this.pendingPingsByHost.get(host) ?? 0
    if (count >= MAX_PENDING_PINGS_PER_HOST) return
    this.pendingPingsByHost.set(host, count + 1)
    const onEnd = (): void => {
      const left = this.pendingPingsByHost.get(host)! - 1
      if (left === 0) this.pendingPingsByHost.delete(host)
      else this.pendingPingsByHost.set(host, left)
    }
    this.sendQuery({ method: 'ping' }, to, onEnd, now)
  }

  /**
   * Starts a `get_peers` lookup. Peers from the local store are reported too, since a small network may have
   * no other source.
   */
  startPeerSearch(search: PeerSearch, now: number): void {
    const storedPeers = this.announcedPeerStore.samplePeers(search.infoHash, MAX_PEERS_TAKEN_PER_RESPONSE, 0)
    if (storedPeers.length > 0) search.onPeers(storedPeers)
    if (this.runningLookups.size >= MAX_RUNNING_LOOKUPS) search.onEnd(0)
    else this.startLookup(search.infoHash, search, now)
  }

  private startLookup(target: Uint8Array, search: PeerSearch | null, now: number): void {
    const seeds = this.routingTable.lookupStartingNodes(target)
    const lookup = new Lookup(
      target,
      seeds,
      seeds.length < K || !this.isBootstrapped ? this.bootstrapNodes : [],
    )
    const running = { lookup, peerSearch: search, reportedPeerKeys: new Set<string>(), startedAtMs: now }
    this.runningLookups.add(running)
    this.advanceLookup(running, now)
  }

  /**
   * Runs timeouts and maintenance. Call it several times per second while lookups are running, otherwise
   * about once per second.
   */
  tick(now: number): void {
    for (const [transaction, pending] of this.pendingQueries) {
      this.sendIfPacingAllows(pending, now)
      const { unsentDatagram, sinceMs, to, onResponse } = pending
      if (now - sinceMs < (unsentDatagram === null ? QUERY_TIMEOUT_MS : MAX_PACING_DELAY_MS)) continue
      this.pendingQueries.delete(transaction)
      // If no node has responded since this query was sent, our own network may be down, so do not penalize
      // this node. Local nodes say nothing about the uplink.
      const onlineAtMs = isLocalAddress(to.address) ? this.lastResponseAtMs : this.lastPublicResponseAtMs
      if (unsentDatagram === null && onlineAtMs >= sinceMs) this.routingTable.recordTimeout(to, sinceMs)
      onResponse(null, now)
    }
    for (const running of this.runningLookups) this.advanceLookup(running, now)
    if (now - this.lastMaintenancePingAtMs >= TABLE_MAINTENANCE_INTERVAL_MS) {
      this.lastMaintenancePingAtMs = now
      const silent = this.routingTable.takeNextNodeToPing(now)
      if (silent !== null) this.pingToAddNode(silent, now)
      const sparseBucket = this.routingTable.takeNextBucketToRefresh(now)
      if (sparseBucket !== null) this.startLookup(this.randomIdInBucket(sparseBucket), null, now)
    }
    if (now - this.lastPeerExpiryAtMs < PEER_EXPIRY_INTERVAL_MS) return
    this.lastPeerExpiryAtMs = now
    this.announcedPeerStore.removeExpired(now)
  }

  /** Ends all lookups. */
  close(): void {
    for (const { peerSearch } of this.runningLookups) peerSearch?.onEnd(0)
    this.runningLookups.clear()
    this.pendingQueries.clear()
  }

  get hasRunningLookups(): boolean {
    return this.runningLookups.size > 0
  }

  /** Returns a random ID that shares exactly `bits` leading bits with ours. */
  private randomIdInBucket(bits: number): Uint8Array {
    const id = this.options.randomBytes(NODE_ID_BYTES)
    for (let bit = 0; bit <= bits; bit++) {
      const [at, mask] = [bit >> 3, 0x80 >> (bit & 7)]
      const ownByte = bit === bits ? ~this.id[at]! : this.id[at]!
      id[at] = (id[at]! & ~mask) | (ownByte & mask)
    }
    return id
  }

  private advanceLookup(running: RunningLookup, now: number): void {
    const { lookup, peerSearch: search } = running
    if (search?.shouldContinue() === false) {
      if (this.runningLookups.delete(running)) search.onEnd(0)
      return
    }
    for (;;) {
      if (this.pendingQueries.size >= MAX_PENDING_QUERIES) return
      const candidate = lookup.takeNextNodeToQuery(now)
      if (candidate === null) break
      const want =
        this.otherFamilyNode !== null && this.otherFamilyNode.knownNodeCount < K ? { 4: true, 6: true } : null
      const method = search === null ? 'find_node' : 'get_peers'
      this.sendQuery(
        { method, target: lookup.targetId, want },
        candidate,
        (response, at) => this.onLookupResponse(running, candidate, response, at),
        now,
      )
    }
    if (!this.runningLookups.has(running) || !lookup.isDone(now)) return
    this.runningLookups.delete(running)
    // An outage has begun, or the known nodes have left. Responses to other queries show that it is neither.
    this.isBootstrapped &&= this.lastResponseAtMs >= running.startedAtMs
    if (search !== null) this.sendAnnouncePeerQueries(search, lookup.announceTargets(), now)
  }

  private onLookupResponse(
    running: RunningLookup,
    candidate: LookupCandidate,
    response: DhtResponse | null,
    now: number,
  ): void {
    const { lookup, peerSearch: search } = running
    if (response === null) lookup.recordTimeout(candidate)
    else {
      if (candidate.id === null) this.isBootstrapped = true
      const returnedNodes = (this.family === 4 ? response.nodes4 : response.nodes6) ?? []
      // Most implementations also list read-only nodes. Such a node would wait for its own response.
      const nodes = this.keepInScopeEndpoints(
        returnedNodes.slice(0, MAX_NODES_TAKEN_PER_RESPONSE),
        candidate,
      ).filter(({ id }) => commonPrefixBits(id, this.id) < ID_BITS)
      if (
        lookup.recordResponse(candidate, response.id, nodes, response.token ?? null, now) &&
        search !== null
      )
        this.reportNewPeers(running, search, candidate, response.peers ?? [])
    }
    if (this.runningLookups.has(running)) this.advanceLookup(running, now)
  }

  private reportNewPeers(
    { reportedPeerKeys }: RunningLookup,
    search: PeerSearch,
    from: Endpoint,
    peers: readonly Endpoint[],
  ): void {
    const fresh = this.keepInScopeEndpoints(peers.slice(0, MAX_PEERS_TAKEN_PER_RESPONSE), from).filter(
      (peer) => {
        const key = endpointKey(peer)
        if (reportedPeerKeys.size >= MAX_PEERS_PER_SEARCH || reportedPeerKeys.has(key)) return false
        reportedPeerKeys.add(key)
        return true
      },
    )
    if (fresh.length > 0) search.onPeers(fresh)
  }

  private keepInScopeEndpoints<T extends Endpoint>(endpoints: readonly T[], from: Endpoint): T[] {
    const usable = endpoints.filter(({ address }) => mayShareAddressWith(from.address, address))
    this.counters.outOfScope += endpoints.length - usable.length
    return usable
  }

  private sendAnnouncePeerQueries(
    search: PeerSearch,
    targets: readonly LookupCandidate[],
    now: number,
  ): void {
    const { infoHash: target, announcePort, translatePort = (port) => port, onEnd } = search
    if (announcePort === null || targets.length === 0) {
      onEnd(0)
      return
    }
    let waiting = targets.length
    let announced = 0
    for (const node of targets)
      this.sendQuery(
        {
          method: 'announce_peer',
          target,
          port: translatePort(announcePort, node.address),
          token: node.announceToken!,
        },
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
    const transaction = this.options.randomBytes(4)
    if (
      this.pendingQueries.size >= MAX_PENDING_QUERIES ||
      this.pendingQueries.has(readTransactionId(transaction))
    ) {
      onResponse(null, now)
      return
    }
    const unsentDatagram = encodeQuery(transaction, this.id, query, this.options.readOnly)
    const pending = { to: { address, port }, unsentDatagram, sinceMs: now, onResponse }
    this.pendingQueries.set(readTransactionId(transaction), pending)
    this.sendIfPacingAllows(pending, now)
  }

  private sendIfPacingAllows(pending: PendingQuery, now: number): void {
    const { unsentDatagram, to } = pending
    if (unsentDatagram === null || !this.pacer.tryTake(endpointKey(to), now)) return
    pending.unsentDatagram = null
    pending.sinceMs = now
    this.options.sendDatagram(unsentDatagram, to)
  }

  receiveDatagram(bytes: Uint8Array, from: Endpoint, now: number): void {
    const message = decodeDht(bytes)
    if (message === null || from.port === 0 || !isUnicast(from.address)) this.counters.malformed++
    else if (message.kind === 'response' || message.kind === 'error') this.handleResponse(message, from, now)
    else if (this.options.readOnly) return
    else if (!this.rateLimiter.tryTake(hostKeyOf(from.address), now)) this.counters.rateLimited++
    else if (message.kind === 'refused')
      this.options.sendDatagram(encodeDhtError(message.transaction, message.code), from)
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
    this.lastResponseAtMs = now
    if (!isLocalAddress(from.address)) this.lastPublicResponseAtMs = now
    if (message.kind === 'error') {
      pending.onResponse(null, now)
      return
    }
    const { response, externalEndpoint } = message
    const hasNoNodes = this.routingTable.nodeCount === 0
    this.routingTable.recordResponse({ id: response.id, ...from }, now)
    if (hasNoNodes && ![...this.runningLookups].some(({ peerSearch }) => peerSearch === null))
      this.startLookup(this.id, null, now)
    const others = (this.family === 4 ? response.nodes6 : response.nodes4) ?? []
    if (this.otherFamilyNode !== null && this.otherFamilyNode.knownNodeCount < K)
      for (const node of this.keepInScopeEndpoints(others.slice(0, K), from))
        this.otherFamilyNode.pingToAddNode(node, now)
    if (externalEndpoint !== null) this.recordExternalAddress(externalEndpoint.address, from, now)
    pending.onResponse(response, now)
  }

  /**
   * Records a report of our external address. If our ID is invalid for the agreed address (BEP 42), picks a
   * new ID and keeps the good nodes.
   */
  private recordExternalAddress(address: string, from: Endpoint, now: number): void {
    const agreed = this.externalAddressVotes.voteAndGetMajority(address, subnetOf(from.address))
    this.externalAddress = agreed ?? this.externalAddress
    if (agreed === null || isValidNodeId(agreed, this.id)) return
    const known = this.routingTable.closestGoodNodes(this.id, this.routingTable.nodeCount, now)
    this.routingTable = new RoutingTable(deriveBep42NodeId(agreed, this.options.randomBytes(NODE_ID_BYTES)))
    for (const node of known) this.routingTable.recordResponse(node, node.lastSeenAtMs)
    this.startLookup(this.id, null, now)
  }

  private handleQuery(message: Extract<DhtMessage, { kind: 'query' }>, from: Endpoint, now: number): void {
    const { transaction, query, id, readOnly } = message
    const response = this.buildQueryResponse(query, from, now)
    this.options.sendDatagram(
      response === null ? encodeDhtError(transaction, 203) : encodeDhtResponse(transaction, response, from),
      from,
    )
    if (readOnly || !this.routingTable.recordQueryAndCheckRoom({ id, ...from }, now)) return
    // A ping never causes a ping. Two nodes that cannot add each other would ping each other forever.
    if (query.method !== 'ping' && this.pendingPingsByHost.size < MAX_PINGED_HOSTS)
      this.pingToAddNode(from, now)
  }

  private buildQueryResponse(query: DhtQuery, from: Endpoint, now: number): DhtResponse | null {
    const { id } = this
    if (query.method === 'ping') return { id }
    const { target } = query
    if (query.method === 'announce_peer') {
      if (!this.announceTokens.isValidToken(query.token, from.address, target, now)) {
        this.counters.invalidTokens++
        return null
      }
      this.announcedPeerStore.storePeer(target, { address: from.address, port: query.port || from.port }, now)
      return { id }
    }
    const { family } = this
    const want = query.want ?? { 4: family === 4, 6: family === 6 }
    const nodes = (wanted: Family): NodeInfo[] | undefined =>
      want[wanted]
        ? (wanted === family ? this : this.otherFamilyNode)?.routingTable.closestGoodNodes(
            target,
            K,
            now,
            from.address,
          )
        : undefined
    const response: DhtResponse = { id, nodes4: nodes(4), nodes6: nodes(6) }
    if (query.method === 'find_node') return response
    const offset = readTransactionId(this.options.randomBytes(4))
    const peers = this.announcedPeerStore.samplePeers(
      target,
      MAX_PEERS_SENT_PER_RESPONSE,
      offset,
      from.address,
    )
    return { ...response, peers, token: this.announceTokens.issueToken(from.address, target, now) }
  }
}

function readTransactionId(bytes: Uint8Array): number {
  return ((bytes[0]! << 24) | (bytes[1]! << 16) | (bytes[2]! << 8) | bytes[3]!) >>> 0
}
