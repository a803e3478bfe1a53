// Queues the logins of a network that guesses tokens. It delays the check instead of the response, because a
// client that guesses need not wait for the response to a wrong guess.

import { setTimeout as sleep } from 'node:timers/promises'
import { type ConcurrencyLimit, limitConcurrency } from '@skep/runtime/concurrency.ts'
import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import { KeyedRateLimiter } from '@skep/wire/rate-limit.ts'
import type { Principal } from '../auth/devices.ts'
import { ApiError } from './form.ts'

/** The failed logins of one network. While it has none left, none of its tokens is checked. */
const FAILURE_LIMIT = { burst: 5, refillMs: 1000 }
const MAX_WAITING_CHECKS = 8

type Queue = { length: number; readonly inOrder: ConcurrencyLimit }

export class LoginQueue {
  private readonly failures = new KeyedRateLimiter<string>(FAILURE_LIMIT)
  /** Has only the networks with a waiting request. */
  private readonly queuesByNetwork = new Map<string, Queue>()

  /**
   * Runs `check` when the rate limit of the address's network allows it, and returns its result. Only a
   * failure delays the next check, so a misconfigured tool does not lock out the others at its address.
   * Rejects with 403 for a failure over the limit, and with 429, without a check, if too many are waiting.
   */
  async run(address: string, check: () => Principal | null): Promise<Principal | null> {
    const network = ipNetworkKeyOf(address)
    if (!this.queuesByNetwork.has(network) && this.delayMsOf(network) <= 0)
      return this.checkNow(network, check)
    const queue = this.queuesByNetwork.getOrInsert(network, { length: 0, inOrder: limitConcurrency(1) })
    if (queue.length >= MAX_WAITING_CHECKS)
      throw new ApiError(429, 'too many failed logins from this address; try again in a few seconds')
    queue.length++
    const principal = await queue.inOrder(async () => {
      const delayMs = this.delayMsOf(network)
      if (delayMs > 0) await sleep(delayMs, null, { ref: false })
      if (--queue.length === 0) this.queuesByNetwork.delete(network)
      return this.checkNow(network, check)
    })
    if (principal !== null) return principal
    throw new ApiError(403, "too many failed logins; the password is the agent's token or a device's token")
  }

  private checkNow(network: string, check: () => Principal | null): Principal | null {
    const principal = check()
    if (principal === null) this.failures.take(network, performance.now())
    return principal
  }

  /** Returns the time until the network may fail again. It is 0 or negative if it may do so now. */
  private delayMsOf(network: string): number {
    return (1 - this.failures.tokensOf(network, performance.now())) * FAILURE_LIMIT.refillMs
  }
}
