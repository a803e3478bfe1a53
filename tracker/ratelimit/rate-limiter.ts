// Adaptive rate limiter. Under overload it rejects the addresses, networks and torrents with the most recent
// requests. Without overload, only the caps on peers per address apply.
//
// Each sender has a "level": a decaying count of its requests (decaying-counters.ts). The limiter keeps a
// histogram of recent demand by level. When demand exceeds capacity, it finds the highest level up to which
// demand still fits and sets the allowed level to half of that. Light users are therefore unaffected by any
// number of heavy ones, and a flood is rejected for as long as it lasts. The caller supplies the time and the
// hash seed.

import { addressClass4, addressClass6, PUBLIC } from '../swarm/table/address.ts'
import { DecayingCounters, EPOCH_MS } from './decaying-counters.ts'
import { SenderCounters } from './senders.ts'

/** Maximum announce interval, in seconds, for a client whose announce was rate-limited and not stored. */
export const RATE_LIMITED_INTERVAL_SECONDS = 300
/** Interval between recalculations of the rate limit, in milliseconds. */
export const LIMIT_UPDATE_MS = 20
/** A longer gap between two recalculations means that the limiter was idle, in milliseconds. */
const IDLE_GAP_MS = 1000
/**
 * A sender whose decaying request count is at most this is never over the rate limit. A limit of `UNLIMITED`
 * means that no sender is limited.
 */
const MIN_ALLOWANCE = 16
const UNLIMITED = 2 ** 30
/**
 * At the onset of a flood, its addresses still have low request counts. During the first FLOOD_ONSET_MS of an
 * overload, the limiter therefore also detects addresses that send more than MAX_BURST_REQUESTS requests
 * within about BURST_WINDOW_MS. An overload counts as new only after RECOVERY_MS without one.
 */
const FLOOD_ONSET_MS = 1000
const RECOVERY_MS = 2000
const MAX_BURST_REQUESTS = 3
const BURST_WINDOW_MS = 200
/**
 * Factor by which the estimated request capacity grows at each recalculation while there is no backlog. The
 * estimate doubles in 1.4 s.
 */
const CAPACITY_GROWTH = 1.01
/**
 * Fraction of the demand history kept at each recalculation. It is low so that a flood is detected in the
 * first interval.
 */
const DEMAND_DECAY = 1 / 2
/** Number of buckets in the demand histogram: four per power of two. */
const DEMAND_HISTOGRAM_BUCKETS = 32 * 4
/**
 * A torrent may receive 2^7 = 128 times as many requests as one address may send, because it may be very
 * popular.
 */
const TORRENT_SHIFT = 7

/** A backlog of more requests than this indicates overload, whatever the admitted rate was. */
const MAX_BACKLOG = 2048

/** Approximate time until a peer that stops announcing expires, in milliseconds. */
const PEER_LIFETIME_MS = 3_600_000

/**
 * Maximum number of changes from one address for one torrent within a peer lifetime. It lets 500 users behind
 * a NAT each start, complete, stop and start again. It also bounds the address's peers in the swarm, so one
 * address cannot dominate a large swarm. Non-public addresses are exempt, because test setups run many
 * clients on them.
 */
const MAX_CHANGES_PER_SWARM = 4096

const ADDRESS_COUNTER_SLOTS = 1 << 15
const BURST_COUNTER_SLOTS = 1 << 12
const TORRENT_COUNTER_SLOTS = 1 << 12

/** Creates a rate limiter. Returns null if `perSecond` is 0, which disables rate limiting. */
export const createRateLimiter = (perSecond: number, seed: number): RateLimiter | null =>
  perSecond === 0 ? null : new RateLimiter(perSecond, seed)

