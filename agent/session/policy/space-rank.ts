// Ranks a download among those that compete for disk space (agent/storage/fs/space-reserve.ts). The time is
// an argument.
//
// A download that waits for space receives nothing, so a peer that unchokes it counts as progress, until the
// download has had the space and still received nothing.

import type { DownloadRank } from '../../storage/fs/space-reserve.ts'

/** A download keeps its rank this long after its last data, and after a start if it has some already. */
export const MAX_MS_WITHOUT_SOURCE = 10_000
const MAX_MS_WITH_SILENT_SOURCE = 30_000
/** A longer gap between two samples means that the download was suspended, or that the clock was set. */
const MAX_SAMPLE_GAP_MS = 5000

export type SpaceSample = {
  readonly downloadedBytes: number
  readonly hasPieces: boolean
  /** True if a peer that has wanted pieces has unchoked the download. */
  readonly hasSource: boolean
  readonly hasSpace: boolean
  readonly isForced: boolean
  readonly queueOrder: number
}

/** Returns the rank of a download that can run. */
export function rankInQueue(isForced: boolean, queueOrder: number): DownloadRank {
  return { isStalled: false, order: [Number(!isForced), queueOrder] }
}

export class SpaceRanking {
  private last: (SpaceSample & { readonly atMs: number }) | undefined
  private idleMs = 0
  /** How long the download has had space and a source, without data. */
  private silentMs = 0
  /** When its sources last proved silent, or null if data has arrived since. */
  private silentAtMs: number | null = null

  /** Takes a sample. Call it every few seconds. */
  rank(nowMs: number, sample: SpaceSample): DownloadRank {
    const { last } = this
    this.last = { ...sample, atMs: nowMs }
    if (last === undefined) this.idleMs = sample.hasPieces ? 0 : Infinity
    else if (sample.downloadedBytes > last.downloadedBytes) {
      this.idleMs = this.silentMs = 0
      this.silentAtMs = null
    } else {
      const gapMs = Math.min(Math.max(0, nowMs - last.atMs), MAX_SAMPLE_GAP_MS)
      this.idleMs += gapMs
      if (last.hasSource && sample.hasSpace) this.silentMs += gapMs
    }
    if (this.silentMs >= MAX_MS_WITH_SILENT_SOURCE) {
      this.silentMs = 0
      this.silentAtMs = nowMs
    }
    const { hasSource, isForced, queueOrder } = sample
    const place = rankInQueue(isForced, queueOrder)
    if (this.silentAtMs === null && (hasSource || this.idleMs < MAX_MS_WITHOUT_SOURCE)) return place
    // Downloads with silent sources take turns, because any of those may begin to send.
    return { isStalled: true, order: [Number(!hasSource), this.silentAtMs ?? 0, ...place.order] }
  }
}
