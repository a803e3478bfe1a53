// Long work is a generator that yields after each bounded step, so that its thread can serve in between.
// `runInSteps` (lib/runtime/steps.ts) runs the steps on an event loop. Steps are counted in records and not
// in time, so that log entries can also drive them, identically on every replica.

/** The number of records in one step, which takes about 10 ms. */
export const RECORDS_PER_STEP = 16_384

/** Tells a loop when to yield: `if (meter.isDue()) yield`. */
export class StepMeter {
  private records = 0
  private readonly recordsPerStep: number

  /** Work that log entries drive passes its own size, which no tuning may change. */
  constructor(recordsPerStep = RECORDS_PER_STEP) {
    this.recordsPerStep = recordsPerStep
  }

  /** Counts work that was done. Returns true if it completes a step. */
  isDue(records = 1): boolean {
    this.records += records
    if (this.records < this.recordsPerStep) return false
    this.records = 0
    return true
  }
}

/** Runs all steps without a pause, and returns their result. */
export function runAtOnce<T>(steps: Iterator<unknown, T>): T {
  for (;;) {
    const step = steps.next()
    if (step.done) return step.value
  }
}
