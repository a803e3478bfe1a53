// Reads the CPU time, memory use and disk writes of processes from /proc. Without /proc, the values are 0.

import { readdirSync, readFileSync } from 'node:fs'

function readFileOrEmpty(path: string): string {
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

/** Returns the number of bytes that the processes have written to disks, in whole pages. */
export function writtenBytes(pids: readonly number[]): number {
  return pids.reduce(
    (sum, pid) => sum + Number(/^write_bytes: (\d+)/m.exec(readFileOrEmpty(`/proc/${pid}/io`))?.[1] ?? 0),
    0,
  )
}

/** Clock ticks per second in /proc/PID/stat. It is 100 on every Linux platform that Node.js supports. */
const CLOCK_TICKS_PER_SECOND = 100

/** Returns the CPU seconds used by a process, including threads that have exited. The resolution is 10 ms. */
export function processCpuSeconds(pid: number): number {
  const fields = readFileOrEmpty(`/proc/${pid}/stat`).split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11] ?? 0) + Number(fields[12] ?? 0)) / CLOCK_TICKS_PER_SECOND
}

/** Returns a process's resident anonymous (not file-backed) memory, in bytes. */
export function anonymousBytes(pid: number): number {
  return Number(/RssAnon:\s+(\d+)/.exec(readFileOrEmpty(`/proc/${pid}/status`))?.[1] ?? 0) * 1024
}

/** Returns the highest resident memory that a process has had, in bytes. */
export function peakResidentBytes(pid: number): number {
  return Number(/VmHWM:\s+(\d+)/.exec(readFileOrEmpty(`/proc/${pid}/status`))?.[1] ?? 0) * 1024
}

/** Returns the hypervisor's steal time in milliseconds, summed over all cores. */
export function cpuStealMs(): number {
  return (Number(readFileOrEmpty('/proc/stat').split(/\s+/)[8] ?? 0) * 1000) / CLOCK_TICKS_PER_SECOND
}
