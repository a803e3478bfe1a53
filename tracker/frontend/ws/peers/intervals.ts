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
/** Most libraries create five offers for an announce, and hold an `RTCPeerConnection` for each for 50 s. */
export const USUAL_OFFER_COUNT = 5
export const OFFER_LIFETIME_MS = 50_000
/**
 * A page that needs more offers to announce all its swarms once gets no short intervals. Chromium allows a
 * page 500 connections, and frees a closed one only when it collects garbage, which an idle page rarely does.
 */
const MAX_OFFERS_WITH_SHORT_INTERVALS = 30
const OFFERS_PER_PAGE_PER_SECOND = 1.5
/** The longest short interval that a page's number of offers can cause. */
export const MAX_PAGE_INTERVAL_SECONDS = MAX_OFFERS_WITH_SHORT_INTERVALS / OFFERS_PER_PAGE_PER_SECOND
/** Above this, even the early announces of its first swarms could make a page hold more than 300 offers. */
export const MAX_OFFERS_WITH_EARLY_ANNOUNCES = 200

/**
 * Returns the interval that suits a swarm, in seconds. It lets the swarm announce about once per second.
 * `browserCount` includes the peer, and `aloneMs` is the time for which it has been the only one.
 */
export function swarmIntervalSeconds(browserCount: number, aloneMs: number): number {
  // A peer that stays alone has no link to repair, and a newcomer will send it an offer.
  return Math.max(MIN_INTERVAL_SECONDS, browserCount, Math.floor(aloneMs / 2000))
}

/**
 * Returns the shortest interval for a page that needs `offerCount` offers to announce all its swarms once.
 */
export function pageIntervalSeconds(offerCount: number): number {
  return offerCount > MAX_OFFERS_WITH_SHORT_INTERVALS
    ? Number.POSITIVE_INFINITY
    : Math.ceil(offerCount / OFFERS_PER_PAGE_PER_SECOND)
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
