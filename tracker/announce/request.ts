// A decoded request, as the front ends pass it to the pipeline. Each front end reuses one instance.

import { IPV4_PEERS, IPV6_PEERS } from '../swarm/queries/announce.ts'
import { CHANGE_ADDRESS_OFFSET } from '../swarm/table/change.ts'
import type { PresentedCredential } from './auth/presented-credential.ts'

export class AnnounceRequest {
  /**
   * The announce is the change record at words[at] (swarm/table/change.ts), with its peer details. The
   * pipeline adds the passkey and decides whether the details are stored.
   */
  words: Int32Array
  at = 0
  /** The client's address is at address[addressAt], in network byte order. IPv4 uses one word. */
  address: Int32Array
  addressAt = CHANGE_ADDRESS_OFFSET
  isIpv6 = false
  /** When the request arrived, on the monotonic clock in milliseconds. */
  arrivedMs = 0
  /** The client's passkey or signature. Null if the replica that forwarded the request has checked it. */
  credential: PresentedCredential | null = null
  /**
   * True for a leave that may lack the required passkey if its peer is stored. BiglyBT joins over HTTP with
   * its passkey, but may leave over UDP, where it cannot send one.
   */
  mayLeaveWithoutPasskey = false
  /** True if the front end can postpone the announce (RETRY_READ). Otherwise a read conflict is committed. */
  mayRetryRead = false
  /** Number of peers that the client wants, or a negative number for the default. */
  numwant = -1
  /** Number of peers that fit into the response. */
  maxPeers: number
  families = IPV4_PEERS | IPV6_PEERS
  /** The response's peers are written to peers[peersAt] in compact form (BEP 23, BEP 7). */
  peers: Uint16Array
  peersAt = 0
  /** If not null, receives a handle for each peer, with which `Announcer.copyPeerId` finds its ID. */
  peerHandles: Int32Array | null = null

  constructor(words: Int32Array, peers: Uint16Array, maxPeers: number) {
    this.words = this.address = words
    this.peers = peers
    this.maxPeers = maxPeers
  }
}
