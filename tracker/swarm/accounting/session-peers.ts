// What accounting needs from the swarms. peers/passkey-peers.ts implements it.

import type { Session } from '../records/accounting.ts'
import type { ReadonlyWords } from '../records/record.ts'
import type { Announce } from './announce.ts'

/** An address of one or four words and a port, both in network byte order. */
export type Endpoint = { readonly address: ReadonlyWords; readonly port: number }

export type StoredPeer = Endpoint & { readonly ageBuckets: number }

/** The stored peers of a session's client, which has at most one in each address family. */
export type SessionPeers = {
  /** False after any removal of the peers, such as an expiry or a `stopped` without the passkey. */
  isInSwarm(session: Session): boolean
  /** False while the torrent moves between shards. Neither may then credit seed time, or both would. */
  isServed(session: Session): boolean
  /**
   * Returns the number of time buckets since the client's last announce, or null if no peer is a seeder. It
   * ignores browsers: their replica refreshes them, and several users may announce one peer ID.
   */
  seederAgeOf(session: Session): number | null
  /** Returns the client's peer in one address family, or null. It is valid until the swarm changes. */
  peerOf(session: Session, isIpv6: boolean): StoredPeer | null
  /** True if any client has a peer at the session's last endpoint. */
  isEndpointTaken(session: Session): boolean
  /** Does not remove a browser, which only the replica that holds its connection can do. */
  evict(session: Session): void
  /** Returns what the peer has stored of its last announce, or null. It prefers an address that seeds. */
  lastAnnounceOf(session: Session): Announce | null
}
