// Limits the work that one front end spends on searching swarms for other addresses
// (swarm/queries/address-share.ts). A client announces rarely, so it always gets its search. A load generator
// or a flood soon uses up its share, and then gets plain random samples. Work is counted in pages of peers.

import type { SearchLimit } from '../../swarm/queries/announce.ts'
import { CHANGE_ADDRESS_OFFSET, hasIpv6 } from '../../swarm/table/change.ts'
import { SenderCounters } from './senders.ts'

/** The limit of all senders together, which is also the size of a burst. */
const MAX_SEARCHED_PAGES_PER_SECOND = 200_000
/** The limit of a sender's decaying count. A swarm of 5,000 peers has about 128 pages. */
const MAX_PAGES_PER_SENDER = 100_000
const HALVING_INTERVAL_MS = 32_000

/** It is no `KeyedRateLimiter`, because that allocates for each request. */
export class SearchBudget implements SearchLimit {
  private readonly senders: SenderCounters
  private pagesLeft = MAX_SEARCHED_PAGES_PER_SECOND
  private refilledAtMs = 0

  constructor(seed: number) {
    this.senders = new SenderCounters(seed, HALVING_INTERVAL_MS)
  }

  setTime(nowMs: number): void {
    const elapsedMs = nowMs - this.refilledAtMs
    if (elapsedMs < 1) return
    const refill = (elapsedMs * MAX_SEARCHED_PAGES_PER_SECOND) / 1000
    this.pagesLeft = Math.min(MAX_SEARCHED_PAGES_PER_SECOND, this.pagesLeft + refill)
    this.refilledAtMs = nowMs
    this.senders.setTime(nowMs)
  }

  allowsSearch(words: Int32Array, at: number): boolean {
    return this.pagesLeft > 0 && this.addToSender(words, at, 0) < MAX_PAGES_PER_SENDER
  }

  chargeSearch(words: Int32Array, at: number, pageCount: number): void {
    this.pagesLeft -= pageCount
    this.addToSender(words, at, pageCount)
  }

  private addToSender(words: Int32Array, at: number, pageCount: number): number {
    const address = at + CHANGE_ADDRESS_OFFSET
    return this.senders.addToSenderCount(words[address]!, words[address + 1]!, hasIpv6(words[at]!), pageCount)
  }
}
