// Reads the CPU time and memory use of processes from /proc. Without /proc, the values are 0.

import { readdirSync, readFileSync } from 'node:fs'

export function readFileOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}

/** Returns the /proc directories of all live threads of the processes. */
function threadPaths(pids: readonly number[]): string[] {
  return pids.flatMap((pid) => {
    try {
      return readdirSync(`/proc/${pid}/task`).map((thread) => `/proc/${pid}/task/${thread}`)
    } catch {
      return []
    }
  })
}

/** schedstat reports nanoseconds. */
function threadMicroseconds(path: string): number {
  return Number(readFileOrEmpty(`${path}/schedstat`).split(' ', 1)[0]) / 1000
}

/** Returns the CPU microseconds used by all live threads of the processes. */
export function cpuMicroseconds(pids: readonly number[]): number {
  return threadPaths(pids).reduce((sum, path) => sum + threadMicroseconds(path), 0)
}

/** Returns the CPU microseconds used, by thread name. */
export function cpuByThread(pids: readonly number[]): Map<string, number> {
  const all = new Map<string, number>()
  for (const path of threadPaths(pids)) {
    const name = readFileOrEmpty(`${path}/comm`).trim()
    all.set(name, (all.get(name) ?? 0) + threadMicroseconds(path))
  }
  return all
}

/** Returns the total resident memory of the processes, in bytes. */
export function residentBytes(pids: readonly number[]): number {
  let bytes = 0
  for (const pid of pids)
    bytes += Number(/VmRSS:\s+(\d+)/.exec(readFileOrEmpty(`/proc/${pid}/status`))?.[1] ?? 0) * 1024
  return bytes
}
