// Returns the garbage of startup to the OS. V8 would keep it for minutes in a thread that allocates little.

/** Delay after which a thread is expected to have started, in milliseconds. */
const STARTUP_MS = 5000
const BUSY_CPU_US_PER_SECOND = 100_000

/**
 * Runs one full garbage collection in this thread five seconds from now, which also shrinks the heap. It is
 * postponed while the thread is busy, because it pauses the thread for some tens of milliseconds.
 */
export function collectGarbageAfterStartup(): void {
  setTimeout(() => {
    const since = process.threadCpuUsage()
    setTimeout(() => {
      const { user, system } = process.threadCpuUsage(since)
      if (user + system < BUSY_CPU_US_PER_SECOND) collectGarbage()
      else collectGarbageAfterStartup()
    }, 1000).unref()
  }, STARTUP_MS - 1000).unref()
}

function collectGarbage(): void {
  // An in-process session opens no port. Unlike `--expose-gc`, it needs no V8 flag, which would invalidate
  // the code cache of threads that start later.
  const session = new (process.getBuiltinModule('node:inspector').Session)()
  session.connect()
  // Disconnecting within the callback would deadlock.
  session.post('HeapProfiler.collectGarbage', () => setImmediate(() => session.disconnect()))
}
