// Returns unused memory to the OS. glibc never releases free heap memory that lies below a live allocation,
// such as the roughly 25 MB left by V8's compiler and LevelDB's compactions. This module calls malloc_trim(3)
// asynchronously whenever the process has grown. It can also release zero-filled parts of a buffer.

import { madvise, mallocTrim, mallopt, pointerTo } from './libc.ts'

const RSS_CHECK_INTERVAL_MS = 10_000
/** Growth of the resident set since the last trim that triggers another one. */
const RSS_GROWTH_BEFORE_TRIM_BYTES = 2 * 1024 * 1024
/** Parameters of mallopt(3). */
const [M_TRIM_THRESHOLD, M_MMAP_THRESHOLD] = [-1, -3]
const LARGE_BLOCK_BYTES = 2 * 1024 * 1024

/**
 * Trims the heap periodically until the returned function is called. Does nothing if the C library lacks
 * malloc_trim.
 */
export function startMemoryTrimming(intervalMs = RSS_CHECK_INTERVAL_MS): () => void {
  // After a large block is freed, glibc raises both thresholds to its size, and then keeps that much free
  // memory at the end of each thread's heap, where malloc_trim does not release it. Fixed values prevent
  // that.
  mallopt?.(M_MMAP_THRESHOLD, LARGE_BLOCK_BYTES)
  mallopt?.(M_TRIM_THRESHOLD, LARGE_BLOCK_BYTES)
  let baselineBytes = 0
  const timer = setInterval(() => {
    const bytes = process.memoryUsage.rss()
    if (bytes < baselineBytes + RSS_GROWTH_BEFORE_TRIM_BYTES) baselineBytes = Math.min(baselineBytes, bytes)
    else mallocTrim?.async(0, () => (baselineBytes = process.memoryUsage.rss()))
  }, intervalMs).unref()
  return () => clearInterval(timer)
}

const MADV_DONTNEED = 4
/** Alignment of the ranges passed to madvise(2). It is a multiple of every supported page size. */
const PAGE_ALIGNMENT_BYTES = 64 * 1024

/**
 * Releases the physical memory of the whole pages in `zeros`, which must be zero-filled and not written
 * concurrently. They still read as zeros.
 */
export function releaseZeroPages(zeros: ArrayBufferView): void {
  const address = pointerTo(zeros)
  const from = Math.ceil(address / PAGE_ALIGNMENT_BYTES) * PAGE_ALIGNMENT_BYTES
  const to = Math.floor((address + zeros.byteLength) / PAGE_ALIGNMENT_BYTES) * PAGE_ALIGNMENT_BYTES
  if (to > from) madvise(from, to - from, MADV_DONTNEED)
}
