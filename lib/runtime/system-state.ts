// Readings of the system that need a file descriptor. Node.js throws if none is free, which would end a
// server from a timer. These functions return their previous result instead.

import os from 'node:os'

function withPreviousResult<T>(read: () => T, result: T): () => T {
  return () => {
    try {
      result = read()
    } catch {
      // The next call tries again.
    }
    return result
  }
}

/** Returns the addresses of each network interface that is up, like `os.networkInterfaces`. */
export const networkInterfaces = withPreviousResult(os.networkInterfaces, {})

/** Returns the resident set size of this process. */
export const residentBytes = withPreviousResult(process.memoryUsage.rss, 0)

/** Returns the used size of this thread's JavaScript heap. */
export const usedHeapBytes = withPreviousResult(() => process.memoryUsage().heapUsed, 0)
