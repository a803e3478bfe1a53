// Filters and prioritizes datagrams by their sender. Datagrams from denied networks are dropped. When
// datagrams queue up, those of heavy senders are deferred to a backlog until the others have been served.
// Reading a datagram costs a fifth of responding to it, so this keeps the shared kernel queue short. While no
// network is denied and nothing queues, datagrams are only sampled.

import { createRateLimiter, type RateLimiter } from '../../../ratelimit/rate-limiter.ts'
import { SenderCounters } from '../../../ratelimit/senders.ts'
import { DENIED, RATE_LIMITED, SERVED, TopTalkers } from '../../../ratelimit/top-talkers.ts'
import { DeniedNetworks } from '../../../swarm/table/networks.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { ANNOUNCE, isNonStartEventAnnounce } from '../protocol/constants.ts'
import { BACKLOG_DROPPED, type Counts, DENIED_NETWORK, DEPRIORITIZED } from '../socket/counters.ts'
import { ADDRESS_WORDS, type Inbox } from '../socket/slots.ts'
import type { Backlog } from './backlog.ts'

/**
 * A batch of at least QUEUEING_BATCH_SIZE datagrams indicates queueing. Requests are then counted per sender
 * for TRACK_SENDERS_MS milliseconds.
 */
const QUEUEING_BATCH_SIZE = 16
const TRACK_SENDERS_MS = 20_000
/** Interval at which each sender's request count (its score) is halved, in milliseconds. */
const SCORE_HALF_LIFE_MS = 500
/**
 * Senders with a recent request count up to this are never deferred. A datagram counts 1, plus 1 per 256
 * bytes.
 */
const MAX_UNDEFERRED_SCORE = 3
/**
 * Number of small datagrams from heavy senders that are served per iteration: HEAVY_QUOTA if the socket is
 * drained, HEAVY_QUOTA_UNDER_LOAD if more are queued in it.
 */
const HEAVY_QUOTA = 32
const HEAVY_QUOTA_UNDER_LOAD = 4
/**
 * A deferred datagram is dropped after this many milliseconds. That is before its sender's request count can
 * decay to 0.
 */
const MAX_BACKLOG_WAIT_MS = 2 * SCORE_HALF_LIFE_MS
/**
 * Negative datagram lengths that mark an inbox slot as dropped or deferred. The packet handler skips such
 * slots.
 */
const DROPPED = -1
const DEFERRED = -2
/** The third 32-bit word of an IPv4-mapped IPv6 address (bytes 00 00 ff ff), read as little-endian. */
const IPV4_MAPPED_WORD = -65536

const datagramCostOf = (bytes: number): number => 1 + (bytes >> 8)

export type SenderFilterOptions = {
  /** Changes per second above which the busiest senders are rate-limited. 0 disables rate limiting. */
  readonly changesPerSecond: number
  readonly seed: number
  readonly talkers: SharedArrayBuffer
}

export class SenderFilter {
  /** The rate limiter for changes. Null disables both rate limiting and deferral. */
  readonly rateLimiter: RateLimiter | null
  private readonly talkers: TopTalkers
  private readonly requestCountsBySender: SenderCounters
  private readonly denied: DeniedNetworks
  private readonly counts: Counts
  private lastQueueingMs = Number.NEGATIVE_INFINITY
  private addressWord0 = 0
  private addressWord1 = 0
  private sampleIndex = 0

  constructor(counts: Counts, store: Store, { changesPerSecond, seed, talkers }: SenderFilterOptions) {
    this.counts = counts
    this.denied = new DeniedNetworks(store)
    this.rateLimiter = createRateLimiter(changesPerSecond, seed | 1)
    this.requestCountsBySender = new SenderCounters(~seed | 1, SCORE_HALF_LIFE_MS)
    this.talkers = new TopTalkers(talkers)
  }

  /** Reloads the denied networks and decays the statistics on the busiest senders. Call periodically. */
  refresh(nowMs: number): void {
    this.talkers.update(nowMs)
    this.denied.refresh()
  }

