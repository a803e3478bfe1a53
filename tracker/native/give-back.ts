// Memory that was freed goes back to the system (malloc_trim(3)). The GNU C library keeps for good what lies
// below something in use: what V8 needed to compile and LevelDB to merge, some 25 MB. Refuses: to hold up the
// calling thread, and to look while the process does not grow. So do parts of a buffer that nobody needs.

import { addressOf, madvise, mallocTrim } from './libc.ts'

const LOOK_MS = 10_000
/** Growth since the last time from which on it is worth it. */
const GROWN_BYTES = 2 * 1024 * 1024

/** Until the returned function is called. Does nothing with a C library that has no such call. */
export function giveBackMemory(lookMs = LOOK_MS): () => void {
  let leastBytes = 0
  const timer = setInterval(() => {
    const bytes = process.memoryUsage.rss()
    if (bytes < leastBytes + GROWN_BYTES) leastBytes = Math.min(leastBytes, bytes)
    else mallocTrim?.async(0, () => (leastBytes = process.memoryUsage.rss()))
  }, lookMs).unref()
  return () => clearInterval(timer)
}

const MADV_DONTNEED = 4
/** A multiple of every size of page. */
const PAGE_BYTES = 64 * 1024

/** The whole pages of `zeros`, which nobody writes meanwhile, take no memory any more and read as before. */
export function giveBackZeros(zeros: ArrayBufferView): void {
  const address = addressOf(zeros)
  const from = Math.ceil(address / PAGE_BYTES) * PAGE_BYTES
  const to = Math.floor((address + zeros.byteLength) / PAGE_BYTES) * PAGE_BYTES
  if (to > from) madvise(from, to - from, MADV_DONTNEED)
}
