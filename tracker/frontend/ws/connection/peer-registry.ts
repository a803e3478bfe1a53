// Registry of the WebSocket peers connected to this replica, by torrent and peer_id. Every member of a swarm
// knows the others' peer IDs, so it must resist impersonation. The first connection of a peer is never
// evicted, and receives the offers until it closes or misses a ping. All connections receive answers.

import type { PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import { shrinkingShareOf } from '../../../swarm/accounting/shrinking-share.ts'
import { type AddressKey, addressKeyOf } from '../../http/scheduling.ts'

/** Maximum number of peers per replica. Each takes about 300 bytes. */
export const MAX_PEERS_PER_REPLICA = 262_144
/** An IPv4 address or IPv6 /64 can create this many peers until the registry is full. */
const MIN_PEERS_PER_ADDRESS = 64
/** Maximum number of torrents per connection. */
export const MAX_TORRENTS_PER_CLIENT = 1024
/** Maximum number of connections per peer. */
const MAX_CONNECTIONS_PER_PEER = 4
/** Maximum number of recent senders of WebRTC offers and answers that are remembered per peer. */
const MAX_RECENT_SIGNAL_SENDERS = 32
/**
 * How long the sender of a WebRTC offer or answer is remembered, in milliseconds. Clients abandon an offer
 * after 50 s.
 */
const SIGNAL_SENDER_TTL_MS = 50_000

/** A client address as words in network order. IPv4 uses one word. */
export type ClientIpAddress = { readonly v6: boolean; readonly words: Int32Array }

/** One WebSocket connection. */
export interface Client {
  readonly from: ClientIpAddress
  readonly isClosed: boolean
  /** The passkey from the connection's URL, if any. */
  readonly credential: PresentedCredential
  /** The text of that passkey, which other shards need. */
  readonly passkey?: string | null
  readonly announcedPeers: Set<WebPeer>
  /** True if the connection has peers in other shards. */
  hasRemotePeers?: boolean
  /** Sends a message. Returns false if it was dropped because the client is not reading. */
  send(text: string): boolean
}

/** The state from a peer's most recent announce. */
export type AnnouncedState = {
  readonly seeder: boolean
  readonly downloadedBytes: number
  readonly uploadedBytes: number
}

/** Copies the state from an announce, so that a peer does not keep the announce's offers in memory. */
export function announcedStateOf({ seeder, downloadedBytes, uploadedBytes }: AnnouncedState): AnnouncedState {
  return {
    seeder,
    downloadedBytes,
    uploadedBytes,
  }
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
  announcedState: AnnouncedState
  /** When the peer last announced, even if that announce failed. */
  announcedAtMs: number
  /** The peer_ids from which it recently received an offer or answer, newest last. */
  recentSignalSenders: { readonly from: string; readonly atMs: number; viaMember: number }[]
}

/** Records that the peer received an offer or answer from `from`. `viaMember` relayed it, or is 0. */
export function recordWebRtcSignalFrom(peer: WebPeer, from: string, nowMs: number, viaMember: number): void {
  peer.recentSignalSenders = peer.recentSignalSenders
    .slice(1 - MAX_RECENT_SIGNAL_SENDERS)
    .filter(({ atMs }) => nowMs - atMs < SIGNAL_SENDER_TTL_MS)
  peer.recentSignalSenders.push({ from, atMs: nowMs, viaMember })
}

/** Returns the member that relayed an offer from `from` which the peer has not answered yet, or 0. */
export function takeMemberOfOffer(peer: WebPeer | undefined, from: string): number {
  const signal = peer?.recentSignalSenders.findLast((each) => each.from === from && each.viaMember !== 0)
  if (signal === undefined) return 0
  const { viaMember } = signal
  signal.viaMember = 0
  return viaMember
}

/**
 * True if the peer recently received a WebRTC offer or answer from the peer_id `from`. It must then not send
 * an offer back, because each side would discard a different one of the two connections as a duplicate.
 */
export function hasRecentSignalFrom(peer: WebPeer, from: string, nowMs: number): boolean {
  return peer.recentSignalSenders.some(
    (item) => item.from === from && nowMs - item.atMs < SIGNAL_SENDER_TTL_MS,
  )
}

export class PeerRegistry {
  private readonly peersByKey = new Map<string, WebPeer>()
  private readonly peerCountsByAddress = new Map<AddressKey, number>()
  private roundRobinIterator: Iterator<WebPeer> = this.peersByKey.values()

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
  register(infoHashAndPeerId: string, client: Client, announce: AnnouncedState, nowMs: number): boolean {
    const announcedState = announcedStateOf(announce)
    let peer = this.peersByKey.get(infoHashAndPeerId)
    if (peer?.lastAnnouncingClient === client) {
      peer.announcedState = announcedState
      return true
    }
    if (client.announcedPeers.size >= MAX_TORRENTS_PER_CLIENT) return false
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
        announcedAtMs: nowMs,
        recentSignalSenders: [],
      }
      this.peersByKey.set(infoHashAndPeerId, peer)
    }
    peer.announcedState = announcedState
    peer.lastAnnouncingClient = client
    if (client.announcedPeers.has(peer)) return true
    peer.connections.push(client)
    client.announcedPeers.add(peer)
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
      if (peer.lastAnnouncingClient === client) peer.lastAnnouncingClient = last
      return false
    }
    return this.deleteByKey(peer.infoHashAndPeerId)
  }

  /** Deletes a peer and frees its place in its creator's limit. Returns false if there is no such peer. */
  private deleteByKey(key: string): boolean {
    const address = this.peersByKey.get(key)?.creatorAddressKey
    if (address === undefined) return false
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

  /** Yields the next `count` peers in round-robin order, or fewer at the end of a round. */
  *nextPeersRoundRobin(count: number): Generator<WebPeer> {
    for (let i = 0; i < count; i++) {
      const { value, done } = this.roundRobinIterator.next()
      if (done === true) {
        this.roundRobinIterator = this.peersByKey.values()
        return
      }
      yield value
    }
  }
}
