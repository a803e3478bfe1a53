// Bridges Local Service Discovery (BEP 14) to the tracker while the cluster setting `lsd` is on. Each
// announcement heard on the link is forwarded to the local replica's proxy port as a BEP 15 announce on the
// client's behalf. Only the leader accepts these (udp/filter/local-peers.ts), so a message counts once
// however many sidecars hear it. The bridge never sends BEP 14 messages, because they can only announce the
// sender's own address.

import { createHash, randomInt } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import type { Endpoint } from '@skep/cli/options/values.ts'
import { decodeLocalAnnounce, LSD_GROUP_4, LSD_GROUP_6, LSD_PORT } from '@skep/wire/bittorrent/lsd.ts'
import {
  MAX_PROXY_V2_BYTES,
  mappedAddress,
  ProxyHeader,
  SPP,
  writeProxyV2,
} from '@skep/wire/net/proxy-header.ts'
import {
  decodeUdpResponse,
  EVENT_NONE,
  EVENT_STOPPED,
  encodeRequest,
} from '@skep/wire/tracker/udp-tracker.ts'
import type { SidecarEventCounts } from '../common/counters.ts'
import { groupsForInterfaceFamilies, type NetworkInterface } from '../common/links.ts'
import { openLanMulticastSocket } from '../common/local-socket.ts'
import type { ReplicaState } from '../common/replica-state.ts'
import type { SystemClocks } from '../common/sockets.ts'
import { LsdPeerCache, type PeerWithSwarms } from './peer-cache.ts'

const LSD_GROUPS = {
  group: { host: LSD_GROUP_4, port: LSD_PORT },
  group6: { host: LSD_GROUP_6, port: LSD_PORT },
}
/** The `key` field (BEP 15) of every announce that the bridge sends for an LSD peer. */
const UDP_ANNOUNCE_KEY_FOR_LSD_PEERS = 0xb14
/** Prefix of the peer IDs that the bridge generates for LSD peers. */
const PEER_ID_PREFIX = '-LS0014-'
/**
 * Maximum number of requests that wait for the replica's response. A replica that is not the leader does not
 * respond.
 */
const MAX_PENDING_REQUESTS = 1024
const REQUEST_TIMEOUT_MS = 5000
/** Interval at which unanswered requests expire and silent LSD peers are announced as stopped. */
const EXPIRY_CHECK_INTERVAL_MS = 5000
const MAX_PEERS_EXPIRED_PER_CHECK = 64

type PendingTrackerRequest = {
  readonly peer: PeerWithSwarms
  readonly isStoppedEvent: boolean
  readonly createdAtMs: number
  /** The hexadecimal info hash of an announce, or '' for a connect request. */
  readonly infoHash: string
}

export type LsdBridgeOptions = {
  readonly replicaEndpoint: Endpoint
  readonly systemClocks: SystemClocks
  readonly eventCounts: SidecarEventCounts
}

export class LsdBridge {
  private readonly options: LsdBridgeOptions
  private readonly peerCache = new LsdPeerCache()
  private readonly lsdSocketsByInterface = new Map<string, Socket>()
  /** Pending requests by transaction ID. */
  private readonly pendingRequests = new Map<number, PendingTrackerRequest>()
  private readonly responseProxyHeader = new ProxyHeader()
  private replicaSocket: Socket | null = null
  private expiryTimer: NodeJS.Timeout | undefined

  constructor(options: LsdBridgeOptions) {
    this.options = options
  }

  /** Listens for BEP 14 messages on the given network interfaces while the cluster has LSD enabled. */
  updateLsdSockets(links: readonly NetworkInterface[], state: ReplicaState | null): void {
    const before = new Set(this.lsdSocketsByInterface.keys())
    for (const link of state?.isLsdEnabled === true ? links : [])
      for (const group of groupsForInterfaceFamilies(link, LSD_GROUPS)) {
        const key = JSON.stringify([link, group.host])
        if (!before.delete(key)) this.openLsdSocket(key, link, group)
      }
    for (const key of before) {
      this.lsdSocketsByInterface.get(key)!.close()
      this.lsdSocketsByInterface.delete(key)
    }
    if (this.lsdSocketsByInterface.size > 0) this.openReplicaSocket()
  }

  /**
   * Stops the bridge without removing its peers from their swarms, since other sidecars will still hear them.
   */
  stop(): void {
    this.updateLsdSockets([], null)
    clearInterval(this.expiryTimer)
    this.replicaSocket?.close()
    this.replicaSocket = null
  }

  private openLsdSocket(key: string, link: NetworkInterface, group: Endpoint): void {
    try {
      this.lsdSocketsByInterface.set(
        key,
        openLanMulticastSocket(link, group, 1, this.options.eventCounts, (bytes, from) =>
          this.onLsdAnnouncement(bytes, from.address),
        ),
      )
    } catch {
      // Opening the LSD socket is retried when the interfaces or the replica's state change. The failure does
      // not affect readiness, which depends only on the tracker's own multicast group.
    }
  }

