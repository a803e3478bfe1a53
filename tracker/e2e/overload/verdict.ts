// Decides from repeated runs whether a replica's rate of successes has recovered from a fault.
//
// One run is not enough. Under the CPU limit, a burst of V8's compiler or collector takes up to half of a
// second's budget, so the rate varies by more than the loss that the suite must notice.

const MIN_RATE_RATIO = 0.9
/** Chance does not explain a run below this, so other runs cannot make up for it. */
const COLLAPSE_RATIO = 0.5
const MAX_RUN_COUNT = 20
/** By how much the first run must exceed the minimum to be the last. It shrinks to 0 for the last run. */
const FIRST_RUN_MARGIN = 0.3

/** One run's successes per second: before the fault, and in each of several windows after it. */
export type Rates = { readonly before: number; readonly after: readonly number[] }

/** Returns each window's rate as a share of the rate before, over all runs together. */
export function ratiosOf(runs: readonly Rates[]): number[] {
  const total = (rateOf: (run: Rates) => number): number => runs.reduce((sum, run) => sum + rateOf(run), 0)
  return (runs[0]?.after ?? []).map((_, i) => total((run) => run.after[i]!) / total((run) => run.before))
}

/** Returns whether the rate is back in some window, or `undecided` if that takes another run to tell. */
export function verdictOf(runs: readonly Rates[]): 'recovered' | 'not recovered' | 'undecided' {
  if (runs.some(({ before, after }) => Math.max(...after) < COLLAPSE_RATIO * before)) return 'not recovered'
  // Other cases may need more runs. Only a collapse in those changes the verdict.
  if (runs.some((_, i) => showsRecovery(runs.slice(0, i + 1)))) return 'recovered'
  return runs.length < MAX_RUN_COUNT ? 'undecided' : 'not recovered'
}

function showsRecovery(runs: readonly Rates[]): boolean {
  // The standard error of a mean falls with the square root of the number of runs.
  const [error, lastError] = [runs.length ** -0.5, MAX_RUN_COUNT ** -0.5]
  const margin = (FIRST_RUN_MARGIN * (error - lastError)) / (1 - lastError)
  return ratiosOf(runs).some((ratio) => ratio >= MIN_RATE_RATIO + margin)
}
