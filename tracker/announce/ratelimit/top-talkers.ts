// Tracks the busiest networks and torrents for `skep ctl top`. The results are informational only and are
// never used as metric labels.
//
// Each front end samples its requests, and counts the samples in shared memory with the Space-Saving
// algorithm (Metwally et al., 2005). A table has a fixed number of counters. A key without a counter takes
// over the one with the lowest count, and inherits that count. A busy key therefore never loses its counter
// to many rare ones, and it has had at least `count - inherited` requests, which is what a report shows. All
// counts are halved every few seconds, so they reflect recent traffic.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import { arrayOf, int32, oneOf, words } from '../../swarm/records/fields.ts'
import { areWordsEqual, copyWords, defineRecord, toBytes } from '../../swarm/records/record.ts'
import { INFO_HASH_WORDS } from '../../swarm/records/torrent.ts'

/**
 * Number of counters for networks, and also for torrents. Any key with a share above 1/ENTRIES_PER_TABLE has
 * a counter.
 */
const ENTRIES_PER_TABLE = 64
/** Maximum number of networks, and of torrents, in a report. */
const MAX_REPORTED_TALKERS = 20
/** Interval at which counts are halved, in milliseconds. */
const COUNT_HALF_LIFE_MS = 4000
/** Approximate number of samples per second. */
const SAMPLES_PER_SECOND = 500
/** The times in shared memory are modulo 2^31. */
const TIME_MASK = 2 ** 31 - 1

/** What happened to a request. If front ends differ, a report has the later one of this list. */
const ACTIONS = ['served', 'rate limited', 'denied'] as const
export type TalkerAction = (typeof ACTIONS)[number]
const KINDS = ['torrent', 'ipv4', 'ipv6'] as const

const COUNTER = defineRecord({
  /** An info_hash, or a /24 or /48 prefix that is padded with zeros. */
  key: words(INFO_HASH_WORDS),
  kind: oneOf(KINDS),
  lastAction: oneOf(ACTIONS),
  count: int32,
  /** The part of `count` that earlier keys of this counter have added. */
  inherited: int32,
})
const TABLE = defineRecord({ totalCount: int32, counters: arrayOf(COUNTER, ENTRIES_PER_TABLE) })
const TALKERS = defineRecord({ halvedAtMs: int32, networks: TABLE, torrents: TABLE })

export function createTopTalkersBuffer(): SharedArrayBuffer {
  return new SharedArrayBuffer(4 * TALKERS.wordCount)
}

/** Writes one table. One view moves over its counters, so that a sample reads little memory. */
class TableCounter {
  readonly table
  private readonly counter

  constructor(talkers: Int32Array, offset: number) {
    const tableWords = talkers.subarray(offset, offset + TABLE.wordCount)
    this.table = TABLE.over(tableWords)
    this.counter = COUNTER.over(tableWords.subarray(TABLE.offsets.counters))
  }

  /** Counts `weight` requests for the key at words[at]. */
  add(kind: TopTalker['kind'], words: Int32Array, at: number, weight: number, action: TalkerAction): void {
    const counter = this.counterFor(kind, words, at)
    counter.count += weight
    counter.lastAction = action
    this.table.totalCount += weight
  }

  private counterFor(kind: TopTalker['kind'], words: Int32Array, at: number) {
    const { counter } = this
    const table = counter.memory.words
    let lowestOffset = 0
    let lowestCount = Number.POSITIVE_INFINITY
    // A counter starts with its key.
    for (let offset = 0; offset < table.length; offset += COUNTER.wordCount) {
      counter.moveTo(offset)
      if (areWordsEqual(table, offset, words, at, INFO_HASH_WORDS) && counter.kind === kind) return counter
      if (counter.count >= lowestCount) continue
      lowestCount = counter.count
      lowestOffset = offset
    }
    const victim = counter.moveTo(lowestOffset)
    copyWords(words, at, table, lowestOffset, INFO_HASH_WORDS)
    victim.kind = kind
    victim.inherited = victim.count
    return victim
  }

  halve(times: number): void {
    this.table.totalCount >>= times
    for (const counter of this.table.counters) {
      counter.count >>= times
      counter.inherited >>= times
    }
  }
}

/** Samples the requests of one front end (a UDP worker or the HTTP server) to find the busiest senders. */
export class TopTalkersSampler {
  private readonly talkers
  private readonly networks
  private readonly torrents
  private readonly prefix = new Int32Array(INFO_HASH_WORDS)
  private countsHalvedAtMs = 0
  private requestsPerSample = 1
  private requestsSinceSample = 0

  constructor(buffer: SharedArrayBuffer) {
    this.talkers = TALKERS.over(new Int32Array(buffer))
    this.networks = new TableCounter(new Int32Array(buffer), TALKERS.offsets.networks)
    this.torrents = new TableCounter(new Int32Array(buffer), TALKERS.offsets.torrents)
  }

