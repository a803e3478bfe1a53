// Adaptive rate limiter. Under overload it rejects the addresses, networks, torrents and passkeys with the
// most recent requests, once they have used up the allowance for bursts (burst-allowance.ts).
//
// Each sender has a decaying count of its requests (decaying-counters.ts). The limiter keeps a histogram of
// recent demand by that count. When demand exceeds capacity, it finds the highest count up to which demand
// still fits and sets the allowed count to half of that. Light users are therefore unaffected by any number
// of heavy ones, and a flood is rejected for as long as it lasts. The caller supplies the time and the hash
// seed.
//
// Do not probe upward for the limit instead: each probe admits the flood briefly and raises the tail latency.

import { BurstAllowance } from './burst-allowance.ts'
import { COUNT_HALVING_INTERVAL_MS, DecayingCounters } from './decaying-counters.ts'
import { SenderCounters } from './senders.ts'

/** Interval between recalculations of the rate limit, in milliseconds. */
export const LIMIT_UPDATE_INTERVAL_MS = 20
/** A longer gap between two recalculations means that the limiter was idle, in milliseconds. */
const MIN_UPDATE_GAP_MEANING_IDLE_MS = 1000
/**
 * A sender whose decaying request count is at most this is never over the rate limit.
 */
const ALWAYS_ALLOWED_REQUEST_COUNT = 16
/** The value of the per-sender request limit while no sender is rate-limited. */
const NO_REQUEST_LIMIT = 2 ** 30
/**
 * At the onset of a flood, its addresses still have low request counts. During the first
 * FLOOD_ONSET_DURATION_MS of an overload, the limiter therefore also detects addresses that send more than
 * MAX_BURST_REQUESTS requests within about BURST_WINDOW_MS. An overload counts as new only after
 * MIN_GAP_BETWEEN_OVERLOADS_MS without one.
 */
const FLOOD_ONSET_DURATION_MS = 1000
const MIN_GAP_BETWEEN_OVERLOADS_MS = 2000
const MAX_BURST_REQUESTS = 3
const BURST_WINDOW_MS = 200
/**
 * Factor by which the estimated request capacity grows at each recalculation while there is no backlog. The
 * estimate doubles in 1.4 s.
 */
const CAPACITY_GROWTH_PER_UPDATE = 1.01
/**
 * Fraction of the demand history kept at each recalculation. It is low so that a flood is detected in the
 * first interval.
 */
const DEMAND_DECAY_PER_UPDATE = 1 / 2
/** Number of buckets in the demand histogram: four per power of two. */
const DEMAND_HISTOGRAM_BUCKETS = 32 * 4
/**
 * A torrent may receive 2^7 = 128 times as many requests as one address may send, because it may be very
 * popular.
 */
const LOG2_TORRENT_TO_IP_LIMIT_RATIO = 7

/** If more admitted requests than this are waiting to be served, the limiter lowers its capacity estimate. */
const MAX_BACKLOG_REQUESTS = 2048

const PASSKEY_COUNTER_SLOTS = 1 << 12
const BURST_COUNTER_SLOTS = 1 << 12
const TORRENT_COUNTER_SLOTS = 1 << 12

export class RateLimiter {
  /**
   * Requests are rejected if the sender's decaying request count exceeds this. It is NO_REQUEST_LIMIT without
   * overload.
   */
  private maxRecentRequestsPerSender = NO_REQUEST_LIMIT
  /**
   * True if even the light senders, with request counts up to about ALWAYS_ALLOWED_REQUEST_COUNT, together
   * exceed the capacity.
   */
  private lightSendersExceedCapacity = false
  private readonly senderCounters: SenderCounters
  /** Very recent request counts per address, for burst detection. */
  private readonly burstRequestsByAddress: DecayingCounters
  private readonly requestsByPasskey: DecayingCounters
  private readonly burstAllowance: BurstAllowance
  private readonly maxBacklogForBursts: number
  /** True if the backlog of admitted requests has room for bursts. */
  private hasRoomForBursts = true
  private readonly requestsByTorrent: DecayingCounters
  /** Time at which the current overload began. */
  private overloadStartedAtMs = Number.NEGATIVE_INFINITY
  private lastOverloadedAtMs = Number.NEGATIVE_INFINITY
  private limitRecalculatedAtMs = -LIMIT_UPDATE_INTERVAL_MS
  /**
   * Estimated number of requests that can be served between two recalculations of the rate limit.
   */
  private estimatedCapacity: number
  private readonly maxCapacityPerInterval: number
  /** Number of requests admitted since the rate limit was last recalculated. */
  private admittedThisInterval = 0
  /**
   * Histogram of recent requests, by the decaying request count of their sender.
   * `historyIntervals` is the decayed number of recalculation intervals that it covers.
   */
  private readonly demandHistogram = new Float64Array(DEMAND_HISTOGRAM_BUCKETS)
  private historyIntervals = 0
  private halvingPeriodIndex = 0

