// The DHT routing table (BEP 5). Nodes are bucketed by the length of the prefix that their ID shares with
// ours. The time is an argument.
//
// Only nodes that have responded are added. The table holds one node per public subnet, and another address
// cannot take over a known ID unless the existing node is bad.
//
// A node is good if it has responded or queried us within 15 minutes, bad after two consecutive timeouts, and
// otherwise questionable. A full bucket keeps new nodes as replacements for nodes that go bad.

import type { Endpoint, NodeInfo } from '@skep/wire/bittorrent/dht.ts'
import {
  commonPrefixBits,
  compareDistance,
  ID_BITS,
  isLocalAddress,
  isValidNodeId,
  mayShareAddressWith,
  subnetOf,
} from './node-id.ts'

/** K of BEP 5: the bucket size, and the number of nodes in a response. */
export const K = 8
/** Capacity of the bucket of the most distant nodes. Each closer bucket holds half as many, down to K. */
const FARTHEST_BUCKET_CAPACITY = 128
const MAX_REPLACEMENTS_PER_BUCKET = 8
const GOOD_NODE_MAX_AGE_MS = 15 * 60_000
const TIMEOUTS_UNTIL_NODE_IS_BAD = 2
/** Delay before retrying a node after one timeout, which may have been packet loss. */
const PING_RETRY_DELAY_MS = 15_000
/** A node is removed after this many failures even if there is no replacement. */
const TIMEOUTS_UNTIL_NODE_REMOVED = 6

export type TableNode = NodeInfo & {
  /** True if the ID is valid for the address under BEP 42. */
  readonly hasValidBep42Id: boolean
  readonly subnet: string
  /** When this node last sent us a response or a query, in milliseconds. */
  lastSeenAtMs: number
  lastResponseAtMs: number
  lastPingedAtMs: number
  consecutiveTimeouts: number
}

type Bucket = {
  nodes: TableNode[]
  replacements: TableNode[]
  /** When this bucket was last selected for a refresh lookup, in milliseconds. */
  refreshedAtMs: number
}

export class RoutingTable {
  readonly ownNodeId: Uint8Array
  private readonly buckets: Bucket[] = []
  private readonly nodesByEndpoint = new Map<string, TableNode>()

  constructor(id: Uint8Array) {
    this.ownNodeId = id
  }

  get nodeCount(): number {
    return this.nodesByEndpoint.size
  }

  /** Records a response from `node`. The caller has verified that it came from the queried endpoint. */
  recordResponse(node: NodeInfo, now: number): void {
    const known = this.nodesByEndpoint.get(endpointKey(node))
    if (known !== undefined) {
      if (compareDistance(this.ownNodeId, known.id, node.id) === 0) {
        known.lastSeenAtMs = known.lastResponseAtMs = now
        known.consecutiveTimeouts = 0
        return
      }
      // This address and port now respond with another node ID, so remove the entry with the old ID.
      this.remove(known)
    }
    if (commonPrefixBits(this.ownNodeId, node.id) === ID_BITS) return
    const { id, address, port } = node
    const hasValidBep42Id = isValidNodeId(address, id)
    this.insert({
      id,
      address,
      port,
      hasValidBep42Id,
      subnet: subnetOf(address),
      lastSeenAtMs: now,
      lastResponseAtMs: now,
      lastPingedAtMs: now,
      consecutiveTimeouts: 0,
    })
  }

  /**
   * Records a query from `node`. Returns true if the table could take the node, so that it is worth pinging.
   */
  recordQueryAndCheckRoom(node: NodeInfo, now: number): boolean {
    const known = this.nodesByEndpoint.get(endpointKey(node))
    if (known !== undefined) {
      if (known.consecutiveTimeouts === 0 && compareDistance(this.ownNodeId, known.id, node.id) === 0)
        known.lastSeenAtMs = now
      return false
    }
    const sharedPrefixBits = commonPrefixBits(this.ownNodeId, node.id)
    if (sharedPrefixBits === ID_BITS) return false
    const bucket = this.buckets[sharedPrefixBits]
    if (
      bucket === undefined ||
      bucket.nodes.length < bucketCapacity(sharedPrefixBits) ||
      bucket.nodes.some(isBadNode)
    )
      return true
    return (
      bucket.nodes.some(({ hasValidBep42Id }) => !hasValidBep42Id) && isValidNodeId(node.address, node.id)
    )
  }

  /** Records that a query to the node at `endpoint` timed out, unless the node has responded since. */
  recordTimeout(endpoint: Endpoint, sentAtMs: number): void {
    const node = this.nodesByEndpoint.get(endpointKey(endpoint))
    if (node === undefined || node.lastResponseAtMs > sentAtMs) return
    node.consecutiveTimeouts++
    const bucket = this.bucketOf(node.id)
    if (isBadNode(node) && bucket.replacements.length > 0) {
      this.remove(node)
      this.insert(bucket.replacements.pop()!)
    } else if (node.consecutiveTimeouts >= TIMEOUTS_UNTIL_NODE_REMOVED) this.remove(node)
  }

  /**
   * Returns the good nodes closest to `target`. Nodes with an invalid BEP 42 ID only fill remaining slots.
   * With `recipient`, it leaves out those that the node at that address may not learn of.
   */
  closestGoodNodes(target: Uint8Array, max: number, now: number, recipient?: string): TableNode[] {
    const isEligible = (node: TableNode): boolean =>
      isGoodNode(node, now) && (recipient === undefined || mayShareAddressWith(recipient, node.address))
    return this.closestByIdValidity(target, max, isEligible).slice(0, max)
  }

