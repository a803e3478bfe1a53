// Tracks the peers that were heard by BEP 14 and accepted by the tracker, so that they can be removed when
// they go silent. The number of peers and the rate of forwarded messages are limited. The time is passed in.

import { mappedAddress } from '@skep/wire/net/proxy-header.ts'
import { QueryRateLimiter } from '../common/rate-limit.ts'

/** A peer expires after two announce intervals (five minutes each in BEP 14) plus a minute. */
const SILENT_PEER_EXPIRY_MS = 660_000
/** Maximum number of tracked peer and swarm pairs. */
const MAX_PEER_SWARM_PAIRS = 16_384
/** Maximum number of BEP 14 messages per second that are forwarded to the tracker from one address. */
const MAX_MESSAGES_PER_IP_PER_SECOND = 32
const MAX_TOTAL_MESSAGES_PER_SECOND = 128

export type Peer = { readonly address: string; readonly port: number }
/** A peer and the hexadecimal info hashes of its swarms. */
export type PeerWithSwarms = Peer & { readonly infoHashes: readonly string[] }

export class LsdPeerCache {
  /**
   * When each peer was last heard, by info hash, port and address. Holds only peers that the tracker
   * accepted.
   */
  private readonly lastSeenMsByPeerAndSwarm = new Map<string, number>()
  private readonly rateLimiter = new QueryRateLimiter(
    MAX_MESSAGES_PER_IP_PER_SECOND,
    MAX_TOTAL_MESSAGES_PER_SECOND,
  )

  /** True if the rate limit allows forwarding this peer's message. */
  isWithinForwardRateLimit({ address }: Peer, nowMs: number): boolean {
    const words = new Int32Array(mappedAddress(address)!.buffer)
    return this.rateLimiter.tryAdmitQuery(words[0]!, words[1]!, words[2]!, words[3]!, nowMs)
  }

  /**
   * Updates the time at which a tracked peer was last heard. The peer stays tracked after a leader change,
   * although the tracker then accepts its announces through another sidecar.
   */
  refreshPeerLastSeen({ address, port, infoHashes }: PeerWithSwarms, nowMs: number): void {
    for (const infoHash of infoHashes) {
      const key = `${infoHash} ${port} ${address}`
      // Delete and reinsert a known peer, so that the map stays ordered by the time last heard.
      if (this.lastSeenMsByPeerAndSwarm.delete(key)) this.lastSeenMsByPeerAndSwarm.set(key, nowMs)
    }
  }

  /**
   * Records that the tracker accepted a peer through this sidecar. If the map is full, the peer is left to
   * the tracker's own expiry.
   */
  recordAcceptedByTracker({ address, port }: Peer, infoHash: string, nowMs: number): void {
    const key = `${infoHash} ${port} ${address}`
    if (
      !this.lastSeenMsByPeerAndSwarm.delete(key) &&
      this.lastSeenMsByPeerAndSwarm.size >= MAX_PEER_SWARM_PAIRS
    )
      return
    this.lastSeenMsByPeerAndSwarm.set(key, nowMs)
  }

  /** Removes and returns up to `limit` peers that have been silent for too long. */
  takeExpiredPeers(nowMs: number, limit: number): PeerWithSwarms[] {
    const peers = new Map<string, PeerWithSwarms & { readonly infoHashes: string[] }>()
    for (const [key, lastSeenMs] of this.lastSeenMsByPeerAndSwarm) {
      if (nowMs - lastSeenMs < SILENT_PEER_EXPIRY_MS) break
      const [infoHash, port, address] = key.split(' ') as [string, string, string]
      const peerKey = `${port} ${address}`
      const known = peers.get(peerKey)
      if (known === undefined && peers.size === limit) break
      this.lastSeenMsByPeerAndSwarm.delete(key)
      if (known === undefined) peers.set(peerKey, { address, port: Number(port), infoHashes: [infoHash] })
      else known.infoHashes.push(infoHash)
    }
    return [...peers.values()]
  }
}