export class RateLimiter {
  /**
   * Requests are rejected if the sender's decaying request count ("level") exceeds this. UNLIMITED without
   * overload.
   */
  private maxAdmittedLevel = UNLIMITED
  /**
   * True if even the light senders, with request counts up to about MIN_ALLOWANCE, together exceed the
   * capacity.
   */
  private saturated = false
  private readonly senders: SenderCounters
  /** Very recent request counts per address, for burst detection. */
  private readonly burstCounters: DecayingCounters
  /**
   * Number of peer table changes per address within a peer lifetime. This is an upper bound on the address's
   * peers.
   */
  private readonly changesPerAddress: DecayingCounters
  /**
   * Maximum number of changes per address within a peer lifetime. Infinity while the peer table has enough
   * space.
   */
  maxChangesPerAddress = Number.POSITIVE_INFINITY
  /** Changes per (address, torrent) pair within a peer lifetime. */
  private readonly changesPerSwarm: DecayingCounters
  private readonly torrentCounters: DecayingCounters
  /** Time at which the current overload began, and time at which overload was last seen. */
  private overloadStartMs = Number.NEGATIVE_INFINITY
  private lastOverloadedAtMs = Number.NEGATIVE_INFINITY
  private lastUpdatedAtMs = -LIMIT_UPDATE_MS
  /**
   * Estimated total request cost that can be served per LIMIT_UPDATE_MS. `maxCapacity` is its configured
   * upper bound.
   */
  private capacity: number
  private readonly maxCapacity: number
  /** Total cost of the requests admitted since the rate limit was last recalculated. */
  private admittedCost = 0
  /**
   * Histogram of the cost of recent requests, by the decaying request count of their sender. `demandWeight`
   * is the decayed number of recalculation intervals that it covers.
   */
  private readonly demandHistogram = new Float64Array(DEMAND_HISTOGRAM_BUCKETS)
  private demandWeight = 0
  private epoch = 0
  /** Total number of rejected requests. */
  rejectedCount = 0

  /** `perSecond` is the maximum total cost per second over all senders. */
  constructor(perSecond: number, seed: number) {
    this.maxCapacity = (perSecond * LIMIT_UPDATE_MS) / 1000
    this.capacity = this.maxCapacity
    this.senders = new SenderCounters(seed, EPOCH_MS)
    this.burstCounters = new DecayingCounters(BURST_COUNTER_SLOTS, seed, BURST_WINDOW_MS)
    this.changesPerAddress = new DecayingCounters(ADDRESS_COUNTER_SLOTS, seed, PEER_LIFETIME_MS)
    this.changesPerSwarm = new DecayingCounters(ADDRESS_COUNTER_SLOTS, seed, PEER_LIFETIME_MS)
    this.torrentCounters = new DecayingCounters(TORRENT_COUNTER_SLOTS, seed)
  }

  /** True if a rate limit is currently in effect. */
  get isLimiting(): boolean {
    return this.maxAdmittedLevel !== UNLIMITED
  }

  /**
   * Recalculates the limit if it is due. Call once per batch. `waiting` is the number of admitted requests
   * that have not been served yet.
   */
  update(nowMs: number, waiting: number): void {
    const elapsedMs = nowMs - this.lastUpdatedAtMs
    if (elapsedMs < LIMIT_UPDATE_MS) return
    this.lastUpdatedAtMs = nowMs
    this.senders.setTime(nowMs)
    this.burstCounters.setTime(nowMs)
    this.changesPerAddress.setTime(nowMs)
    this.changesPerSwarm.setTime(nowMs)
    this.torrentCounters.setTime(nowMs)
    // The cost admitted during an idle period says nothing about capacity, so it is discarded.
    if (elapsedMs > IDLE_GAP_MS) this.admittedCost = 0
    // A recalculation may be late, so scale by the number of intervals that actually passed.
    const intervals = Math.min(elapsedMs, IDLE_GAP_MS) / LIMIT_UPDATE_MS
    if (waiting <= MAX_BACKLOG) this.capacity = Math.min(this.maxCapacity, this.capacity * CAPACITY_GROWTH)
    else if (this.admittedCost > 0)
      this.capacity = Math.min(this.maxCapacity, Math.max(MIN_ALLOWANCE, this.admittedCost / intervals / 2))
    this.admittedCost = 0
    this.ageDemand(nowMs)
    this.demandWeight += intervals
    const cutoff = this.highestFittingLevel(this.capacity * this.demandWeight)
    this.saturated = cutoff < MIN_ALLOWANCE
    // The request counts of a flood's addresses scatter around the cutoff. Half the cutoff is below all of
    // them.
    this.maxAdmittedLevel = cutoff === UNLIMITED ? UNLIMITED : Math.max(cutoff >> 1, MIN_ALLOWANCE)
    if (this.isLimiting) {
      if (nowMs - this.lastOverloadedAtMs > RECOVERY_MS) this.overloadStartMs = nowMs
      this.lastOverloadedAtMs = nowMs
    }
    this.demandWeight *= DEMAND_DECAY
    for (let bucket = 0; bucket < DEMAND_HISTOGRAM_BUCKETS; bucket++)
      this.demandHistogram[bucket]! *= DEMAND_DECAY
  }