  /**
   * Returns the starting nodes for a lookup: up to K with a valid BEP 42 ID and K without, so that Sybil
   * nodes cannot displace the valid ones. The K most recently seen nodes follow, in case all of those have
   * left during an outage.
   */
  lookupStartingNodes(target: Uint8Array): TableNode[] {
    const closest = this.closestByIdValidity(target, K, (node) => !isBadNode(node))
    const byRecency = [...this.nodesByEndpoint.values()].sort((a, b) => b.lastSeenAtMs - a.lastSeenAtMs)
    return [...new Set([...closest, ...byRecency.slice(0, K)])]
  }

  /** Returns up to `max` closest nodes with a valid BEP 42 ID, followed by up to `max` without one. */
  private closestByIdValidity(
    target: Uint8Array,
    max: number,
    accept: (node: TableNode) => boolean,
  ): TableNode[] {
    const valid: TableNode[] = []
    const invalid: TableNode[] = []
    for (const node of this.nodesByEndpoint.values()) {
      if (!accept(node)) continue
      const found = node.hasValidBep42Id ? valid : invalid
      let at = found.length
      while (at > 0 && compareDistance(target, node.id, found[at - 1]!.id) < 0) at--
      if (at === max) continue
      found.splice(at, 0, node)
      if (found.length > max) found.pop()
    }
    return [...valid, ...invalid]
  }

  /** Returns the least recently contacted node that is due for a ping, or null, and marks it as tried. */
  takeNextNodeToPing(now: number): TableNode | null {
    let found: TableNode | null = null
    for (const node of this.nodesByEndpoint.values()) {
      const at = Math.max(node.lastSeenAtMs, node.lastPingedAtMs)
      const due =
        node.consecutiveTimeouts === 0
          ? GOOD_NODE_MAX_AGE_MS
          : isBadNode(node)
            ? GOOD_NODE_MAX_AGE_MS / 3
            : PING_RETRY_DELAY_MS
      if (now - at >= due && (found === null || at < Math.max(found.lastSeenAtMs, found.lastPingedAtMs)))
        found = node
    }
    if (found !== null) found.lastPingedAtMs = now
    return found
  }

  /**
   * Returns the index of a bucket to refresh, or null. A bucket qualifies if it has space for more valid
   * nodes and has not been refreshed for 15 minutes. Without refreshes, a node knows only its own
   * neighborhood and cannot route other nodes' lookups.
   */
  takeNextBucketToRefresh(now: number): number | null {
    const found = this.buckets.findIndex(
      ({ nodes, refreshedAtMs }, sharedPrefixBits) =>
        now - refreshedAtMs >= GOOD_NODE_MAX_AGE_MS &&
        nodes.filter(({ hasValidBep42Id }) => hasValidBep42Id).length < bucketCapacity(sharedPrefixBits),
    )
    if (found < 0) return null
    this.buckets[found]!.refreshedAtMs = now
    return found
  }

  countGoodNodes(now: number): number {
    return [...this.nodesByEndpoint.values()].filter((node) => isGoodNode(node, now)).length
  }

  private insert(node: TableNode): void {
    const bucket = this.bucketOf(node.id)
    const same = bucket.nodes.find((other) => compareDistance(this.ownNodeId, other.id, node.id) === 0)
    const neighbor = isLocalAddress(node.address)
      ? undefined
      : this.nodesByEndpoint.values().find(({ subnet }) => subnet === node.subnet)
    for (const other of new Set([same, neighbor])) {
      if (other === undefined) continue
      if (!isBadNode(other)) return
      this.remove(other)
    }
    if (bucket.nodes.length >= bucketCapacity(commonPrefixBits(this.ownNodeId, node.id))) {
      const worse =
        bucket.nodes.find(isBadNode) ??
        (node.hasValidBep42Id ? bucket.nodes.find(({ hasValidBep42Id }) => !hasValidBep42Id) : undefined)
      if (worse === undefined) {
        bucket.replacements = bucket.replacements.filter(
          ({ subnet }) => subnet !== node.subnet || isLocalAddress(node.address),
        )
        bucket.replacements.push(node)
        if (bucket.replacements.length > MAX_REPLACEMENTS_PER_BUCKET) bucket.replacements.shift()
        return
      }
      this.remove(worse)
    }
    if (this.nodesByEndpoint.has(endpointKey(node))) return
    bucket.nodes.push(node)
    this.nodesByEndpoint.set(endpointKey(node), node)
  }

  private remove(node: TableNode): void {
    const bucket = this.bucketOf(node.id)
    bucket.nodes.splice(bucket.nodes.indexOf(node), 1)
    this.nodesByEndpoint.delete(endpointKey(node))
  }

  private bucketOf(id: Uint8Array): Bucket {
    const sharedPrefixBits = Math.min(commonPrefixBits(this.ownNodeId, id), ID_BITS - 1)
    while (this.buckets.length <= sharedPrefixBits)
      this.buckets.push({ nodes: [], replacements: [], refreshedAtMs: Number.NEGATIVE_INFINITY })
    return this.buckets[sharedPrefixBits]!
  }
}

function isBadNode({ consecutiveTimeouts }: TableNode): boolean {
  return consecutiveTimeouts >= TIMEOUTS_UNTIL_NODE_IS_BAD
}

function isGoodNode(node: TableNode, now: number): boolean {
  return !isBadNode(node) && now - node.lastSeenAtMs < GOOD_NODE_MAX_AGE_MS
}

/** Returns the capacity of the bucket for the given common prefix length. */
function bucketCapacity(sharedPrefixBits: number): number {
  return Math.max(K, FARTHEST_BUCKET_CAPACITY / 2 ** sharedPrefixBits)
}

export function endpointKey({ address, port }: Endpoint): string {
  return `${address}|${port}`
}
