// Returns unused memory to the OS. glibc never releases free heap memory that lies below a live allocation,
// such as the roughly 25 MB left by V8's compiler and LevelDB's compactions. This module calls malloc_trim(3)
// asynchronously whenever the process has grown.

import { setHeapThresholds, trimHeap } from '@skep/native/memory.ts'
import { repeatEvery } from '@skep/runtime/periodic.ts'
import { residentBytes } from '@skep/runtime/system-state.ts'
import { MAIN_THREAD_PERIODS_MS } from './timers.ts'

/** Growth of the resident set since the last trim that triggers another one. */
const RSS_GROWTH_BEFORE_TRIM_BYTES = 2 * 1024 * 1024
const LARGE_BLOCK_BYTES = 2 * 1024 * 1024

/**
 * Trims the heap periodically until the returned function is called. Does nothing if the C library lacks
 * malloc_trim.
 */
export function startMemoryTrimming(intervalMs: number = MAIN_THREAD_PERIODS_MS.heapTrim): () => void {
  // After a large block is freed, glibc raises both thresholds to its size, and then keeps that much free
  // memory at the end of each thread's heap, where malloc_trim does not release it. Fixed values prevent
  // that.
  setHeapThresholds(LARGE_BLOCK_BYTES)
  let baselineBytes = 0
  return repeatEvery(intervalMs, () => {
    const bytes = residentBytes()
    if (bytes < baselineBytes + RSS_GROWTH_BEFORE_TRIM_BYTES) baselineBytes = Math.min(baselineBytes, bytes)
    else void trimHeap().then(() => (baselineBytes = residentBytes()))
  })
}
