// Resolves peers that a tracker lists by host name, which BEP 3 allows in the dictionary format.

import type { Peer } from '@skep/wire/bittorrent/compact.ts'
import { maySourceAdvertisePeer } from '../../network/address-policy.ts'
import type { ResolveHostName } from '../../network/resolver.ts'

/** Maximum number of peer host names resolved per tracker response. Further names are dropped. */
const MAX_NAMES_PER_RESPONSE = 32
const MAX_QUEUED_LOOKUPS = 256
const MAX_ADDRESSES_PER_NAME = 4
const HOST_NAME_PATTERN = /^(?=.*[a-z])[\w.-]{1,253}$/i

/** Resolves peer host names one at a time, so that slow ones cannot delay the DNS lookups of trackers. */
export class PeerHostNameResolver {
  private readonly lookup: ResolveHostName
  private lastQueuedLookup = Promise.resolve()
  private queuedLookupCount = 0

  constructor(lookup: ResolveHostName) {
    this.lookup = lookup
  }

  /**
   * Queues those of `peers` that have a host name, and returns their number. `onPeers` later gets the
   * addresses that a tracker at `trackerAddress` may refer to (see address-policy.ts), unless `signal` has
   * aborted.
   */
  queueHostNameLookups(
    peers: readonly Peer[],
    trackerAddress: string,
    signal: AbortSignal,
    onPeers: (peers: readonly Peer[]) => void,
  ): number {
    const withHostName = peers
      .filter(({ address, port }) => port > 0 && HOST_NAME_PATTERN.test(address))
      .slice(0, Math.min(MAX_NAMES_PER_RESPONSE, MAX_QUEUED_LOOKUPS - this.queuedLookupCount))
    this.queuedLookupCount += withHostName.length
    for (const { address: host, port } of withHostName)
      this.lastQueuedLookup = this.lastQueuedLookup.then(async () => {
        const addresses = signal.aborted ? [] : await this.lookup(host)
        this.queuedLookupCount--
        const allowed = addresses.filter((address) => maySourceAdvertisePeer(trackerAddress, address))
        if (allowed.length > 0 && !signal.aborted)
          onPeers(allowed.slice(0, MAX_ADDRESSES_PER_NAME).map((address) => ({ address, port })))
      })
    return withHostName.length
  }
}
