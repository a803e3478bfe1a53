// Registry of the WebSocket peers connected to this replica, by torrent and peer_id. Every member of a swarm
// knows the others' peer IDs, so it must resist impersonation. The first connection of a peer is never
// evicted, and receives the offers until it closes or misses a ping. All connections receive answers.

import { NO_CREDENTIAL, type PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import { shrinkingShareOf } from '../../../swarm/accounting/shrinking-share.ts'
import type { ClientIpAddress } from '../../../swarm/peers/browser-detail.ts'
import { DueQueue } from '../../../threads/due-queue.ts'
import { type AddressKey, addressKeyOf } from '../../http/scheduling.ts'
import { PeerActivity } from './activity.ts'
import { Handshakes } from './handshakes.ts'
import { Meetings } from './meetings.ts'

/** Maximum number of peers per replica. Each takes 1 to 3 KB. */
export const MAX_PEERS_PER_REPLICA = 262_144
/** An IPv4 address or IPv6 /64 can create this many peers until the registry is full. */
const MIN_PEERS_PER_ADDRESS = 64
/** Maximum number of torrents per connection. */
export const MAX_TORRENTS_PER_CLIENT = 1024
/** Maximum number of connections per peer. */
const MAX_CONNECTIONS_PER_PEER = 4

/** One WebSocket connection. */
export interface Client {
  readonly from: ClientIpAddress
  readonly isClosed: boolean
  /** The passkey from the connection's URL, if any. */
  readonly credential: PresentedCredential
  /** The text of that passkey, which other shards need. */
  readonly passkey?: string | null
  /** The connection's peers, each with the state that this connection has last announced. */
  readonly announcedPeers: Map<WebPeer, AcceptedState>
  /** The number of its peers that are not in `announcedPeers`, because other shards have them. */
  remotePeerCount?: number
  /** Sends a message. Returns false if it was dropped because the client is not reading. */
  send(text: string): boolean
}

/** Returns the number of a connection's peers in all shards. */
export function peerCountOf({ announcedPeers, remotePeerCount = 0 }: Client): number {
  return announcedPeers.size + remotePeerCount
}

export function hasPasskey(client: Client): boolean {
  return client.credential.kind !== NO_CREDENTIAL
}

/** The state from a peer's most recent announce. */
export type AnnouncedState = {
  /** The peer's first connection decides this. */
  readonly seeder: boolean
  /** What this connection has reported. If it is absent, that is `seeder`. */
  readonly reportsSeeding?: boolean
  readonly downloadedBytes: number
  readonly uploadedBytes: number
}

/** A state with the time of its announce, which the tracker has accepted. */
export type AcceptedState = AnnouncedState & { readonly announcedAtMs: number }

/** Copies the state from an announce, so that a peer does not keep the announce's offers in memory. */
export function announcedStateOf(announce: AnnouncedState, announcedAtMs: number): AcceptedState {
  const { seeder, reportsSeeding = seeder, downloadedBytes, uploadedBytes } = announce
  return { seeder, reportsSeeding, downloadedBytes, uploadedBytes, announcedAtMs }
}

export type WebPeer = {
  /** The info_hash followed by the peer_id: 40 characters. */
  readonly infoHashAndPeerId: string
  /** The key of the address that created the peer. The peer counts against that address's limit. */
  readonly creatorAddressKey: AddressKey
  /** The peer's connections, oldest first. */
  connections: Client[]
  /** The peer's connection that announced most recently. */
  lastAnnouncingClient: Client
  announcedState: AcceptedState
  readonly activity: PeerActivity
  /** True if the peer was late at its last check. The table gets this value. */
  isLate: boolean
  /** The time since which each announce has found no other browser in the swarm, or null. */
  aloneSinceMs: number | null
  readonly handshakes: Handshakes
  readonly meetings: Meetings
}

/**
 * True if a change of the peer may be credited to a passkey. It then needs a commit and a line of the feed,
 * so the peer gets the normal interval and is never stored as late.
 */
export function earnsCredit({ lastAnnouncingClient, announcedState }: WebPeer): boolean {
  const { seeder, downloadedBytes, uploadedBytes } = announcedState
  return hasPasskey(lastAnnouncingClient) && (seeder || downloadedBytes + uploadedBytes > 0)
}

export class PeerRegistry {
  private readonly peersByKey = new Map<string, WebPeer>()
  private readonly peerCountsByAddress = new Map<AddressKey, number>()
  /** The next check of each peer (../upkeep.ts). */
  readonly dueChecks = new DueQueue<WebPeer>()

  get size(): number {
    return this.peersByKey.size
  }

  peers(): Iterable<WebPeer> {
    return this.peersByKey.values()
  }

  get(key: string): WebPeer | undefined {
    return this.peersByKey.get(key)
  }

  /** Registers or updates a peer for a connection. Returns false if a limit is reached. */
  register(
    infoHashAndPeerId: string,
    client: Client,
    announce: AnnouncedState,
    nowMs: number,
    hasStarted = false,
  ): boolean {
    const announcedState = announcedStateOf(announce, nowMs)
    let peer = this.peersByKey.get(infoHashAndPeerId)
    const isKnown = peer !== undefined && client.announcedPeers.has(peer)
    if (!isKnown && client.announcedPeers.size >= MAX_TORRENTS_PER_CLIENT) return false
    if (peer === undefined) {
      const creatorAddressKey = addressKeyOf(client.from)
      const ownCount = this.peerCountsByAddress.get(creatorAddressKey) ?? 0
      const share = shrinkingShareOf(MAX_PEERS_PER_REPLICA, this.size, MIN_PEERS_PER_ADDRESS)
      if (this.size >= MAX_PEERS_PER_REPLICA || ownCount >= share) return false
      this.peerCountsByAddress.set(creatorAddressKey, ownCount + 1)
      peer = {
        infoHashAndPeerId,
        creatorAddressKey,
        connections: [],
        lastAnnouncingClient: client,
        announcedState,
        activity: new PeerActivity(nowMs, hasStarted),
        isLate: false,
        aloneSinceMs: null,
        handshakes: new Handshakes(),
        meetings: new Meetings(),
      }
      this.peersByKey.set(infoHashAndPeerId, peer)
    }
    peer.announcedState = announcedState
    peer.lastAnnouncingClient = client
    client.announcedPeers.set(peer, announcedState)
    if (isKnown) return true
    peer.connections.push(client)
    if (peer.connections.length > MAX_CONNECTIONS_PER_PEER)
      peer.connections.splice(1, 1)[0]!.announcedPeers.delete(peer)
    return true
  }

  /**
   * Removes a connection from a peer. Returns true if it was the last one, in which case the peer is removed.
   */
  unregister(peer: WebPeer, client: Client): boolean {
    client.announcedPeers.delete(peer)
    peer.connections = peer.connections.filter((each) => each !== client)
    const last = peer.connections.at(-1)
    if (last !== undefined) {
      if (peer.lastAnnouncingClient !== client) return false
      // The totals of one connection must never be credited to the passkey of another.
      peer.lastAnnouncingClient = last
      peer.announcedState = { ...last.announcedPeers.get(peer)!, seeder: peer.announcedState.seeder }
      return false
    }
    return this.deleteByKey(peer.infoHashAndPeerId)
  }

  /** Deletes a peer and frees its place in its creator's limit. Returns false if there is no such peer. */
  private deleteByKey(key: string): boolean {
    const peer = this.peersByKey.get(key)
    if (peer === undefined) return false
    this.dueChecks.delete(peer)
    const address = peer.creatorAddressKey
    const remaining = this.peerCountsByAddress.get(address)! - 1
    if (remaining === 0) this.peerCountsByAddress.delete(address)
    else this.peerCountsByAddress.set(address, remaining)
    return this.peersByKey.delete(key)
  }

  /** Removes a peer with all its connections, for example when its torrent is denied. */
  removePeer(peer: WebPeer): void {
    for (const client of peer.connections) client.announcedPeers.delete(peer)
    this.deleteByKey(peer.infoHashAndPeerId)
  }
}
