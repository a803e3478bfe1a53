// Computes from the outcomes of joins how well one replica has served. It has no clock or I/O.

/** A replica is served once all its joins have succeeded for this long. Occasional successes do not count. */
const STEADY_MS = 3000
/** A replica is no longer served if it has acknowledged no join for this long. */
const MAX_SILENCE_MS = 1000

/** A join that has neither failed nor been acknowledged is still in flight. */
export type Join = { readonly sentMs: number; acknowledgedMs?: number; hasFailed?: boolean }

export type Service = {
  /** The longest time without an acknowledged join. */
  readonly longestGapMs: number
  /** The time until the replica was first served, or Infinity if it never was. */
  readonly servedAfterMs: number
  readonly isServedAtEnd: boolean
  readonly sentJoins: number
  readonly failedJoins: number
}

/** Returns the service from `fromMs` to `toMs`. `allJoins` must be in the order in which they were sent. */
export function measureService(allJoins: readonly Join[], fromMs: number, toMs: number): Service {
  const joins = allJoins.filter(({ sentMs }) => sentMs >= fromMs && sentMs <= toMs)
  const acknowledgments = allJoins
    .map(({ acknowledgedMs = Infinity }) => acknowledgedMs)
    .filter((atMs) => atMs >= fromMs && atMs <= toMs)
    .sort((a, b) => a - b)
  const gaps = [...acknowledgments, toMs].map((atMs, i) => atMs - (acknowledgments[i - 1] ?? fromMs))
  const steadyRuns = runsOfSuccesses(joins).filter((run) => run.at(-1)!.sentMs - run[0]!.sentMs >= STEADY_MS)
  return {
    longestGapMs: gaps.reduce((a, b) => Math.max(a, b)),
    servedAfterMs: (steadyRuns[0]?.[0]?.acknowledgedMs ?? Infinity) - fromMs,
    isServedAtEnd: toMs - (steadyRuns.at(-1)?.at(-1)?.acknowledgedMs ?? -Infinity) <= MAX_SILENCE_MS,
    sentJoins: joins.length,
    failedJoins: joins.filter(({ hasFailed }) => hasFailed).length,
  }
}

function runsOfSuccesses(joins: readonly Join[]): Join[][] {
  const runs: Join[][] = [[]]
  for (const join of joins)
    if (join.acknowledgedMs === undefined) runs.push([])
    else runs.at(-1)!.push(join)
  return runs.filter((run) => run.length > 0)
}
