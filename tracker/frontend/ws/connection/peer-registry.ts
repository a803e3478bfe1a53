// Registry of the WebSocket peers connected to this replica, by torrent and peer_id. Every member of a swarm
// knows the others' peer IDs, so it must resist impersonation. The first connection of a peer is never
// evicted, the one that announced last receives offers, and all of them receive answers.

import type { PresentedCredential } from '../../auth/presented-credential.ts'

/** Maximum number of peers per replica. Each takes about 300 bytes. */
const MAX_PEERS = 262_144
/** Maximum number of torrents per connection. */
const MAX_TORRENTS_PER_CLIENT = 1024
/** Maximum number of connections per peer. */
const MAX_CLIENTS_PER_PEER = 4
/** Maximum number of recent senders of WebRTC offers and answers that are remembered per peer. */
const MAX_RECENT_PARTNERS = 32
/**
 * How long the sender of a WebRTC offer or answer is remembered, in milliseconds. Clients abandon an offer
 * after 50 s.
 */
const PARTNER_TTL_MS = 50_000

/** A client address as words in network order. IPv4 uses one word. */
export type Origin = { readonly v6: boolean; readonly words: Int32Array }

/** One WebSocket connection. */
export interface Client {
  readonly from: Origin
  readonly isClosed: boolean
  /** The passkey from the connection's URL, if any. */
  readonly credential: PresentedCredential
  readonly peers: Set<WebPeer>
  /** Sends a message. Returns false if it was dropped because the client is not reading. */
  send(text: string): boolean
}

/** The state from a peer's most recent announce. */
export type AnnouncedState = {
  readonly seeder: boolean
  readonly downloadedBytes: number
  readonly uploadedBytes: number
}

export type WebPeer = {
  /** The info_hash followed by the peer_id: 40 characters. */
  readonly key: string
  /** The peer's connections, oldest first. */
  clients: Client[]
  /** The peer's connection that announced most recently. WebRTC offers are sent to it. */
  activeClient: Client
  state: AnnouncedState
  /** The peer_ids from which it recently received an offer or answer, newest last. */
  recentSignals: { readonly from: string; readonly atMs: number }[]
}

/** Records that the peer received an offer or answer from `from`. */
export function noteSignalFrom(peer: WebPeer, from: string, nowMs: number): void {
  peer.recentSignals = peer.recentSignals
    .slice(1 - MAX_RECENT_PARTNERS)
    .filter(({ atMs }) => nowMs - atMs < PARTNER_TTL_MS)
  peer.recentSignals.push({ from, atMs: nowMs })
}

/**
 * True if the peer recently received signaling from `from`, so the two are about to connect. If offers
 * crossed, each client would discard a different connection as a duplicate and both would be lost.
 */
export const hasRecentSignalFrom = (peer: WebPeer, from: string, nowMs: number): boolean =>
  peer.recentSignals.some((item) => item.from === from && nowMs - item.atMs < PARTNER_TTL_MS)

export class PeerRegistry {
  private readonly peersByKey = new Map<string, WebPeer>()
  private refreshIterator: Iterator<WebPeer> = this.peersByKey.values()

  get size(): number {
    return this.peersByKey.size
  }

  get(key: string): WebPeer | undefined {
    return this.peersByKey.get(key)
  }

  /** Registers or updates a peer for a connection. Returns false if a limit is reached. */
  register(key: string, client: Client, { seeder, downloadedBytes, uploadedBytes }: AnnouncedState): boolean {
    const state = { seeder, downloadedBytes, uploadedBytes }
    let peer = this.peersByKey.get(key)
    if (peer?.activeClient === client) {
      peer.state = state
      return true
    }
    if (client.peers.size >= MAX_TORRENTS_PER_CLIENT) return false
    if (peer === undefined) {
      if (this.peersByKey.size >= MAX_PEERS) return false
      peer = { key, clients: [], activeClient: client, state, recentSignals: [] }
      this.peersByKey.set(key, peer)
    }
    peer.state = state
    peer.activeClient = client
    if (client.peers.has(peer)) return true
    peer.clients.push(client)
    client.peers.add(peer)
    if (peer.clients.length > MAX_CLIENTS_PER_PEER) peer.clients.splice(1, 1)[0]!.peers.delete(peer)
    return true
  }

  /**
   * Removes a connection from a peer. Returns true if it was the last one, in which case the peer is removed.
   */
  unregister(peer: WebPeer, client: Client): boolean {
    client.peers.delete(peer)
    peer.clients = peer.clients.filter((each) => each !== client)
    const last = peer.clients.at(-1)
    if (last !== undefined) {
      if (peer.activeClient === client) peer.activeClient = last
      return false
    }
    return this.peersByKey.delete(peer.key)
  }

  /** Removes a peer with all its connections, for example when its torrent is denied. */
  drop(peer: WebPeer): void {
    for (const client of peer.clients) client.peers.delete(peer)
    this.peersByKey.delete(peer.key)
  }

  /** Yields the next `count` peers in round-robin order, or fewer at the end of a round. */
  *next(count: number): Generator<WebPeer> {
    for (let i = 0; i < count; i++) {
      const { value, done } = this.refreshIterator.next()
      if (done === true) {
        this.refreshIterator = this.peersByKey.values()
        return
      }
      yield value
    }
  }
}
