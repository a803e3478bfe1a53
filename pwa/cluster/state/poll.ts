// Repeats a call while the web UI is visible.

import { signal } from '@preact/signals'
import { useEffect, useState } from 'preact/hooks'

const REFRESH_INTERVAL_MS = 2000

/** The number of changes that this page has requested. Each one refreshes the polled values. */
export const changeCount = signal(0)

/**
 * Calls `poll` now and `intervalMs` after each call has ended, except while the tab is hidden. Returns a
 * function that stops this. Both that and hiding the tab abort `signal`.
 */
export function pollWhileVisible(intervalMs: number, poll: (signal: AbortSignal) => unknown): () => void {
  const end = new AbortController()
  const repeat = async (): Promise<void> => {
    if (end.signal.aborted) return
    // Over HTTP/1.1, all tabs share six connections, so a hidden one must not keep a stream open.
    const call = new AbortController()
    document.addEventListener('visibilitychange', () => call.abort(), { signal: call.signal })
    if (!document.hidden) await poll(AbortSignal.any([end.signal, call.signal]))
    call.abort()
    setTimeout(repeat, intervalMs)
  }
  void repeat()
  return () => end.abort()
}

/** Returns the last value that `read` has produced, and the error if a later call has failed. */
export function usePolled<T>(read: (signal: AbortSignal) => Promise<T>, inputs: readonly unknown[]) {
  const [result, setResult] = useState<{ value?: T; error?: Error }>({})
  useEffect(
    () =>
      pollWhileVisible(REFRESH_INTERVAL_MS, (signal) =>
        read(signal).then(
          (value) => signal.aborted || setResult({ value }),
          (error: Error) => signal.aborted || setResult((last) => ({ ...last, error })),
        ),
      ),
    [...inputs, changeCount.value],
  )
  return { ...result, setValue: (value: T) => setResult({ value }) }
}
