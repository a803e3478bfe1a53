// Limits how many asynchronous tasks run at once.

/** Runs a task as soon as a slot is free, and returns its result. Waiting tasks start in order. */
export type ConcurrencyLimit = <T>(task: () => Promise<T>) => Promise<T>

export function limitConcurrency(max: number): ConcurrencyLimit {
  const waiting: (() => void)[] = []
  let running = 0
  return async (task) => {
    await (running < max ? running++ : new Promise<void>((start) => waiting.push(start)))
    try {
      return await task()
    } finally {
      const next = waiting.shift()
      if (next === undefined) running--
      else next()
    }
  }
}
