// What a server spent: CPU time of all threads and resident memory, read from /proc.
// Refuses: systems without /proc (zeros, `known` is false).

import { existsSync, readdirSync, readFileSync } from 'node:fs'

export const known = existsSync('/proc/self/schedstat')

const read = (path: string): string => {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}

/** Microseconds of CPU that all live threads of the processes have used (schedstat counts nanoseconds). */
export function cpuMicroseconds(pids: readonly number[]): number {
  let nanoseconds = 0
  for (const pid of pids) {
    let threads: string[] = []
    try {
      threads = readdirSync(`/proc/${pid}/task`)
    } catch {}
    for (const thread of threads)
      nanoseconds += Number(read(`/proc/${pid}/task/${thread}/schedstat`).split(' ', 1)[0] ?? 0)
  }
  return nanoseconds / 1000
}

/** Microseconds by thread name, for whoever looks for what costs. */
export function cpuByThread(pids: readonly number[]): Map<string, number> {
  const all = new Map<string, number>()
  for (const pid of pids) {
    let threads: string[] = []
    try {
      threads = readdirSync(`/proc/${pid}/task`)
    } catch {}
    for (const thread of threads) {
      const name = read(`/proc/${pid}/task/${thread}/comm`).trim()
      const spent = Number(read(`/proc/${pid}/task/${thread}/schedstat`).split(' ', 1)[0] ?? 0) / 1000
      all.set(name, (all.get(name) ?? 0) + spent)
    }
  }
  return all
}

/** Resident bytes of the processes. */
export function residentBytes(pids: readonly number[]): number {
  let bytes = 0
  for (const pid of pids) bytes += Number(/VmRSS:\s+(\d+)/.exec(read(`/proc/${pid}/status`))?.[1] ?? 0) * 1024
  return bytes
}

/** Counters of whole processors (Linux' powercap), microjoules; they begin anew now and then. */
const COUNTERS = ['intel-rapl:0', 'intel-rapl:1'].map((name) => `/sys/class/powercap/${name}/energy_uj`)

/** Joules that this machine's processors have used; NaN: it does not tell. */
export function joules(): number {
  const all = COUNTERS.map(read).filter((text) => text !== '')
  return all.length === 0 ? Number.NaN : all.reduce((sum, text) => sum + Number(text), 0) / 1e6
}

/** Ticks of /proc/PID/stat in a second, on every Linux that Node runs on. */
const TICKS = 100

/** Seconds of CPU that a process has used, threads that have ended included; to a hundredth. */
export function processSeconds(pid: number): number {
  const fields = read(`/proc/${pid}/stat`).split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11] ?? 0) + Number(fields[12] ?? 0)) / TICKS
}

/** Resident memory that no file stands behind. */
export const anonymousBytes = (pid: number): number =>
  Number(/RssAnon:\s+(\d+)/.exec(read(`/proc/${pid}/status`))?.[1] ?? 0) * 1024

/** Milliseconds in which the host of a virtual machine gave its cores to others, all cores together. */
export const stolenMs = (): number => (Number(read('/proc/stat').split(/\s+/)[8] ?? 0) * 1000) / TICKS
