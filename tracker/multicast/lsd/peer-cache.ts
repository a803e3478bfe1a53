// Tracks the peers that were heard by BEP 14 and accepted by the tracker, so that they can be removed when
// they go silent. The number of peers and the rate of forwarded messages are limited. The time is passed in.

import { mappedAddress } from '@skep/wire/net/proxy-header.ts'
import { Allowance } from '../common/rate-limit.ts'

/** A peer expires after two announce intervals (five minutes each in BEP 14) plus a minute. */
const SILENT_MS = 660_000
/** Maximum number of tracked peer and swarm pairs. */
const MAX_PEERS = 16_384
/** Messages per second, per address and in total. */
const PER_ADDRESS = 32
const TOTAL_PER_SECOND = 128

export type Peer = { readonly address: string; readonly port: number }
/** A peer and the hexadecimal info hashes of its swarms. */
export type InSwarms = Peer & { readonly infoHashes: readonly string[] }

export class HeardPeers {
  /**
   * When each peer was last heard, by info hash, port and address. Holds only peers that the tracker
   * accepted.
   */
  private readonly taken = new Map<string, number>()
  private readonly allowance = new Allowance(PER_ADDRESS, TOTAL_PER_SECOND)

  /** True if the rate limit allows forwarding this peer's message. */
  mayTell({ address }: Peer, nowMs: number): boolean {
    const words = new Int32Array(mappedAddress(address)!.buffer)
    return this.allowance.take(words[0]!, words[1]!, words[2]!, words[3]!, nowMs)
  }

  /**
   * Refreshes a tracked peer. This also applies after a leader change, when another sidecar forwards its
   * announces.
   */
  hear({ address, port, infoHashes }: InSwarms, nowMs: number): void {
    for (const infoHash of infoHashes) {
      const key = `${infoHash} ${port} ${address}`
      // Reinsert to keep the map ordered by time.
      if (this.taken.delete(key)) this.taken.set(key, nowMs)
    }
  }

  /**
   * Records that the tracker accepted a peer through this sidecar. If the map is full, the peer is left to
   * the tracker's own expiry.
   */
  tookIn({ address, port }: Peer, infoHash: string, nowMs: number): void {
    const key = `${infoHash} ${port} ${address}`
    if (!this.taken.delete(key) && this.taken.size >= MAX_PEERS) return
    this.taken.set(key, nowMs)
  }

  /** Removes and returns up to `limit` peers that have been silent for too long. */
  gone(nowMs: number, limit: number): InSwarms[] {
    const peers = new Map<string, InSwarms & { readonly infoHashes: string[] }>()
    for (const [key, heardMs] of this.taken) {
      if (nowMs - heardMs < SILENT_MS) break
      const [infoHash, port, address] = key.split(' ') as [string, string, string]
      const who = `${port} ${address}`
      const known = peers.get(who)
      if (known === undefined && peers.size === limit) break
      this.taken.delete(key)
      if (known === undefined) peers.set(who, { address, port: Number(port), infoHashes: [infoHash] })
      else known.infoHashes.push(infoHash)
    }
    return [...peers.values()]
  }
}
