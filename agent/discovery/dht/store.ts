// Stores the peers announced to this node (`announce_peer`, BEP 5) until they expire. Torrents, peers per
// torrent and ports per address are limited, and the oldest entry is evicted first.

import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import type { Endpoint } from '@skep/wire/bittorrent/dht.ts'
import { isLocalAddress } from './node-id.ts'
import { endpointKey } from './table.ts'

/** Time for which an announced peer is stored. Clients re-announce every 15 to 30 minutes. */
const PEER_TTL_MS = 45 * 60_000
const MAX_TORRENTS = 2000
const MAX_PEERS_PER_TORRENT = 500
/** Maximum ports per address and torrent, so that one host cannot evict other peers. */
const MAX_PORTS_PER_ADDRESS = 4

type StoredPeer = { readonly peer: Endpoint; readonly at: number }

/** The peers announced to this DHT node. Torrents and peers are ordered by last announce, oldest first. */
export class PeerStore {
  private readonly torrents = new Map<string, Map<string, StoredPeer>>()
  private readonly onDropped: () => void

  /** `dropped` is called when a peer or torrent is evicted. */
  constructor(dropped: () => void) {
    this.onDropped = dropped
  }

  get size(): number {
    return this.torrents.size
  }

  put(infoHash: Uint8Array, peer: Endpoint, now: number): void {
    const name = latin1(infoHash)
    const peers = this.torrents.get(name) ?? new Map<string, StoredPeer>()
    this.torrents.delete(name)
    this.torrents.set(name, peers)
    peers.delete(endpointKey(peer))
    if (!isLocalAddress(peer.address)) {
      const same = [...peers].filter(([, stored]) => stored.peer.address === peer.address)
      if (same.length >= MAX_PORTS_PER_ADDRESS) this.dropEntry(peers, same[0]![0])
    }
    peers.set(endpointKey(peer), { peer, at: now })
    if (peers.size > MAX_PEERS_PER_TORRENT) this.dropEntry(peers, peers.keys().next().value!)
    if (this.torrents.size > MAX_TORRENTS) this.dropEntry(this.torrents, this.torrents.keys().next().value!)
  }

  private dropEntry(from: Map<string, unknown>, key: string): void {
    from.delete(key)
    this.onDropped()
  }

  /**
   * Returns up to `max` of the torrent's peers, starting at an offset derived from the random number `draw`.
   */
  get(infoHash: Uint8Array, max: number, draw: number): Endpoint[] {
    const peers = [...(this.torrents.get(latin1(infoHash))?.values() ?? [])]
    const from = peers.length > max ? draw % peers.length : 0
    return [...peers.slice(from), ...peers.slice(0, from)].slice(0, max).map(({ peer }) => peer)
  }

  /** Removes expired peers. Call it about once per minute. */
  removeExpired(now: number): void {
    for (const [name, peers] of this.torrents) {
      for (const [key, { at }] of peers) {
        if (now - at < PEER_TTL_MS) break
        peers.delete(key)
      }
      if (peers.size === 0) this.torrents.delete(name)
    }
  }
}
