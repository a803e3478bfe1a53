// Runs a long computation without blocking its thread.

import { setImmediate } from 'node:timers/promises'

/** Runs a generator to its end and resolves with its result. The event loop runs at each `yield`. */
export async function runInSteps<T>(steps: Generator<void, T>): Promise<T> {
  for (; ; await setImmediate()) {
    const step = steps.next()
    if (step.done) return step.value
  }
}
