// Reads the CPU time and memory use of processes from /proc. On systems without /proc, the values are 0.

import { readdirSync, readFileSync } from 'node:fs'

const readFileOrEmpty = (path: string): string => {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}

/** Returns the CPU microseconds used by all live threads of the processes. schedstat reports nanoseconds. */
export function cpuMicroseconds(pids: readonly number[]): number {
  let nanoseconds = 0
  for (const pid of pids) {
    let threads: string[] = []
    try {
      threads = readdirSync(`/proc/${pid}/task`)
    } catch {}
    for (const thread of threads)
      nanoseconds += Number(readFileOrEmpty(`/proc/${pid}/task/${thread}/schedstat`).split(' ', 1)[0] ?? 0)
  }
  return nanoseconds / 1000
}

/** Returns the CPU microseconds used, by thread name. */
export function cpuByThread(pids: readonly number[]): Map<string, number> {
  const all = new Map<string, number>()
  for (const pid of pids) {
    let threads: string[] = []
    try {
      threads = readdirSync(`/proc/${pid}/task`)
    } catch {}
    for (const thread of threads) {
      const name = readFileOrEmpty(`/proc/${pid}/task/${thread}/comm`).trim()
      const spent =
        Number(readFileOrEmpty(`/proc/${pid}/task/${thread}/schedstat`).split(' ', 1)[0] ?? 0) / 1000
      all.set(name, (all.get(name) ?? 0) + spent)
    }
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

/** Linux powercap (RAPL) energy counters per CPU package, in microjoules. They wrap around periodically. */
const ENERGY_COUNTER_PATHS = ['intel-rapl:0', 'intel-rapl:1'].map(
  (name) => `/sys/class/powercap/${name}/energy_uj`,
)

/** Returns the energy used by this machine's CPUs in joules, or NaN if there is no readable counter. */
export function readCpuJoules(): number {
  const all = ENERGY_COUNTER_PATHS.map(readFileOrEmpty).filter((text) => text !== '')
  return all.length === 0 ? Number.NaN : all.reduce((sum, text) => sum + Number(text), 0) / 1e6
}

/** Clock ticks per second in /proc/PID/stat. It is 100 on every Linux platform that Node.js supports. */
const CLOCK_TICKS_PER_SECOND = 100

/** Returns the CPU seconds used by a process, including threads that have exited. The resolution is 10 ms. */
export function processCpuSeconds(pid: number): number {
  const fields = readFileOrEmpty(`/proc/${pid}/stat`).split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11] ?? 0) + Number(fields[12] ?? 0)) / CLOCK_TICKS_PER_SECOND
}

/** Returns a process's resident anonymous (not file-backed) memory, in bytes. */
export const anonymousBytes = (pid: number): number =>
  Number(/RssAnon:\s+(\d+)/.exec(readFileOrEmpty(`/proc/${pid}/status`))?.[1] ?? 0) * 1024

/** Returns the hypervisor's steal time in milliseconds, summed over all cores. */
export const cpuStealMs = (): number =>
  (Number(readFileOrEmpty('/proc/stat').split(/\s+/)[8] ?? 0) * 1000) / CLOCK_TICKS_PER_SECOND