  /**
   * Rearranges the inbox after `n` datagrams were received: drops or defers some, and fills free slots from
   * the backlog. `more` is true if further datagrams are queued in the socket. Returns the number of slots to
   * process.
   */
  filterBatch(inbox: Inbox, n: number, more: boolean, backlog: Backlog, nowMs: number): number {
    if (this.denied.hasEntries) this.dropDenied(inbox, n)
    if (n >= QUEUEING_BATCH_SIZE && this.rateLimiter !== null) this.lastQueueingMs = nowMs
    let quota = more ? HEAVY_QUOTA_UNDER_LOAD : HEAVY_QUOTA
    if (nowMs - this.lastQueueingMs < TRACK_SENDERS_MS) {
      this.requestCountsBySender.setTime(nowMs)
      quota = this.deferHeavySenders(inbox, n, backlog, quota, nowMs)
    }
    if (n > 0) this.sampleForTopTalkers(inbox, n)
    const { lengths, slots } = inbox
    let i = 0
    for (; quota > 0 && backlog.count > 0 && i < slots; i++) {
      if (i < n && lengths[i * 16 + 14]! >= 0) continue
      if (backlog.shift(inbox, i, nowMs) <= MAX_BACKLOG_WAIT_MS)
        quota -= datagramCostOf(lengths[i * 16 + 14]!)
      else {
        lengths[i * 16 + 14] = DROPPED
        this.counts[BACKLOG_DROPPED]!++
      }
    }
    return Math.max(i, n)
  }

  private dropDenied(inbox: Inbox, n: number): void {
    for (let i = 0; i < n; i++) {
      if (!this.isDenied(inbox, i, this.readAddress(inbox, i))) continue
      inbox.lengths[i * 16 + 14] = DROPPED
      this.counts[DENIED_NETWORK]!++
    }
  }

  /**
   * Defers heavy senders' datagrams. Those within `quota` stay in place if the backlog is empty. Returns the
   * unused quota.
   */
  private deferHeavySenders(inbox: Inbox, n: number, backlog: Backlog, quota: number, nowMs: number): number {
    const { lengths } = inbox
    let left = quota
    for (let i = 0; i < n; i++) {
      if (lengths[i * 16 + 14]! < 0) continue
      const cost = datagramCostOf(lengths[i * 16 + 14]!)
      const v6 = this.readAddress(inbox, i)
      const score = this.requestCountsBySender.charge(this.addressWord0, this.addressWord1, v6, cost)
      // Defer a `stopped` or `completed` announce if its sender may have an older deferred announce, which
      // would otherwise be served later and undo it.
      const overtakes = score > cost && backlog.count > 0 && isNonStartEventAnnounce(inbox, i)
      if (score <= MAX_UNDEFERRED_SCORE && !overtakes) continue
      if (left > 0 && backlog.count === 0) {
        left -= cost
        continue
      }
      const queued = backlog.push(inbox, i, score, nowMs)
      lengths[i * 16 + 14] = queued ? DEFERRED : DROPPED
      this.counts[queued ? DEPRIORITIZED : BACKLOG_DROPPED]!++
    }
    return left
  }

  /** Samples one datagram of the batch for the statistics on the busiest senders and torrents. */
  private sampleForTopTalkers(inbox: Inbox, n: number): void {
    const weight = this.talkers.sampleWeight(n)
    if (weight === 0) return
    const i = this.sampleIndex++ % n
    const v6 = this.readAddress(inbox, i)
    const { addressWord0, addressWord1 } = this
    const dropped = inbox.lengths[i * 16 + 14] === DROPPED
    const action =
      dropped && this.isDenied(inbox, i, v6)
        ? DENIED
        : dropped || this.rateLimiter?.isLimited(addressWord0, addressWord1, v6) === true
          ? RATE_LIMITED
          : SERVED
    this.talkers.recordNetwork(addressWord0, addressWord1, v6, weight, action)
    const w = i * inbox.strideWords
    if (!dropped && inbox.words[w + 2] === ANNOUNCE) this.talkers.recordTorrent(inbox.words, w + 4, weight)
  }

  /**
   * Loads the start of the sender's address into `addressWord0` and `addressWord1` (only the first for IPv4).
   * Returns true for IPv6.
   */
  private readAddress({ family, from }: Inbox, i: number): boolean {
    const f = i * ADDRESS_WORDS
    this.addressWord1 = 0
    if (family === 4) this.addressWord0 = from[f + 1]!
    // ::ffff:0:0/96 is an IPv4 client on a dual-stack socket.
    else if ((from[f + 2]! | from[f + 3]!) === 0 && from[f + 4] === IPV4_MAPPED_WORD)
      this.addressWord0 = from[f + 5]!
    else {
      this.addressWord0 = from[f + 2]!
      this.addressWord1 = from[f + 3]!
      return true
    }
    return false
  }

  private isDenied({ from }: Inbox, i: number, v6: boolean): boolean {
    const f = i * ADDRESS_WORDS
    return v6
      ? this.denied.denies6(this.addressWord0, this.addressWord1, from[f + 4]!, from[f + 5]!)
      : this.denied.denies4(this.addressWord0)
  }
}