  /**
   * `perSecond` is the maximum number of requests per second over all senders. Bursts above it are admitted
   * only while fewer than `maxBacklogForBursts` admitted requests wait to be served.
   */
  constructor(perSecond: number, seed: number, maxBacklogForBursts = Number.POSITIVE_INFINITY) {
    this.maxBacklogForBursts = maxBacklogForBursts
    this.burstAllowance = new BurstAllowance(perSecond)
    this.maxCapacityPerInterval = (perSecond * LIMIT_UPDATE_INTERVAL_MS) / 1000
    this.estimatedCapacity = this.maxCapacityPerInterval
    this.senderCounters = new SenderCounters(seed, COUNT_HALVING_INTERVAL_MS)
    this.burstRequestsByAddress = new DecayingCounters(BURST_COUNTER_SLOTS, seed, BURST_WINDOW_MS)
    this.requestsByPasskey = new DecayingCounters(PASSKEY_COUNTER_SLOTS, seed)
    this.requestsByTorrent = new DecayingCounters(TORRENT_COUNTER_SLOTS, seed)
  }

  /** True if a rate limit is currently in effect. */
  get isLimiting(): boolean {
    return this.maxRecentRequestsPerSender !== NO_REQUEST_LIMIT
  }

  /**
   * Recalculates the rate limit if it is due. Call once per batch of requests. `backlogRequests` is the
   * number of admitted requests that have not been served yet.
   */
  recalculateLimitIfDue(nowMs: number, backlogRequests: number): void {
    this.hasRoomForBursts = backlogRequests < this.maxBacklogForBursts
    const elapsedMs = nowMs - this.limitRecalculatedAtMs
    if (elapsedMs < LIMIT_UPDATE_INTERVAL_MS) return
    this.limitRecalculatedAtMs = nowMs
    this.senderCounters.setTime(nowMs)
    this.burstRequestsByAddress.setTime(nowMs)
    this.requestsByPasskey.setTime(nowMs)
    this.requestsByTorrent.setTime(nowMs)
    // The requests admitted during an idle period say nothing about capacity, so they are not counted.
    if (elapsedMs > MIN_UPDATE_GAP_MEANING_IDLE_MS) this.admittedThisInterval = 0
    // A recalculation may be late, so scale by the number of intervals that actually passed.
    const intervals = Math.min(elapsedMs, MIN_UPDATE_GAP_MEANING_IDLE_MS) / LIMIT_UPDATE_INTERVAL_MS
    if (backlogRequests <= MAX_BACKLOG_REQUESTS)
      this.estimatedCapacity = Math.min(
        this.maxCapacityPerInterval,
        this.estimatedCapacity * CAPACITY_GROWTH_PER_UPDATE ** intervals,
      )
    else if (this.admittedThisInterval > 0)
      this.estimatedCapacity = Math.min(
        this.maxCapacityPerInterval,
        Math.max(ALWAYS_ALLOWED_REQUEST_COUNT, this.admittedThisInterval / intervals / 2),
      )
    this.admittedThisInterval = 0
    this.rescaleIfDue(nowMs)
    this.historyIntervals += intervals
    const cutoff = this.cutoffForCapacity(this.estimatedCapacity * this.historyIntervals)
    this.lightSendersExceedCapacity = cutoff < ALWAYS_ALLOWED_REQUEST_COUNT
    // `cutoff` is the highest per-sender request count that fits into capacity. The counts of flooding
    // addresses scatter around it, so the limit is set to half of it to reject them all.
    this.maxRecentRequestsPerSender =
      cutoff === NO_REQUEST_LIMIT ? NO_REQUEST_LIMIT : Math.max(cutoff >> 1, ALWAYS_ALLOWED_REQUEST_COUNT)
    if (this.isLimiting) {
      if (nowMs - this.lastOverloadedAtMs > MIN_GAP_BETWEEN_OVERLOADS_MS) this.overloadStartedAtMs = nowMs
      this.lastOverloadedAtMs = nowMs
    }
    this.burstAllowance.refill(elapsedMs, this.isLimiting && elapsedMs <= MIN_UPDATE_GAP_MEANING_IDLE_MS)
    this.historyIntervals *= DEMAND_DECAY_PER_UPDATE
    for (let bucket = 0; bucket < DEMAND_HISTOGRAM_BUCKETS; bucket++)
      this.demandHistogram[bucket]! *= DEMAND_DECAY_PER_UPDATE
  }

