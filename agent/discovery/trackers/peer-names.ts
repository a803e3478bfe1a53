// Resolves peers that a tracker lists by host name, which BEP 3 allows in the dictionary format.

import type { Peer } from '@skep/wire/bittorrent/compact.ts'
import { mayReferTo } from '../address-policy.ts'
import { createDnsCache, type Lookup } from '../resolver.ts'

/** Maximum number of peer host names resolved per tracker response. Further names are dropped. */
const MAX_NAMES_PER_RESPONSE = 32
const MAX_QUEUED_LOOKUPS = 256
const MAX_ADDRESSES_PER_NAME = 4
const HOST_NAME_PATTERN = /^(?=.*[a-z])[\w.-]{1,253}$/i

/** Resolves peer host names one at a time, so that slow ones cannot delay the DNS lookups of trackers. */
export class PeerNames {
  private readonly lookup: Lookup
  private queue = Promise.resolve()
  private queuedCount = 0

  constructor(lookup: Lookup = createDnsCache()) {
    this.lookup = lookup
  }

  /**
   * Queues those of `peers` that have a host name, and returns their number. `onPeers` later gets the
   * addresses that a tracker at `trackerAddress` may refer to (see address-policy.ts), unless `signal` has
   * aborted.
   */
  resolve(
    peers: readonly Peer[],
    trackerAddress: string,
    signal: AbortSignal,
    onPeers: (peers: readonly Peer[]) => void,
  ): number {
    const withHostName = peers
      .filter(({ address, port }) => port > 0 && HOST_NAME_PATTERN.test(address))
      .slice(0, Math.min(MAX_NAMES_PER_RESPONSE, MAX_QUEUED_LOOKUPS - this.queuedCount))
    this.queuedCount += withHostName.length
    for (const { address: host, port } of withHostName)
      this.queue = this.queue.then(async () => {
        const addresses = signal.aborted ? [] : await this.lookup(host)
        this.queuedCount--
        const allowed = addresses.filter((address) => mayReferTo(trackerAddress, address))
        if (allowed.length > 0 && !signal.aborted)
          onPeers(allowed.slice(0, MAX_ADDRESSES_PER_NAME).map((address) => ({ address, port })))
      })
    return withHostName.length
  }
}
