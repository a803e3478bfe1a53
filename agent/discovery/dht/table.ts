// The DHT routing table (BEP 5). Nodes are bucketed by the length of the prefix that their ID shares with
// ours. The time is an argument.
//
// Only nodes that have responded are added. The table holds one node per public subnet, and another address
// cannot take over a known ID unless the existing node is bad.
//
// A node is good if it has responded or queried us within 15 minutes, bad after two consecutive timeouts, and
// otherwise questionable. A full bucket keeps new nodes as replacements for nodes that go bad.

import type { NodeInfo } from '@skep/wire/bittorrent/dht.ts'
import {
  commonPrefixBits,
  compareDistance,
  ID_BITS,
  isLocalAddress,
  isValidNodeId,
  subnetOf,
} from './node-id.ts'

/** K of BEP 5: the bucket size, and the number of nodes in a response. */
export const K = 8
/** Size of the first bucket. Sizes halve down to K. Larger buckets save lookups a hop or two. */
const FIRST_BUCKET_SIZE = 128
const MAX_REPLACEMENTS = 8
const GOOD_NODE_MAX_AGE_MS = 15 * 60_000
const FAILURES_UNTIL_BAD = 2
/** Delay before retrying a node after one timeout, which may have been packet loss. */
const PING_RETRY_MS = 15_000
/** A node is removed after this many failures even if there is no replacement. */
const MAX_FAILURES = 6

export type TableNode = NodeInfo & {
  /** True if the ID is valid for the address under BEP 42. */
  readonly hasValidId: boolean
  readonly subnet: string
  /** Time of the node's last response or query. */
  seenAt: number
  triedAt: number
  failures: number
}

type Bucket = {
  nodes: TableNode[]
  replacements: TableNode[]
  /** Time when `nextBucketToRefresh` last selected this bucket for a refresh. */
  refreshedAt: number
}

export class Table {
  readonly id: Uint8Array
  private readonly buckets: Bucket[] = []
  private readonly byEndpoint = new Map<string, TableNode>()

  constructor(id: Uint8Array) {
    this.id = id
  }

  get size(): number {
    return this.byEndpoint.size
  }

  /** Records a response from `node`. The caller has verified that it came from the queried endpoint. */
  recordResponse(node: NodeInfo, now: number): void {
    const known = this.byEndpoint.get(endpointKey(node))
    if (known !== undefined) {
      if (compareDistance(this.id, known.id, node.id) === 0) {
        known.seenAt = now
        known.failures = 0
        return
      }
      // The endpoint has a new ID: it is a different node, or it uses several IDs.
      this.remove(known)
    }
    if (commonPrefixBits(this.id, node.id) === ID_BITS) return
    const { id, address, port } = node
    const hasValidId = isValidNodeId(address, id)
    this.insert({
      id,
      address,
      port,
      hasValidId,
      subnet: subnetOf(address),
      seenAt: now,
      triedAt: now,
      failures: 0,
    })
  }

  /**
   * Records a query from `node`. Returns true if the table could take the node, so that it is worth pinging.
   */
  recordQuery(node: NodeInfo, now: number): boolean {
    const known = this.byEndpoint.get(endpointKey(node))
    if (known !== undefined) {
      if (known.failures === 0 && compareDistance(this.id, known.id, node.id) === 0) known.seenAt = now
      return false
    }
    const shared = commonPrefixBits(this.id, node.id)
    if (shared === ID_BITS) return false
    const bucket = this.buckets[shared]
    if (bucket === undefined || bucket.nodes.length < bucketCapacity(shared) || bucket.nodes.some(isBad))
      return true
    return bucket.nodes.some(({ hasValidId }) => !hasValidId) && isValidNodeId(node.address, node.id)
  }

  /** Records that a query to the node at `endpoint` timed out. */
  recordTimeout(endpoint: { readonly address: string; readonly port: number }): void {
    const node = this.byEndpoint.get(endpointKey(endpoint))
    if (node === undefined) return
    node.failures++
    const bucket = this.bucketOf(node.id)
    if (isBad(node) && bucket.replacements.length > 0) {
      this.remove(node)
      this.insert(bucket.replacements.pop()!)
    } else if (node.failures >= MAX_FAILURES) this.remove(node)
  }

  /**
   * Returns the good nodes closest to `target`. Nodes with an invalid BEP 42 ID only fill remaining slots.
   */
  closestGoodNodes(target: Uint8Array, max: number, now: number): TableNode[] {
    const valid = this.closestMatching(target, max, (node) => node.hasValidId && isGood(node, now))
    if (valid.length === max) return valid
    const invalid = this.closestMatching(
      target,
      max - valid.length,
      (node) => !node.hasValidId && isGood(node, now),
    )
    return [...valid, ...invalid]
  }

  /**
   * Returns the starting nodes for a lookup: up to K with a valid BEP 42 ID and K without, so that Sybil
   * nodes cannot displace the valid ones.
   */
  startingNodes(target: Uint8Array): TableNode[] {
    return [true, false].flatMap((hasValidId) =>
      this.closestMatching(target, K, (node) => node.hasValidId === hasValidId && !isBad(node)),
    )
  }