  private openReplicaSocket(): void {
    if (this.replicaSocket !== null) return
    const socket = createSocket(this.options.replicaEndpoint.host.includes(':') ? 'udp6' : 'udp4')
    socket.on('message', (bytes, { port }) => {
      if (port === this.options.replicaEndpoint.port) this.onReplicaResponse(bytes)
    })
    socket.on('error', () => {})
    this.replicaSocket = socket
    this.expiryTimer = setInterval(() => this.expireRequestsAndPeers(), EXPIRY_CHECK_INTERVAL_MS)
  }

  private nowMs(): number {
    this.options.systemClocks.readClocks()
    return this.options.systemClocks.monotonicMs
  }

  private onLsdAnnouncement(bytes: Uint8Array, address: string): void {
    const { eventCounts } = this.options
    const announcement = decodeLocalAnnounce(bytes)
    eventCounts.lsdReceived++
    if (announcement === null) {
      eventCounts.malformed++
      return
    }
    const infoHashes = announcement.infoHashes.map((hash) => Buffer.from(hash).toString('hex'))
    const peer = { address, port: announcement.port, infoHashes }
    const createdAtMs = this.nowMs()
    this.peerCache.refreshPeerLastSeen(peer, createdAtMs)
    if (this.peerCache.isWithinForwardRateLimit(peer, createdAtMs))
      this.sendRequestToReplica({ peer, isStoppedEvent: false, createdAtMs, infoHash: '' }, 0n)
    else eventCounts.lsdRateLimited++
  }

  /** Expires unanswered requests, and sends `stopped` for peers that went silent. */
  private expireRequestsAndPeers(): void {
    const createdAtMs = this.nowMs()
    for (const [transaction, request] of this.pendingRequests) {
      if (createdAtMs - request.createdAtMs < REQUEST_TIMEOUT_MS) break
      this.pendingRequests.delete(transaction)
    }
    for (const peer of this.peerCache.takeExpiredPeers(createdAtMs, MAX_PEERS_EXPIRED_PER_CHECK))
      this.sendRequestToReplica({ peer, isStoppedEvent: true, createdAtMs, infoHash: '' }, 0n)
  }

  private sendRequestToReplica(request: PendingTrackerRequest, connectionId: bigint): void {
    const { replicaEndpoint, eventCounts } = this.options
    if (this.pendingRequests.size >= MAX_PENDING_REQUESTS) {
      eventCounts.lsdRateLimited++
      return
    }
    const { peer, infoHash, isStoppedEvent, createdAtMs } = request
    const transactionId = randomInt(2 ** 32)
    this.pendingRequests.set(transactionId, request)
    const bytes = encodeRequest(
      infoHash === ''
        ? { kind: 'connect', transactionId }
        : {
            kind: 'announce',
            connectionId,
            transactionId,
            infoHash: Buffer.from(infoHash, 'hex'),
            // BEP 14 does not report progress. Announce the peer as a leecher, which is returned to all
            // clients.

            peerId: derivePeerIdFromAddress(peer),
            downloaded: 0n,
            left: 1n,
            uploaded: 0n,
            ip: 0,
            key: UDP_ANNOUNCE_KEY_FOR_LSD_PEERS,
            numWant: 0,
            event: isStoppedEvent ? EVENT_STOPPED : EVENT_NONE,
            port: peer.port,
            urlData: new Uint8Array(0),
          },
    )
    const client = mappedAddress(peer.address)!
    const group = mappedAddress(peer.address.includes(':') ? LSD_GROUP_6 : LSD_GROUP_4)!
    const out = new Uint8Array(MAX_PROXY_V2_BYTES + bytes.length)
    const head = writeProxyV2(out, 0, client, peer.port, group, LSD_PORT, createdAtMs)
    out.set(bytes, head)
    this.replicaSocket?.send(
      out.subarray(0, head + bytes.length),
      replicaEndpoint.port,
      replicaEndpoint.host,
      () => {},
    )
  }

  private onReplicaResponse(bytes: Uint8Array): void {
    const { responseProxyHeader, options, pendingRequests } = this
    const head = responseProxyHeader.read(bytes, 0, bytes.length)
    const response = decodeUdpResponse(bytes.subarray(head), 4)
    if (head === 0 || responseProxyHeader.kind !== SPP || response.kind === 'refused') return
    const request = pendingRequests.get(response.transactionId >>> 0)
    if (request === undefined) return
    pendingRequests.delete(response.transactionId >>> 0)
    const { peer, isStoppedEvent, infoHash } = request
    const createdAtMs = this.nowMs()
    if (response.kind === 'connect' && infoHash === '')
      for (const each of peer.infoHashes)
        this.sendRequestToReplica(
          { peer, isStoppedEvent, createdAtMs, infoHash: each },
          response.connectionId,
        )
    else if (response.kind === 'announce' && infoHash !== '' && !isStoppedEvent) {
      options.eventCounts.lsdPeersAccepted++
      this.peerCache.recordAcceptedByTracker(peer, infoHash, createdAtMs)
    }
  }
}

/** Derives a peer ID from the address and port, so that all sidecars use the same one. */
function derivePeerIdFromAddress({ address, port }: PeerWithSwarms): Uint8Array {
  const digest = createHash('sha256').update(`${address} ${port}`).digest()
  return Uint8Array.from([...Buffer.from(PEER_ID_PREFIX), ...digest.subarray(0, 20 - PEER_ID_PREFIX.length)])
}
