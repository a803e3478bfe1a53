// Short announce intervals for browsers in small swarms. No browser library announces because it has lost a
// link, so the interval is the time that a swarm needs to repair itself. A large swarm has enough other
// links.
//
// Each short interval causes one early announce. A replica grants a limited number of them per second, and so
// does each network. When more peers want one, all their intervals grow evenly. The caller supplies the time.

import { KeyedRateLimiter } from '@skep/wire/rate-limit.ts'
import type { AddressKey } from '../../http/scheduling.ts'

/** Trystero raises a shorter interval to this. */
const MIN_INTERVAL_SECONDS = 10
/** An announce with its offers and answers takes up to a millisecond of CPU time. */
export const SHORT_WEB_INTERVALS_PER_SECOND = 200
/** The share of one IPv4 /24 or IPv6 /48. */
const GRANTS_PER_NETWORK_PER_SECOND = 25

/**
 * Returns the interval that suits a swarm, in seconds. It lets the swarm announce about once per second.
 * `browserCount` includes the peer, and `previousSeconds` is its last interval if it was alone then too.
 */
export function wantedIntervalSeconds(browserCount: number, previousSeconds = 0): number {
  // A peer that stays alone has no link to repair, and a newcomer will send it an offer.
  return Math.max(MIN_INTERVAL_SECONDS, browserCount > 1 ? browserCount : 2 * previousSeconds)
}

export class ShortIntervalBudget {
  private readonly total = new Backlog<null>(SHORT_WEB_INTERVALS_PER_SECOND)
  private readonly byNetwork = new Backlog<AddressKey>(GRANTS_PER_NETWORK_PER_SECOND)

  /** Returns the shortest interval from `wantedSeconds` to `normalSeconds` that the budget allows. */
  grant(network: AddressKey, wantedSeconds: number, normalSeconds: number, nowMs: number): number {
    const { total, byNetwork } = this
    const seconds = Math.max(wantedSeconds, total.secondsOf(null, nowMs), byNetwork.secondsOf(network, nowMs))
    if (seconds >= normalSeconds) return normalSeconds
    total.add(null, nowMs)
    byNetwork.add(network, nowMs)
    return seconds
  }
}

/** The granted announces that exceed a rate. */
class Backlog<Key> {
  private readonly perSecond: number
  private readonly limiter: KeyedRateLimiter<Key>

  constructor(perSecond: number) {
    this.perSecond = perSecond
    this.limiter = new KeyedRateLimiter({
      burst: 0,
      refillMs: 1000 / perSecond,
      maxDebt: Number.POSITIVE_INFINITY,
    })
  }

  /** Returns the whole seconds that those announces take at the rate. */
  secondsOf(key: Key, nowMs: number): number {
    return Math.ceil(-this.limiter.tokensOf(key, nowMs) / this.perSecond)
  }

  add(key: Key, nowMs: number): void {
    this.limiter.take(key, nowMs)
  }
}
