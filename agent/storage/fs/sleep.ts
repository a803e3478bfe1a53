// A cancellable sleep.

/**
 * Resolves to true after `ms`, or to false if `signal` aborts first. The timer does not keep the process
 * alive.
 */
export function sleepUnlessAborted(ms: number, signal: AbortSignal): Promise<boolean> {
  if (signal.aborted) return Promise.resolve(false)
  return new Promise((resolve) => {
    const onAbort = (): void => {
      clearTimeout(timer)
      resolve(false)
    }
    const timer = setTimeout(() => {
      signal.removeEventListener('abort', onAbort)
      resolve(true)
    }, ms).unref()
    signal.addEventListener('abort', onAbort, { once: true })
  })
}