  /**
   * Shifts the demand histogram down when the senders' request counts are halved. Otherwise a flood would be
   * admitted for one interval.
   */
  private rescaleIfDue(nowMs: number): void {
    const epoch = Math.floor(nowMs / COUNT_HALVING_INTERVAL_MS)
    if (epoch === this.halvingPeriodIndex + 1) {
      this.demandHistogram.copyWithin(0, 4)
      this.demandHistogram.fill(0, DEMAND_HISTOGRAM_BUCKETS - 4)
    }
    this.halvingPeriodIndex = epoch
  }

  /**
   * Returns the highest request count such that the recent demand of all senders up to that count fits into
   * `capacity`. Returns NO_REQUEST_LIMIT if all demand fits.
   */
  private cutoffForCapacity(capacity: number): number {
    let sum = 0
    for (let bucket = 0; bucket < DEMAND_HISTOGRAM_BUCKETS; bucket++) {
      sum += this.demandHistogram[bucket]!
      if (sum > capacity) return bucketLowerBound(bucket) - 1
    }
    return NO_REQUEST_LIMIT
  }

  /** True if the address is currently rate-limited. Used for reporting. */
  isAddressLimited(addressWord0: number, addressWord1: number, isIpv6: boolean): boolean {
    return (
      this.isLimiting &&
      this.senderCounters.addToSenderCount(addressWord0, addressWord1, isIpv6, 0) >
        this.maxRecentRequestsPerSender
    )
  }

  /** Hashes two words into one. Clients cannot choose the result. */
  hashTwoWords(a: number, b: number): number {
    return this.senderCounters.hashTwoWords(a, b)
  }

  /** Returns the word that identifies an IPv4 address or an IPv6 /64 in the counters. */
  addressKeyOf(addressWord0: number, addressWord1: number, isIpv6: boolean): number {
    return isIpv6 ? this.hashTwoWords(addressWord0, addressWord1) : addressWord0
  }

  /** Returns the word that identifies a passkey in the counters. */
  passkeyKeyOf(passkeyNumber: number): number {
    return this.hashTwoWords(passkeyNumber, -1)
  }

  /**
   * Counts an anonymous request and returns true if it is admitted. The address is given as words in network
   * order; IPv4 uses only the first. `torrent` is a word of the info_hash, or 0 for no torrent. `mustCommit`
   * is true for a leave or a completion.
   */
  admitAddress(
    addressWord0: number,
    addressWord1: number,
    isIpv6: boolean,
    torrent: number,
    mustCommit: boolean,
  ): boolean {
    const addressKey = this.addressKeyOf(addressWord0, addressWord1, isIpv6)
    const sender = this.senderCounters.addToSenderCount(addressWord0, addressWord1, isIpv6, 1)
    const isFloodOnset =
      this.burstRequestsByAddress.addToCount(addressKey, 1) > MAX_BURST_REQUESTS &&
      this.lightSendersExceedCapacity &&
      this.limitRecalculatedAtMs - this.overloadStartedAtMs < FLOOD_ONSET_DURATION_MS
    const swarm = torrent === 0 ? 0 : this.requestsByTorrent.addToCount(torrent, 1)
    const requestCount = Math.max(sender, swarm >> LOG2_TORRENT_TO_IP_LIMIT_RATIO)
    return this.admit(addressKey, requestCount, isFloodOnset, mustCommit, false)
  }

  /**
   * Counts a request with a passkey and returns true if it is admitted. Other traffic from the same address
   * or for the same torrent does not count against it.
   */
  admitPasskey(passkeyKey: number): boolean {
    return this.admit(passkeyKey, this.requestsByPasskey.addToCount(passkeyKey, 1), false, true, true)
  }

  private admit(
    senderKey: number,
    requestCount: number,
    isFloodOnset: boolean,
    mustCommit: boolean,
    hasPasskey: boolean,
  ): boolean {
    this.demandHistogram[demandBucketOf(requestCount)]!++
    if (requestCount > this.maxRecentRequestsPerSender || isFloodOnset) {
      const isBurst =
        this.hasRoomForBursts &&
        (mustCommit
          ? this.burstAllowance.takeMustCommitToken(hasPasskey)
          : this.burstAllowance.takeJoinToken(senderKey, this.limitRecalculatedAtMs))
      if (!isBurst) return false
    }
    this.admittedThisInterval++
    return true
  }
}

/**
 * Returns the demand histogram bucket for a sender's request count. Counts below 4 have one bucket
 * each, and higher ones four per power of two.
 */
function demandBucketOf(requestCount: number): number {
  if (requestCount < 4) return requestCount
  const octave = 31 - Math.clz32(requestCount)
  return octave * 4 + ((requestCount >> (octave - 2)) & 3)
}

/** Returns the lowest request count that falls into a bucket of the demand histogram. */
function bucketLowerBound(bucket: number): number {
  return bucket < 4 ? bucket : (4 + (bucket & 3)) * 2 ** ((bucket >> 2) - 2)
}
