// Per-address rate limiting for the changes of WebSocket peers. It takes effect only under overload, and
// callers do not apply it to peers that leave a swarm.

import { createRateLimiter, type RateLimiter } from '../../ratelimit/rate-limiter.ts'
import { maxPeersPerAddress } from '../../swarm/peers/address-limit.ts'
import { CHANGE_INFO_HASH_OFFSET } from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { Client } from './connection/peer-registry.ts'

export class SwarmChangeRateLimiter {
  private readonly store: Store
  private readonly rateLimiter: RateLimiter | null

  /** `perSecond` is the total rate above which the busiest senders are limited. 0 disables rate limiting. */
  constructor(store: Store, perSecond: number, seed: number) {
    this.store = store
    this.rateLimiter = createRateLimiter(perSecond, seed)
  }

  /** Updates the per-address peer limit, which depends on how full the swarm table is. Call periodically. */
  updatePerAddressLimit(): void {
    if (this.rateLimiter !== null) this.rateLimiter.maxPeerChangesPerAddress = maxPeersPerAddress(this.store)
  }

  /** True if the client may make the change in `record`. `waiting` is the number of uncommitted changes. */
  allowsSwarmChange(
    { from: { v6, words } }: Client,
    record: Int32Array,
    waiting: number,
    nowMs: number,
  ): boolean {
    this.rateLimiter?.recalculateLimitIfDue(nowMs, waiting)
    return (
      this.rateLimiter?.admit(words[0]!, words[1]!, v6, record[CHANGE_INFO_HASH_OFFSET + 1]!, 1) !== false
    )
  }
}
