// Tracks the busiest networks and torrents for `skep ctl top`. Requests are sampled and counted in fixed-size
// shared memory with the Space-Saving algorithm (Metwally et al., 2005). Counts are halved every few seconds,
// so they reflect recent traffic. The results are informational only and are never used as metric labels.

import { formatNetwork } from '@skep/wire/net/network.ts'

/**
 * Number of counters for networks, and also for torrents. Any key with a share above 1/ENTRIES_PER_TABLE has
 * a counter.
 */
const ENTRIES_PER_TABLE = 64
/** Maximum number of networks, and of torrents, in a report. */
const MAX_REPORTED_TALKERS = 20
/**
 * Interval at which counts are halved, in milliseconds. A steady rate r gives a count of r times the sum of
 * this interval and the time since the last halving.
 */
const COUNT_HALF_LIFE_MS = 4000
/** Approximate number of samples per second. */
const SAMPLES_PER_SECOND = 500

/**
 * Action code for a sampled request that was served. The next two are for rate-limited and denied requests.
 */
export const ACTION_SERVED = 0
export const ACTION_RATE_LIMITED = 1
export const ACTION_DENIED = 2

// Buffer layout in 32-bit words. The header is followed by the network entries and then the torrent entries.
// header  0    time of the last halving (milliseconds, 31 bits)
//         1    count of all requests
//         2    count of all announces
// entry   0    kind: 0 free, 1 torrent, 4 IPv4, 6 IPv6
//         1-5  key
//         6    count
//         7    last action
//         8    count inherited from evicted keys (the maximum overestimate)
const BUFFER_HEADER_WORDS = 4
const WORDS_PER_ENTRY = 9
const TORRENT_TABLE_WORD_OFFSET = BUFFER_HEADER_WORDS + ENTRIES_PER_TABLE * WORDS_PER_ENTRY

export function createTopTalkersBuffer(): SharedArrayBuffer {
  return new SharedArrayBuffer((TORRENT_TABLE_WORD_OFFSET + ENTRIES_PER_TABLE * WORDS_PER_ENTRY) * 4)
}

/** Samples the requests of one front end (a UDP worker or the HTTP server) to find the busiest senders. */
export class TopTalkersSampler {
  private readonly sharedCounterWords: Int32Array
  private readonly currentSampleKey = new Int32Array(5)
  private countsHalvedAtMs = 0
  private requestsPerSample = 1
  private requestsSinceSample = 0

  constructor(buffer: SharedArrayBuffer) {
    this.sharedCounterWords = new Int32Array(buffer)
  }