  /**
   * Shifts the demand histogram down when the senders' request counts are halved. Otherwise a flood would be
   * admitted for one interval.
   */
  private ageDemand(nowMs: number): void {
    const epoch = Math.floor(nowMs / EPOCH_MS)
    if (epoch === this.epoch + 1) {
      this.demandHistogram.copyWithin(0, 4)
      this.demandHistogram.fill(0, DEMAND_HISTOGRAM_BUCKETS - 4)
    }
    this.epoch = epoch
  }

  /**
   * Returns the highest request count such that the recent demand of all senders up to that count fits into
   * `capacity`. Returns UNLIMITED if all demand fits.
   */
  private highestFittingLevel(capacity: number): number {
    let sum = 0
    for (let bucket = 0; bucket < DEMAND_HISTOGRAM_BUCKETS; bucket++) {
      sum += this.demandHistogram[bucket]!
      if (sum > capacity) return lowestLevelInBucket(bucket) - 1
    }
    return UNLIMITED
  }

  /** True if the address is currently rate-limited. Used for reporting. */
  isLimited(a0: number, a1: number, v6: boolean): boolean {
    return this.isLimiting && this.senders.charge(a0, a1, v6, 0) > this.maxAdmittedLevel
  }

  /**
   * Charges `cost` to the sender and returns true if the request is admitted. The address is given as words
   * in network order; IPv4 uses only `a0`. `torrent` is a word derived from the info_hash that other clients
   * cannot choose, or 0 for no torrent.
   */
  admit(a0: number, a1: number, v6: boolean, torrent: number, cost: number): boolean {
    const addressKey = v6 ? this.senders.hashPair(a0, a1) : a0
    const sender = this.senders.charge(a0, a1, v6, cost)
    const bursts =
      this.burstCounters.charge(addressKey, cost) > MAX_BURST_REQUESTS &&
      this.lastUpdatedAtMs - this.overloadStartMs < FLOOD_ONSET_MS
    const swarm = torrent === 0 ? 0 : this.torrentCounters.charge(torrent, cost)
    if (torrent !== 0 && this.exceedsPeerCaps(addressKey, torrent, a0, v6)) {
      this.rejectedCount++
      return false
    }
    const level = Math.max(sender, swarm >> TORRENT_SHIFT)
    this.demandHistogram[demandBucketOf(level)]! += cost
    if (level > this.maxAdmittedLevel || (bursts && this.saturated)) {
      this.rejectedCount++
      return false
    }
    this.admittedCost += cost
    return true
  }

  private exceedsPeerCaps(addressKey: number, torrent: number, a0: number, v6: boolean): boolean {
    const pairKey = this.senders.hashPair(addressKey, torrent)
    if (this.changesPerAddress.levelOf(addressKey) >= this.maxChangesPerAddress) return true
    const full = this.changesPerSwarm.levelOf(pairKey) >= MAX_CHANGES_PER_SWARM
    if (full && (v6 ? addressClass6(a0, 0, 0, 1) : addressClass4(a0)) === PUBLIC) return true
    // Count only requests within the per-address peer limits. Rejected clients retry, so counting them would
    // lock the address out forever.
    this.changesPerAddress.charge(addressKey, 1)
    this.changesPerSwarm.charge(pairKey, 1)
    return false
  }
}

/**
 * Returns the demand histogram bucket for a sender's request count ("level"). Counts below 4 have one bucket
 * each, and higher ones four per power of two.
 */
const demandBucketOf = (level: number): number => {
  if (level < 4) return level
  const octave = 31 - Math.clz32(level)
  return octave * 4 + ((level >> (octave - 2)) & 3)
}

/** Returns the lowest request count ("level") that falls into a bucket of the demand histogram. */
const lowestLevelInBucket = (bucket: number): number =>
  bucket < 4 ? bucket : (4 + (bucket & 3)) * 2 ** ((bucket >> 2) - 2)
