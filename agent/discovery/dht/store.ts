// Stores the peers announced to this node (`announce_peer`, BEP 5) until they expire. Torrents, peers per
// torrent and ports per address are limited, and the oldest entry is evicted first.

import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import type { Endpoint } from '@skep/wire/bittorrent/dht.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { isLocalAddress, mayShareAddressWith } from './node-id.ts'
import { endpointKey } from './table.ts'

/** Time for which an announced peer is stored. Clients re-announce every 15 to 30 minutes. */
const PEER_TTL_MS = 45 * 60_000
const MAX_STORED_TORRENTS = 2000
const MAX_PEERS_PER_TORRENT = 500
/** Maximum ports per address and torrent, so that one host cannot evict other peers. */
const MAX_PORTS_PER_ADDRESS = 4

type StoredPeer = { readonly peer: Endpoint; readonly announcedAtMs: number }

/** The peers announced to this DHT node. Torrents and peers are ordered by last announce, oldest first. */
export class PeerStore {
  private readonly peersByInfoHash = new Map<string, Map<string, StoredPeer>>()
  private readonly onEvicted: () => void

  /** `onEvicted` is called when a peer or torrent is evicted because a size limit was reached. */
  constructor(onEvicted: () => void) {
    this.onEvicted = onEvicted
  }

  get torrentCount(): number {
    return this.peersByInfoHash.size
  }

  storePeer(infoHash: Uint8Array, peer: Endpoint, now: number): void {
    const name = latin1(infoHash)
    const peers = this.peersByInfoHash.get(name) ?? new Map<string, StoredPeer>()
    this.peersByInfoHash.delete(name)
    this.peersByInfoHash.set(name, peers)
    peers.delete(endpointKey(peer))
    if (!isLocalAddress(peer.address)) {
      const same = [...peers].filter(([, stored]) => stored.peer.address === peer.address)
      if (same.length >= MAX_PORTS_PER_ADDRESS) {
        peers.delete(same[0]![0])
        this.onEvicted()
      }
    }
    peers.set(endpointKey(peer), { peer, announcedAtMs: now })
    if (dropOldestBeyond(peers, MAX_PEERS_PER_TORRENT)) this.onEvicted()
    if (dropOldestBeyond(this.peersByInfoHash, MAX_STORED_TORRENTS)) this.onEvicted()
  }

  /**
   * Returns up to `max` of the torrent's peers, starting at `randomOffset` and wrapping around. With the
   * address of a `recipient`, it chooses among those that may be shared with it.
   */
  samplePeers(infoHash: Uint8Array, max: number, randomOffset: number, recipient?: string): Endpoint[] {
    const peers = [...(this.peersByInfoHash.get(latin1(infoHash))?.values() ?? [])].filter(
      ({ peer }) => recipient === undefined || mayShareAddressWith(recipient, peer.address),
    )
    const from = peers.length > max ? randomOffset % peers.length : 0
    return [...peers.slice(from), ...peers.slice(0, from)].slice(0, max).map(({ peer }) => peer)
  }

  /** Removes expired peers. Call it about once per minute. */
  removeExpired(now: number): void {
    for (const [name, peers] of this.peersByInfoHash) {
      for (const [key, { announcedAtMs }] of peers) {
        if (now - announcedAtMs < PEER_TTL_MS) break
        peers.delete(key)
      }
      if (peers.size === 0) this.peersByInfoHash.delete(name)
    }
  }
}
