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
const HALF_LIFE_MS = 4000
/** Approximate number of samples per second. */
const SAMPLES_PER_SECOND = 500

/** The action taken on a network's most recent sampled request: served, rate-limited or denied. */
export const SERVED = 0
export const RATE_LIMITED = 1
export const DENIED = 2

// Buffer layout in 32-bit words. The header is followed by the network entries and then the torrent entries.
// header  0    time of the last halving (milliseconds, 31 bits)
//         1    count of all requests
//         2    count of all announces
// entry   0    kind: 0 free, 1 torrent, 4 IPv4, 6 IPv6
//         1-5  key
//         6    count
//         7    last action
//         8    count inherited from evicted keys (the maximum overestimate)
const HEAD_WORDS = 4
const ENTRY_WORDS = 9
const TORRENT_TABLE_OFFSET = HEAD_WORDS + ENTRIES_PER_TABLE * ENTRY_WORDS

export const talkersBuffer = (): SharedArrayBuffer =>
  new SharedArrayBuffer((TORRENT_TABLE_OFFSET + ENTRIES_PER_TABLE * ENTRY_WORDS) * 4)

/** Records the samples of one front end. */
export class TopTalkers {
  private readonly words: Int32Array
  private readonly key = new Int32Array(5)
  private lastHalvedMs = 0
  private sampleEvery = 1
  private requestsSinceSample = 0

  constructor(buffer: SharedArrayBuffer) {
    this.words = new Int32Array(buffer)
  }

  /** Halves the counts and adjusts the sampling rate when due. Call at least once per second. */
  update(nowMs: number): void {
    const elapsedMs = nowMs - this.lastHalvedMs
    if (elapsedMs < HALF_LIFE_MS) return
    const { words } = this
    this.sampleEvery = Math.max(1, Math.floor(words[1]! / (HALF_LIFE_MS / 500) / SAMPLES_PER_SECOND))
    const by = elapsedMs < HALF_LIFE_MS * 2 ? 1 : 31
    words[1]! >>= by
    words[2]! >>= by
    for (let at = HEAD_WORDS; at < words.length; at += ENTRY_WORDS) {
      words[at + 6]! >>= by
      words[at + 8]! >>= by
    }
    this.lastHalvedMs = nowMs
    words[0] = nowMs & 0x7fffffff
  }

  /**
   * Counts `n` more requests. Returns the weight with which to record one of them as a sample, or 0 if no
   * sample is due.
   */
  sampleWeight(n: number): number {
    this.requestsSinceSample += n
    if (this.requestsSinceSample < this.sampleEvery) return 0
    const weight = this.requestsSinceSample
    this.requestsSinceSample = 0
    return weight
  }

  /** Counts one announce and samples it if due. The address is in the format of change records. */
  recordAnnounce(v6: boolean, address: Int32Array, infoHash: Int32Array, action: number): void {
    const weight = this.sampleWeight(1)
    if (weight === 0) return
    this.recordNetwork(address[0]!, address[1]!, v6, weight, action)
    this.recordTorrent(infoHash, 0, weight)
  }

  /**
   * Records a sample for the network of an address. The address is given as words in network order; IPv4 uses
   * only `a0`.
   */
  recordNetwork(a0: number, a1: number, v6: boolean, weight: number, action: number): void {
    const { key } = this
    key.fill(0)
    key[0] = v6 ? a0 : a0 & 0xffffff
    key[1] = v6 ? a1 & 0xffff : 0
    this.words[1]! += weight
    this.addSample(HEAD_WORDS, v6 ? 6 : 4, weight, action)
  }

  /** Records a sample for the info_hash at words[at..]. */
  recordTorrent(words: Int32Array, at: number, weight: number): void {
    for (let i = 0; i < 5; i++) this.key[i] = words[at + i]!
    this.words[2]! += weight
    this.addSample(TORRENT_TABLE_OFFSET, 1, weight, SERVED)
  }

  private addSample(from: number, kind: number, weight: number, action: number): void {
    const { words, key } = this
    let victim = from
    for (let at = from; at < from + ENTRIES_PER_TABLE * ENTRY_WORDS; at += ENTRY_WORDS) {
      if (words[at + 1] === key[0] && words[at + 2] === key[1] && words[at] === kind && this.hasSameKey(at)) {
        words[at + 6]! += weight
        words[at + 7] = action
        return
      }
      if (words[at + 6]! < words[victim + 6]!) victim = at
    }
    words[victim] = kind
    words.set(key, victim + 1)
    words[victim + 8] = words[victim + 6]!
    words[victim + 6]! += weight
    words[victim + 7] = action
  }

  private hasSameKey(at: number): boolean {
    const { words, key } = this
    return words[at + 3] === key[2] && words[at + 4] === key[3] && words[at + 5] === key[4]
  }
}

export type Talker = {
  /** 4 for an IPv4 network, 6 for an IPv6 network, 1 for a torrent. */
  readonly kind: number
  /** The /24 or /48 prefix, or the info_hash. */
  readonly bytes: Uint8Array
  readonly perSecond: number
  /** Fraction of all requests (for a network) or of all announces (for a torrent). */
  readonly share: number
  readonly action: number
}

/** Formats a talker's network, for example as 192.0.2.0/24 or 2001:db8:1::/48. */
export function formatTalkerNetwork({ kind, bytes }: Talker): string {
  const network = new Uint8Array(20)
  network[3] = kind === 4 ? 96 + 24 : 48
  if (kind === 4) network.fill(0xff, 14, 16)
  network.set(bytes.subarray(0, kind === 4 ? 4 : 6), kind === 4 ? 16 : 4)
  return formatNetwork(network)
}

/** Merges the buffers of all front ends and returns the top networks and torrents, busiest first. */
export function readTopTalkers(
  buffers: readonly SharedArrayBuffer[],
  nowMs: number,
): { readonly networks: Talker[]; readonly torrents: Talker[] } {
  const all = [0, 0]
  const sums = [new Map<string, Talker>(), new Map<string, Talker>()]
  for (const buffer of buffers) {
    const words = new Int32Array(buffer)
    const elapsedMs = ((nowMs & 0x7fffffff) - words[0]!) & 0x7fffffff
    // The front end has been idle, so its counts were not halved and are stale.
    if (elapsedMs > HALF_LIFE_MS * 4) continue
    const seconds = (HALF_LIFE_MS + elapsedMs) / 1000
    for (const [which, from] of [HEAD_WORDS, TORRENT_TABLE_OFFSET].entries()) {
      all[which]! += words[1 + which]! / seconds
      for (let at = from; at < from + ENTRIES_PER_TABLE * ENTRY_WORDS; at += ENTRY_WORDS) {
        const count = words[at + 6]! - words[at + 8]!
        if (words[at] === 0 || count <= 0) continue
        const name = words.subarray(at, at + 6).join()
        const perSecond = count / seconds + (sums[which]!.get(name)?.perSecond ?? 0)
        const action = Math.max(words[at + 7]!, sums[which]!.get(name)?.action ?? 0)
        const bytes = new Uint8Array(words.slice(at + 1, at + 6).buffer)
        sums[which]!.set(name, { kind: words[at]!, bytes, perSecond, share: 0, action })
      }
    }
  }
  const [networks, torrents] = sums.map((found, which) =>
    [...found.values()]
      .sort((a, b) => b.perSecond - a.perSecond)
      .slice(0, MAX_REPORTED_TALKERS)
      .map((talker) => ({ ...talker, share: Math.min(1, talker.perSecond / all[which]!) })),
  )
  return { networks: networks!, torrents: torrents! }
}