  private closestMatching(
    target: Uint8Array,
    max: number,
    accept: (node: TableNode) => boolean,
  ): TableNode[] {
    const found: TableNode[] = []
    for (const node of this.byEndpoint.values()) {
      if (!accept(node)) continue
      let at = found.length
      while (at > 0 && compareDistance(target, node.id, found[at - 1]!.id) < 0) at--
      if (at === max) continue
      found.splice(at, 0, node)
      if (found.length > max) found.pop()
    }
    return found
  }

  /** Returns the least recently contacted node that is due for a ping, or null, and marks it as tried. */
  nextToPing(now: number): TableNode | null {
    let found: TableNode | null = null
    for (const node of this.byEndpoint.values()) {
      const at = Math.max(node.seenAt, node.triedAt)
      const due =
        node.failures === 0 ? GOOD_NODE_MAX_AGE_MS : isBad(node) ? GOOD_NODE_MAX_AGE_MS / 3 : PING_RETRY_MS
      if (now - at >= due && (found === null || at < Math.max(found.seenAt, found.triedAt))) found = node
    }
    if (found !== null) found.triedAt = now
    return found
  }

  /**
   * Returns the index of a bucket to refresh, or null. A bucket qualifies if it has space for more valid
   * nodes and has not been refreshed for 15 minutes. Without refreshes, a node knows only its own
   * neighborhood and cannot route other nodes' lookups.
   */
  nextBucketToRefresh(now: number): number | null {
    const found = this.buckets.findIndex(
      ({ nodes, refreshedAt }, shared) =>
        now - refreshedAt >= GOOD_NODE_MAX_AGE_MS &&
        nodes.filter(({ hasValidId }) => hasValidId).length < bucketCapacity(shared),
    )
    if (found < 0) return null
    this.buckets[found]!.refreshedAt = now
    return found
  }

  countNodes(now: number): { good: number; questionable: number; bad: number; replacements: number } {
    const counts = { good: 0, questionable: 0, bad: 0, replacements: 0 }
    for (const node of this.byEndpoint.values())
      counts[isBad(node) ? 'bad' : isGood(node, now) ? 'good' : 'questionable']++
    for (const { replacements } of this.buckets) counts.replacements += replacements.length
    return counts
  }

  private insert(node: TableNode): void {
    const bucket = this.bucketOf(node.id)
    const same = bucket.nodes.find((other) => compareDistance(this.id, other.id, node.id) === 0)
    const neighbor = isLocalAddress(node.address) ? undefined : this.findNodeInSubnet(node.subnet)
    for (const other of new Set([same, neighbor])) {
      if (other === undefined) continue
      if (!isBad(other)) return
      this.remove(other)
    }
    if (bucket.nodes.length >= bucketCapacity(commonPrefixBits(this.id, node.id))) {
      const worse =
        bucket.nodes.find(isBad) ??
        (node.hasValidId ? bucket.nodes.find(({ hasValidId }) => !hasValidId) : undefined)
      if (worse === undefined) {
        bucket.replacements = bucket.replacements.filter(
          ({ subnet }) => subnet !== node.subnet || isLocalAddress(node.address),
        )
        bucket.replacements.push(node)
        if (bucket.replacements.length > MAX_REPLACEMENTS) bucket.replacements.shift()
        return
      }
      this.remove(worse)
    }
    if (this.byEndpoint.has(endpointKey(node))) return
    bucket.nodes.push(node)
    this.byEndpoint.set(endpointKey(node), node)
  }

  private findNodeInSubnet(subnet: string): TableNode | undefined {
    for (const node of this.byEndpoint.values()) if (node.subnet === subnet) return node
    return undefined
  }

  private remove(node: TableNode): void {
    const bucket = this.bucketOf(node.id)
    bucket.nodes.splice(bucket.nodes.indexOf(node), 1)
    this.byEndpoint.delete(endpointKey(node))
  }

  private bucketOf(id: Uint8Array): Bucket {
    const shared = Math.min(commonPrefixBits(this.id, id), ID_BITS - 1)
    while (this.buckets.length <= shared)
      this.buckets.push({ nodes: [], replacements: [], refreshedAt: Number.NEGATIVE_INFINITY })
    return this.buckets[shared]!
  }
}

const isBad = ({ failures }: TableNode): boolean => failures >= FAILURES_UNTIL_BAD

const isGood = (node: TableNode, now: number): boolean =>
  !isBad(node) && now - node.seenAt < GOOD_NODE_MAX_AGE_MS

/** Returns the capacity of the bucket for the given common prefix length. */
const bucketCapacity = (shared: number): number => Math.max(K, FIRST_BUCKET_SIZE / 2 ** shared)

export const endpointKey = ({ address, port }: { readonly address: string; readonly port: number }): string =>
  `${address}|${port}`
