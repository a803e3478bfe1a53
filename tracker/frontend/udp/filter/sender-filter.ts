// Filters and prioritizes datagrams by their sender. Datagrams from denied networks are dropped. When
// datagrams queue up, those of heavy senders are deferred to a backlog until the others have been served.
// Reading a datagram costs a fifth of responding to it, so this keeps the shared kernel queue short. While no
// network is denied and nothing queues, datagrams are only sampled.

import { SOCKADDR, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import type { RateLimiter } from '../../../announce/ratelimit/rate-limiter.ts'
import { SenderCounters } from '../../../announce/ratelimit/senders.ts'
import { TopTalkersSampler } from '../../../announce/ratelimit/top-talkers.ts'
import { DeniedNetworks } from '../../../swarm/table/networks.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { ACTION_ANNOUNCE, isEventAnnounce, isNonStartEventAnnounce, REQUEST } from '../protocol/constants.ts'
import {
  DENIED_NETWORK,
  HEAVY_SENDER_DEFERRED,
  HEAVY_SENDER_DROPPED,
  type UdpCounterArray,
} from '../socket/counters.ts'
import type { Inbox } from '../socket/slots.ts'
import type { HeavySenderBacklog } from './backlog.ts'

const { ipv4Address: IPV4_ADDRESS, ipv6Address: IPV6_ADDRESS } = SOCKADDR

/**
 * A receive call that returns at least this many datagrams shows that requests are queueing up. Requests are
 * then counted per sender for a while.
 */
const MIN_BATCH_INDICATING_OVERLOAD = 16
const TRACK_SENDERS_AFTER_OVERLOAD_MS = 20_000
/** Interval at which each sender's recent request count is halved, in milliseconds. */
const REQUEST_COUNT_HALF_LIFE_MS = 500
/**
 * Senders with a recent request count up to this are never deferred. A datagram counts 1, plus 1 per 256
 * bytes.
 */
const MAX_LIGHT_SENDER_REQUESTS = 3
/**
 * Number of small datagrams from heavy senders that are served per worker loop iteration while the socket has
 * no more queued.
 */
const HEAVY_SENDER_BATCH_SIZE_IDLE = 32
/** Number of small datagrams from heavy senders served per iteration while the socket has more queued. */
const HEAVY_SENDER_BATCH_SIZE_BUSY = 4
/**
 * Negative datagram lengths that mark an inbox slot as dropped or deferred. The packet handler skips such
 * slots.
 */
const LENGTH_MARKING_DROPPED_DATAGRAM = -1
const LENGTH_MARKING_DEFERRED_DATAGRAM = -2
/** The third 32-bit word of an IPv4-mapped IPv6 address (bytes 00 00 ff ff), read as little-endian. */
const IPV4_MAPPED_MARKER_WORD = -65536

function datagramCostOf(bytes: number): number {
  return 1 + (bytes >> 8)
}

export type SenderFilterOptions = {
  /** The worker's rate limiter. Null disables the deferral of heavy senders. */
  readonly rateLimiter: RateLimiter | null
  /** A deferred datagram is dropped after this many milliseconds. */
  readonly requestTimeoutMs: number
  readonly seed: number
  readonly topTalkers: SharedArrayBuffer
}

export class SenderFilter {
  private readonly rateLimiter: RateLimiter | null
  private readonly requestTimeoutMs: number
  private readonly topTalkers: TopTalkersSampler
  private readonly requestCountsBySender: SenderCounters
  private readonly deniedNetworks: DeniedNetworks
  private readonly counts: UdpCounterArray
  /** Number of datagrams that may have queued up while the worker delayed its poll. They show no overload. */
  expectedDatagramCount = 0
  private lastLargeBatchAtMs = Number.NEGATIVE_INFINITY
  private senderAddressWord0 = 0
  private senderAddressWord1 = 0
  private topTalkerSampleCounter = 0

  constructor(
    counts: UdpCounterArray,
    store: Store,
    { rateLimiter, requestTimeoutMs, seed, topTalkers }: SenderFilterOptions,
  ) {
    this.counts = counts
    this.deniedNetworks = new DeniedNetworks(store)
    this.rateLimiter = rateLimiter
    this.requestTimeoutMs = requestTimeoutMs
    this.requestCountsBySender = new SenderCounters(~seed | 1, REQUEST_COUNT_HALF_LIFE_MS)
    this.topTalkers = new TopTalkersSampler(topTalkers)
  }

  /** Reloads the denied networks and decays the statistics on the busiest senders. Call periodically. */
  runUpkeep(nowMs: number): void {
    this.topTalkers.halveCountsIfDue(nowMs)
    this.deniedNetworks.reloadIfChanged()
  }

  /**
   * Rearranges the inbox after `n` datagrams were received: drops or defers some, and fills free slots from
   * the backlog. `more` is true if further datagrams are queued in the socket. Returns the number of slots to
   * process.
   */
  filterBatch(inbox: Inbox, n: number, more: boolean, backlog: HeavySenderBacklog, nowMs: number): number {
    this.deniedNetworks.reloadIfChanged()
    if (this.deniedNetworks.hasEntries) this.dropDeniedNetworks(inbox, n)
    this.expectedDatagramCount -= n
    if (
      Math.min(n, -this.expectedDatagramCount) >= MIN_BATCH_INDICATING_OVERLOAD &&
      this.rateLimiter !== null
    )
      this.lastLargeBatchAtMs = nowMs
    let quota = more ? HEAVY_SENDER_BATCH_SIZE_BUSY : HEAVY_SENDER_BATCH_SIZE_IDLE
    if (nowMs - this.lastLargeBatchAtMs < TRACK_SENDERS_AFTER_OVERLOAD_MS) {
      this.requestCountsBySender.setTime(nowMs)
      quota = this.deferHeavySenders(inbox, n, backlog, quota, nowMs)
    }
    if (n > 0) this.sampleForTopTalkers(inbox, n)
    const { slotCount } = inbox
    let i = 0
    for (; quota > 0 && backlog.datagramCount > 0 && i < slotCount; i++) {
      if (i < n && inbox.lengthOf(i) >= 0) continue
      if (backlog.moveOldestToInbox(inbox, i, nowMs) <= this.requestTimeoutMs)
        quota -= datagramCostOf(inbox.lengthOf(i))
      else {
        inbox.setLength(i, LENGTH_MARKING_DROPPED_DATAGRAM)
        this.counts[HEAVY_SENDER_DROPPED]!++
      }
    }
    return Math.max(i, n)
  }

  private dropDeniedNetworks(inbox: Inbox, n: number): void {
    for (let i = 0; i < n; i++) {
      if (!this.isDenied(inbox, i, this.loadSenderIsIpv6(inbox, i))) continue
      inbox.setLength(i, LENGTH_MARKING_DROPPED_DATAGRAM)
      this.counts[DENIED_NETWORK]!++
    }
  }

  /**
   * Moves the datagrams of heavy senders to the backlog. While the backlog is empty, up to `quota` of them
   * are served at once instead. Returns the unused quota.
   */
  private deferHeavySenders(
    inbox: Inbox,
    n: number,
    backlog: HeavySenderBacklog,
    quota: number,
    nowMs: number,
  ): number {
    let left = quota
    for (let i = 0; i < n; i++) {
      if (inbox.lengthOf(i) < 0) continue
      const cost = datagramCostOf(inbox.lengthOf(i))
      const v6 = this.loadSenderIsIpv6(inbox, i)
      const score = this.requestCountsBySender.addToSenderCount(
        this.senderAddressWord0,
        this.senderAddressWord1,
        v6,
        cost,
      )
      const senderKey = this.senderAddressWord0 ^ Math.imul(this.senderAddressWord1, 0x85ebca6b)
      // Defer an announce event if its sender may have an older deferred announce, which would otherwise be
      // served later and undo it. The score covers senders that the backlog has forgotten.
      const overtakes =
        backlog.datagramCount > 0 &&
        isEventAnnounce(inbox, i) &&
        (backlog.hasDatagramFrom(senderKey) || (score > cost && isNonStartEventAnnounce(inbox, i)))
      if (score <= MAX_LIGHT_SENDER_REQUESTS && !overtakes) continue
      if (left > 0 && backlog.datagramCount === 0) {
        left -= cost
        continue
      }
      const queued = backlog.tryPush(inbox, i, score, nowMs)
      if (queued) backlog.noteSenderOfNewest(senderKey)
      inbox.setLength(i, queued ? LENGTH_MARKING_DEFERRED_DATAGRAM : LENGTH_MARKING_DROPPED_DATAGRAM)
      this.counts[queued ? HEAVY_SENDER_DEFERRED : HEAVY_SENDER_DROPPED]!++
    }
    return left
  }

  /** Samples one datagram of the batch for the statistics on the busiest senders and torrents. */
  private sampleForTopTalkers(inbox: Inbox, n: number): void {
    const weight = this.topTalkers.nextSampleWeight(n)
    if (weight === 0) return
    const i = this.topTalkerSampleCounter++ % n
    const v6 = this.loadSenderIsIpv6(inbox, i)
    const { senderAddressWord0, senderAddressWord1 } = this
    const dropped = inbox.lengthOf(i) === LENGTH_MARKING_DROPPED_DATAGRAM
    const action =
      dropped && this.isDenied(inbox, i, v6)
        ? 'denied'
        : dropped || this.rateLimiter?.isAddressLimited(senderAddressWord0, senderAddressWord1, v6) === true
          ? 'rate limited'
          : 'served'
    this.topTalkers.recordNetworkSample(senderAddressWord0, senderAddressWord1, v6, weight, action)
    const w = i * inbox.strideWords
    if (!dropped && inbox.words[w + REQUEST.action] === ACTION_ANNOUNCE)
      this.topTalkers.recordTorrentSample(inbox.words, w + REQUEST.infoHash, weight)
  }

  /**
   * Loads the sender's IPv4 address, or the first 64 bits of its IPv6 address, into `senderAddressWord0` and
   * `senderAddressWord1`. Returns true for IPv6.
   */
  private loadSenderIsIpv6({ family, senders }: Inbox, i: number): boolean {
    const f = i * SOCKADDR_WORDS
    this.senderAddressWord1 = 0
    if (family === 4) this.senderAddressWord0 = senders[f + IPV4_ADDRESS]!
    // ::ffff:0:0/96 is an IPv4 client on a dual-stack socket.
    else if (
      (senders[f + IPV6_ADDRESS]! | senders[f + IPV6_ADDRESS + 1]!) === 0 &&
      senders[f + IPV6_ADDRESS + 2] === IPV4_MAPPED_MARKER_WORD
    )
      this.senderAddressWord0 = senders[f + IPV6_ADDRESS + 3]!
    else {
      this.senderAddressWord0 = senders[f + IPV6_ADDRESS]!
      this.senderAddressWord1 = senders[f + IPV6_ADDRESS + 1]!
      return true
    }
    return false
  }

  private isDenied({ senders }: Inbox, i: number, v6: boolean): boolean {
    const f = i * SOCKADDR_WORDS
    return v6
      ? this.deniedNetworks.hasIpv6(
          this.senderAddressWord0,
          this.senderAddressWord1,
          senders[f + IPV6_ADDRESS + 2]!,
          senders[f + IPV6_ADDRESS + 3]!,
        )
      : this.deniedNetworks.hasIpv4(this.senderAddressWord0)
  }
}