  /** Halves the counts and adjusts the sampling rate when due. Call at least once per second. */
  halveCountsIfDue(nowMs: number): void {
    const elapsedMs = nowMs - this.countsHalvedAtMs
    if (elapsedMs < COUNT_HALF_LIFE_MS) return
    const requestsPerSecond = this.networks.table.totalCount / secondsCounted(COUNT_HALF_LIFE_MS)
    this.requestsPerSample = Math.max(1, Math.floor(requestsPerSecond / SAMPLES_PER_SECOND))
    // After an idle period, nothing is left of the counts.
    const times = elapsedMs < COUNT_HALF_LIFE_MS * 2 ? 1 : 31
    this.networks.halve(times)
    this.torrents.halve(times)
    this.countsHalvedAtMs = nowMs
    this.talkers.halvedAtMs = nowMs & TIME_MASK
  }

  /**
   * Counts `n` more requests. Returns the weight with which to record one of them as a sample, or 0 if no
   * sample is due.
   */
  nextSampleWeight(n: number): number {
    this.requestsSinceSample += n
    if (this.requestsSinceSample < this.requestsPerSample) return 0
    const weight = this.requestsSinceSample
    this.requestsSinceSample = 0
    return weight
  }

  /** Counts one announce and samples it if due. The address is given as words in network order. */
  recordAnnounce(isIpv6: boolean, address: Int32Array, infoHash: Int32Array, action: TalkerAction): void {
    const weight = this.nextSampleWeight(1)
    if (weight === 0) return
    this.recordNetworkSample(address[0]!, address[1]!, isIpv6, weight, action)
    this.recordTorrentSample(infoHash, 0, weight)
  }

  /**
   * Records a sample for the network of an address. The address is given as words in network order; IPv4 uses
   * only the first.
   */
  recordNetworkSample(
    addressWord0: number,
    addressWord1: number,
    isIpv6: boolean,
    weight: number,
    action: TalkerAction,
  ): void {
    const { prefix } = this
    // In a network-order word, the first bytes of the address are the low bits.
    prefix[0] = isIpv6 ? addressWord0 : addressWord0 & 0xffffff
    prefix[1] = isIpv6 ? addressWord1 & 0xffff : 0
    this.networks.add(isIpv6 ? 'ipv6' : 'ipv4', prefix, 0, weight, action)
  }

  /** Records a sample for the info_hash at words[at..]. */
  recordTorrentSample(words: Int32Array, at: number, weight: number): void {
    this.torrents.add('torrent', words, at, weight, 'served')
  }
}

/** Returns the count that one request per second has built up, at this time after the last halving. */
function secondsCounted(sinceHalvingMs: number): number {
  return (COUNT_HALF_LIFE_MS + sinceHalvingMs) / 1000
}

export type TopTalker = {
  readonly kind: (typeof KINDS)[number]
  /** The /24 or /48 prefix, or the info_hash. */
  readonly prefixOrInfoHash: Uint8Array
  readonly requestsPerSecond: number
  /** Fraction of all requests (for a network) or of all announces (for a torrent). */
  readonly trafficShare: number
  readonly action: TalkerAction
}

/** Formats a talker's network, for example as 192.0.2.0/24 or 2001:db8:1::/48. */
export function formatTalkerNetwork({ kind, prefixOrInfoHash }: TopTalker): string {
  return kind === 'ipv4' ? `${formatIPv4(prefixOrInfoHash, 0)}/24` : `${formatIPv6(prefixOrInfoHash, 0)}/48`
}

/** Merges the buffers of all front ends and returns the top networks and torrents, busiest first. */
export function readTopTalkers(
  buffers: readonly SharedArrayBuffer[],
  nowMs: number,
): { readonly networks: TopTalker[]; readonly torrents: TopTalker[] } {
  return {
    networks: mergeTables(buffers, 'networks', nowMs),
    torrents: mergeTables(buffers, 'torrents', nowMs),
  }
}

function mergeTables(
  buffers: readonly SharedArrayBuffer[],
  name: 'networks' | 'torrents',
  nowMs: number,
): TopTalker[] {
  const talkers = new Map<string, Omit<TopTalker, 'trafficShare'>>()
  let totalPerSecond = 0
  for (const buffer of buffers) {
    const { halvedAtMs, [name]: table } = TALKERS.over(new Int32Array(buffer))
    const elapsedMs = ((nowMs & TIME_MASK) - halvedAtMs) & TIME_MASK
    // The front end has been idle, so its counts were not halved and are stale.
    if (elapsedMs > COUNT_HALF_LIFE_MS * 4) continue
    const seconds = secondsCounted(elapsedMs)
    totalPerSecond += table.totalCount / seconds
    for (const { kind, key, lastAction, count, inherited } of table.counters) {
      if (count <= inherited) continue
      const id = `${kind} ${key}`
      const earlier = talkers.get(id)
      talkers.set(id, {
        kind,
        prefixOrInfoHash: toBytes(key.slice()),
        requestsPerSecond: (earlier?.requestsPerSecond ?? 0) + (count - inherited) / seconds,
        action: ACTIONS.findLast((action) => action === lastAction || action === earlier?.action)!,
      })
    }
  }
  return [...talkers.values()]
    .sort((a, b) => b.requestsPerSecond - a.requestsPerSecond)
    .slice(0, MAX_REPORTED_TALKERS)
    .map((talker) => ({ ...talker, trafficShare: Math.min(1, talker.requestsPerSecond / totalPerSecond) }))
}
