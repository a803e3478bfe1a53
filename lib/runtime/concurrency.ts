// Limits, orders and delays asynchronous tasks.

import { setImmediate, setTimeout as sleep } from 'node:timers/promises'

/**
 * Runs a task as soon as a slot is free, and returns its result. Waiting tasks start in order. A task takes
 * `slots` slots, one by default, even if fewer are free.
 */
export type ConcurrencyLimit = <T>(task: () => Promise<T>, slots?: number) => Promise<T>

export function limitConcurrency(max: number): ConcurrencyLimit {
  const waiting: { readonly slots: number; readonly start: () => void }[] = []
  let taken = 0
  return async (task, slots = 1) => {
    await (taken < max ? (taken += slots) : new Promise<void>((start) => waiting.push({ slots, start })))
    try {
      return await task()
    } finally {
      taken -= slots
      while (taken < max && waiting.length > 0) {
        const next = waiting.shift()!
        taken += next.slots
        next.start()
      }
    }
  }
}

/** Like `limitConcurrency`, but a task that runs for over `maxTurnMs` continues without its slot. */
export function limitConcurrencyUnlessSlow(max: number, maxTurnMs: number): ConcurrencyLimit {
  const limit = limitConcurrency(max)
  return (task, slots) =>
    new Promise((resolve, reject) => {
      void limit(() => awaitOrTimeOut(maxTurnMs, Promise.try(task).then(resolve, reject)), slots)
    })
}

/** Maximum number of concurrent calls of `mapConcurrently`. It suits file system calls. */
const CONCURRENT_CALLS = 16

/** Returns the result of `work` for each item, and runs a few calls at a time. */
export async function mapConcurrently<T, R>(items: readonly T[], work: (item: T) => R) {
  const results: Awaited<R>[] = new Array(items.length)
  const queue = items.entries()
  const run = async (): Promise<void> => {
    for (const [i, item] of queue) results[i] = await work(item)
  }
  await Promise.all(Array.from({ length: Math.min(items.length, CONCURRENT_CALLS) }, run))
  return results
}

/**
 * Returns a function whose calls with equal arguments in one turn of the event loop share one call of `work`.
 * That call starts after all of them, so no caller gets an outdated result. They continue in their order.
 */
export function shareCalls<A extends unknown[], R>(work: (...args: A) => Promise<R>): typeof work {
  let waiting: Map<string, Promise<R>> | undefined
  return (...args) => {
    const calls = (waiting ??= new Map())
    return calls.getOrInsertComputed(JSON.stringify(args), async () => {
      await setImmediate()
      if (waiting === calls) waiting = undefined
      return await work(...args)
    })
  }
}

/**
 * Collects items into batches, which run within a limit. A batch takes items until it starts or is full, so
 * batches are small while there is little work, and grow with the backlog.
 */
export class BatchQueue<Item, Result> {
  private readonly limit: ConcurrencyLimit
  private readonly runBatch: (items: Item[], fill: number) => Promise<Result[]>
  /** The batch that still takes items. */
  private last: { readonly items: Item[]; fill: number; readonly results: Promise<Result[]> } | null = null

  /** `runBatch` returns a result for each item. `fill` is the sum of theirs. */
  constructor(limit: ConcurrencyLimit, runBatch: (items: Item[], fill: number) => Promise<Result[]>) {
    this.limit = limit
    this.runBatch = runBatch
  }

  /** Returns the result of an item that takes the fraction `fill` of a batch. Rejects if its batch does. */
  async add(item: Item, fill: number): Promise<Result> {
    if (this.last === null || this.last.fill + fill > 1) {
      const results = this.limit(async () => {
        await setImmediate()
        if (this.last === batch) this.last = null
        return await this.runBatch(batch.items, batch.fill)
      })
      const batch: NonNullable<typeof this.last> = { items: [], fill: 0, results }
      this.last = batch
    }
    this.last.fill += fill
    const index = this.last.items.push(item) - 1
    return (await this.last.results)[index]!
  }
}

/** One queue of tasks per key. */
export class TaskQueues<K> {
  /** For each key with unfinished tasks, a promise that resolves when they have ended. */
  readonly pending = new Map<K, Promise<void>>()

  /** Runs `work` after all earlier work under the same `key` has ended. */
  run<T>(key: K, work: () => Promise<T>): Promise<T> {
    const done = (this.pending.get(key) ?? Promise.resolve()).then(work)
    const release = (): void => {
      if (this.pending.get(key) === settled) this.pending.delete(key)
    }
    const settled = done.then(release, release)
    this.pending.set(key, settled)
    return done
  }
}

/**
 * Resolves to true after `ms`, or to false if `signal` aborts first. The timer does not keep the process
 * alive.
 */
export function sleepUnlessAborted(ms: number, signal: AbortSignal): Promise<boolean> {
  return sleep(ms, true, { signal, ref: false }).catch(() => false)
}

/** Resolves to the promise's value, or to undefined after `ms` milliseconds. */
export function awaitOrTimeOut<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  const timeout = Promise.withResolvers<undefined>()
  const timer = setTimeout(() => timeout.resolve(undefined), ms)
  return Promise.race([promise, timeout.promise]).finally(() => clearTimeout(timer))
}

/**
 * Runs `work` one call at a time. All callers that arrive during a call share the next one, so no caller gets
 * a result that was read before it asked.
 */
export function shareNextCall<T>(work: () => Promise<T>): typeof work {
  let idle: Promise<unknown> = Promise.resolve()
  let next: Promise<T> | null = null
  return () => {
    if (next !== null) return next
    next = idle.then(() => {
      next = null
      return work()
    })
    idle = next.catch(() => {})
    return next
  }
}
