// Builds the cluster's messages for one link: neighbor announcements, which tell other sidecars where this
// replica listens, and discovery responses, which list all replicas. It does no I/O.

import { randomBytes } from 'node:crypto'
import { encodeDiscovered } from '@skep/wire/tracker/discovery.ts'
import {
  decodeNeighbor,
  encodeNeighbor,
  type Neighbor,
  SESSION_ID_BYTES,
  type SealingKey,
} from '@skep/wire/tracker/neighbor.ts'
import { type AnnounceEndpoint, announceTiersOf } from '../admin/control/endpoints.ts'
import type { SidecarEventCounts } from './counters.ts'
import type { NetworkInterface } from './links.ts'
import { NeighborTable } from './neighbors.ts'
import type { ReplicaState } from './replica-state.ts'

/** How long an encoded discovery response is cached. */
const DISCOVERY_RESPONSE_CACHE_MS = 1000

export type ClusterMessageBuilderOptions = {
  readonly networkInterface: NetworkInterface
  readonly state: () => ReplicaState | null
  /** Returns the keys that encrypt announcements between sidecars, with the active key first. */
  readonly encryptionKeys: () => readonly SealingKey[]
  readonly eventCounts: SidecarEventCounts
  /** Called when another cluster is seen on the same multicast group. */
  readonly onOtherClusterSeen: (cluster: string) => void
}

export class ClusterMessageBuilder {
  private readonly options: ClusterMessageBuilderOptions
  private readonly neighborTable = new NeighborTable(() => randomBytes(SESSION_ID_BYTES).toString('hex'))
  private readonly cachedResponses: {
    readonly state: ReplicaState
    readonly encodedAtMs: number
    readonly bytes: Uint8Array
  }[] = []

  constructor(options: ClusterMessageBuilderOptions) {
    this.options = options
  }

  /**
   * Returns the announcement for other sidecars, or null if the replica's state or the key is not known yet.
   */
  encodeAnnouncement(nowMs: number): Uint8Array | null {
    const { state, encryptionKeys } = this.options
    const [key] = encryptionKeys()
    const own = this.localReplicaEndpoints()
    if (own === null || key === undefined) return null
    return encodeNeighbor(state()!.clusterId, key, {
      neighbor: own,
      ...this.neighborTable.nextReplayFields(nowMs),
    })
  }

  /**
   * Handles another sidecar's announcement. Returns true if this sidecar should announce itself soon, because
   * the sender may not know it yet.
   */
  receiveAnnouncement(bytes: Uint8Array, nowMs: number): boolean {
    const { eventCounts, state, encryptionKeys, onOtherClusterSeen } = this.options
    const decoded = decodeNeighbor(bytes, state()?.clusterId ?? '', encryptionKeys())
    if (decoded.kind === 'message') {
      const result = this.neighborTable.receive(decoded.message, nowMs)
      if (result === 'duplicate') eventCounts.replayed++
      return result === 'new' || result === 'unproven'
    }
    eventCounts[decoded.kind === 'other-cluster' ? 'otherCluster' : 'authFailed']++
    if (decoded.kind === 'other-cluster' && state() !== null) onOtherClusterSeen(decoded.cluster)
    return false
  }

  get neighborCount(): number {
    return this.neighborTable.neighborCount
  }

  /** Returns the discovery response with a transaction ID of 0, or null if the replica's state is unknown. */
  discoveryResponse(v6: boolean, nowMs: number): Uint8Array | null {
    const state = this.options.state()
    const own = this.localReplicaEndpoints()
    if (state === null || own === null) return null
    const cached = this.cachedResponses[Number(v6)]
    if (cached?.state === state && nowMs - cached.encodedAtMs < DISCOVERY_RESPONSE_CACHE_MS)
      return cached.bytes
    const others = this.neighborTable.liveNeighbors(nowMs).filter(({ name }) => name !== state.name)
    const { clusterId: cluster, name: leader, shortMemberId: leaderId, memberNames } = state
    const announceList = neighborTiersOf([own, ...others], v6)
    const bytes = encodeDiscovered(0, { announceList, cluster, leader, leaderId, members: memberNames })
    this.cachedResponses[Number(v6)] = { state, encodedAtMs: nowMs, bytes }
    return bytes
  }

  private localReplicaEndpoints(): Neighbor | null {
    const state = this.options.state()
    if (state === null) return null
    const { name, udpPort, httpPort } = state
    const addresses = replicaAddressesOn(state, this.options.networkInterface)
    return { name, addresses, udpPort, httpPort }
  }
}

/** Returns the link's addresses on which the replica listens, excluding IPv6 link-local ones. */
function replicaAddressesOn({ listenAddresses }: ReplicaState, link: NetworkInterface): string[] {
  return link.addresses
    .map(({ address }) => address)
    .filter((item) => !item.startsWith('fe80:'))
    .filter(
      (item) =>
        listenAddresses.includes(item) || listenAddresses.includes(item.includes(':') ? '::' : '0.0.0.0'),
    )
}

/**
 * Returns one announce URL per tier, UDP first, so that clients fail over in order. Uses the client's IP
 * family if any replica has it.
 */
function neighborTiersOf(replicas: readonly Neighbor[], v6: boolean): string[][] {
  const endpoints = (family6: boolean): AnnounceEndpoint[] =>
    replicas.flatMap(({ addresses, udpPort, httpPort }) => {
      const host = addresses.find((address) => address.includes(':') === family6)
      return host === undefined ? [] : [{ host: family6 ? `[${host}]` : host, udpPort, httpPort }]
    })
  const preferred = endpoints(v6)
  const found = preferred.length > 0 ? preferred : endpoints(!v6)
  // Port 0 means that the replica has not opened the port, or takes no announces there.
  return announceTiersOf(found).filter(([url]) => !url!.endsWith(':0/announce'))
}
