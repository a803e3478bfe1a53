// What accounting needs from the swarms. peers/passkey-peers.ts implements it.

import type { Account } from '../records/accounting.ts'
import type { Announce } from './announce.ts'

/** The stored peers of an account's client, which has at most one in each address family. */
export type AccountPeers = {
  /** False after any removal of the peers, such as an expiry or a `stopped` without the passkey. */
  isInSwarm(account: Account): boolean
  /** False while the torrent moves between shards. Neither may then credit seed time, or both would. */
  isServed(account: Account): boolean
  /**
   * Returns the number of time buckets since the client's last announce, or null if no peer is a seeder. It
   * ignores browsers: their replica refreshes them, and several users may announce one peer ID.
   */
  seederAgeOf(account: Account): number | null
  /**
   * Tells whether an announce comes from the peer's address and port, or only from its address (IPv6: /64).
   */
  matchEndpoint(account: Account, announce: Announce): 'endpoint' | 'address' | 'none'
  /** Does not remove a browser, which only the replica that holds its connection can do. */
  evict(account: Account): void
  /** Returns what the peer has stored of its last announce, or null. It prefers an address that seeds. */
  lastAnnounceOf(account: Account): Announce | null
}
