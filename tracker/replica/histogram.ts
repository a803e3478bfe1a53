// Duration histogram with fixed buckets, so that the histograms of several members can be summed.

/** Upper bounds of the buckets. A final bucket holds everything above them. */
const BUCKET_BOUNDS_MS = [
  0.1, 0.2, 0.3, 0.5, 0.75, 1, 1.5, 2, 3, 5, 7.5, 10, 20, 50, 100, 250, 500, 1000, 5000,
] as const

export type DurationHistogram = {
  /** One count per bound in `BUCKET_BOUNDS_MS`, plus the overflow bucket. */
  readonly counts: number[]
  sumMs: number
  count: number
  maxMs: number
}

export const newDurationHistogram = (): DurationHistogram => ({
  counts: new Array<number>(BUCKET_BOUNDS_MS.length + 1).fill(0),
  sumMs: 0,
  count: 0,
  maxMs: 0,
})

export const observeDuration = (h: DurationHistogram, ms: number): void => {
  let i = 0
  while (i < BUCKET_BOUNDS_MS.length && ms > BUCKET_BOUNDS_MS[i]!) i++
  h.counts[i]!++
  h.count++
  h.sumMs += ms
  if (ms > h.maxMs) h.maxMs = ms
}