  /** Halves the counts and adjusts the sampling rate when due. Call at least once per second. */
  halveCountsIfDue(nowMs: number): void {
    const elapsedMs = nowMs - this.countsHalvedAtMs
    if (elapsedMs < COUNT_HALF_LIFE_MS) return
    const { sharedCounterWords } = this
    this.requestsPerSample = Math.max(
      1,
      Math.floor(sharedCounterWords[1]! / (COUNT_HALF_LIFE_MS / 500) / SAMPLES_PER_SECOND),
    )
    const by = elapsedMs < COUNT_HALF_LIFE_MS * 2 ? 1 : 31
    sharedCounterWords[1]! >>= by
    sharedCounterWords[2]! >>= by
    for (let at = BUFFER_HEADER_WORDS; at < sharedCounterWords.length; at += WORDS_PER_ENTRY) {
      sharedCounterWords[at + 6]! >>= by
      sharedCounterWords[at + 8]! >>= by
    }
    this.countsHalvedAtMs = nowMs
    sharedCounterWords[0] = nowMs & 0x7fffffff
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
  recordAnnounce(isIpv6: boolean, address: Int32Array, infoHash: Int32Array, action: number): void {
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
    action: number,
  ): void {
    const { currentSampleKey } = this
    currentSampleKey.fill(0)
    currentSampleKey[0] = isIpv6 ? addressWord0 : addressWord0 & 0xffffff
    currentSampleKey[1] = isIpv6 ? addressWord1 & 0xffff : 0
    this.sharedCounterWords[1]! += weight
    this.addSample(BUFFER_HEADER_WORDS, isIpv6 ? 6 : 4, weight, action)
  }

  /** Records a sample for the info_hash at words[at..]. */
  recordTorrentSample(words: Int32Array, at: number, weight: number): void {
    for (let i = 0; i < 5; i++) this.currentSampleKey[i] = words[at + i]!
    this.sharedCounterWords[2]! += weight
    this.addSample(TORRENT_TABLE_WORD_OFFSET, 1, weight, ACTION_SERVED)
  }

  private addSample(from: number, kind: number, weight: number, action: number): void {
    const { sharedCounterWords, currentSampleKey } = this
    let victim = from
    for (let at = from; at < from + ENTRIES_PER_TABLE * WORDS_PER_ENTRY; at += WORDS_PER_ENTRY) {
      if (
        sharedCounterWords[at + 1] === currentSampleKey[0] &&
        sharedCounterWords[at + 2] === currentSampleKey[1] &&
        sharedCounterWords[at] === kind &&
        this.lastKeyWordsMatch(at)
      ) {
        sharedCounterWords[at + 6]! += weight
        sharedCounterWords[at + 7] = action
        return
      }
      if (sharedCounterWords[at + 6]! < sharedCounterWords[victim + 6]!) victim = at
    }
    sharedCounterWords[victim] = kind
    sharedCounterWords.set(currentSampleKey, victim + 1)
    sharedCounterWords[victim + 8] = sharedCounterWords[victim + 6]!
    sharedCounterWords[victim + 6]! += weight
    sharedCounterWords[victim + 7] = action
  }

  private lastKeyWordsMatch(at: number): boolean {
    const { sharedCounterWords, currentSampleKey } = this
    return (
      sharedCounterWords[at + 3] === currentSampleKey[2] &&
      sharedCounterWords[at + 4] === currentSampleKey[3] &&
      sharedCounterWords[at + 5] === currentSampleKey[4]
    )
  }
}

export type TopTalker = {
  /** 4 for an IPv4 network, 6 for an IPv6 network, 1 for a torrent. */
  readonly keyTypeCode: number
  /** The /24 or /48 prefix, or the info_hash. */
  readonly prefixOrInfoHash: Uint8Array
  readonly requestsPerSecond: number
  /** Fraction of all requests (for a network) or of all announces (for a torrent). */
  readonly trafficShare: number
  readonly actionCode: number
}

/** Formats a talker's network, for example as 192.0.2.0/24 or 2001:db8:1::/48. */
export function formatTalkerNetwork({ keyTypeCode, prefixOrInfoHash }: TopTalker): string {
  const network = new Uint8Array(20)
  network[3] = keyTypeCode === 4 ? 96 + 24 : 48
  if (keyTypeCode === 4) network.fill(0xff, 14, 16)
  network.set(prefixOrInfoHash.subarray(0, keyTypeCode === 4 ? 4 : 6), keyTypeCode === 4 ? 16 : 4)
  return formatNetwork(network)
}

/** Merges the buffers of all front ends and returns the top networks and torrents, busiest first. */
export function readTopTalkers(
  buffers: readonly SharedArrayBuffer[],
  nowMs: number,
): { readonly networks: TopTalker[]; readonly torrents: TopTalker[] } {
  const all = [0, 0]
  const sums = [new Map<string, TopTalker>(), new Map<string, TopTalker>()]
  for (const buffer of buffers) {
    const words = new Int32Array(buffer)
    const elapsedMs = ((nowMs & 0x7fffffff) - words[0]!) & 0x7fffffff
    // The front end has been idle, so its counts were not halved and are stale.
    if (elapsedMs > COUNT_HALF_LIFE_MS * 4) continue
    const seconds = (COUNT_HALF_LIFE_MS + elapsedMs) / 1000
    for (const [which, from] of [BUFFER_HEADER_WORDS, TORRENT_TABLE_WORD_OFFSET].entries()) {
      all[which]! += words[1 + which]! / seconds
      for (let at = from; at < from + ENTRIES_PER_TABLE * WORDS_PER_ENTRY; at += WORDS_PER_ENTRY) {
        const count = words[at + 6]! - words[at + 8]!
        if (words[at] === 0 || count <= 0) continue
        const name = words.subarray(at, at + 6).join()
        const requestsPerSecond = count / seconds + (sums[which]!.get(name)?.requestsPerSecond ?? 0)
        const actionCode = Math.max(words[at + 7]!, sums[which]!.get(name)?.actionCode ?? 0)
        const prefixOrInfoHash = new Uint8Array(words.slice(at + 1, at + 6).buffer)
        sums[which]!.set(name, {
          keyTypeCode: words[at]!,
          prefixOrInfoHash,
          requestsPerSecond,
          trafficShare: 0,
          actionCode,
        })
      }
    }
  }
  const [networks, torrents] = sums.map((found, which) =>
    [...found.values()]
      .sort((a, b) => b.requestsPerSecond - a.requestsPerSecond)
      .slice(0, MAX_REPORTED_TALKERS)
      .map((talker) => ({ ...talker, trafficShare: Math.min(1, talker.requestsPerSecond / all[which]!) })),
  )
  return { networks: networks!, torrents: torrents! }
}
