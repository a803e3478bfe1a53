// Measures how much of its capacity a replica uses, for the operator's autoscaler and the metrics. It
// separates serving clients, which more replicas share, from committing changes, which every replica repeats.

import { readFileSync } from 'node:fs'
import { mapValues } from '@skep/wire/objects.ts'

/** The time over which the utilization is averaged. */
const WINDOW_SECONDS = 10

/** Totals since the start. Times are in milliseconds. */
export type UsageSample = {
  readonly atMs: number
  readonly processCpuMs: number
  readonly replicaThreadCpuMs: number
  /**
   * For the main thread, the average TLS worker and each UDP worker, the time in which it had nothing to do.
   * A thread that is throttled or waits for a CPU in the middle of its work is not idle.
   */
  readonly idleMsByServingThread: readonly number[]
  readonly servedCount: number
  /** Requests that were shed, came too late or did not fit into a buffer or queue. */
  readonly droppedCount: number
}

/** Shares from 0 to 1. `Utilization` in cluster.proto describes them. */
export type Utilization = Record<'serving' | 'commits' | 'droppedShare', number>

export class UtilizationMeter {
  private readonly samples: UsageSample[] = []

  /** Call it once per second. */
  add(sample: UsageSample): void {
    if (this.samples.push(sample) > WINDOW_SECONDS + 1) this.samples.shift()
  }

  /** Returns undefined until the samples fill the window. `cpuLimit` is in cores, or Infinity. */
  utilization(cpuLimit: number): Utilization | undefined {
    const last = this.samples[WINDOW_SECONDS]
    return last && utilizationBetween(this.samples[0]!, last, cpuLimit)
  }
}

function utilizationBetween(first: UsageSample, last: UsageSample, cpuLimit: number): Utilization {
  const rise = (total: Exclude<keyof UsageSample, 'idleMsByServingThread'>) => last[total] - first[total]
  const elapsedMs = rise('atMs')
  const leastIdleMs = Math.min(
    ...last.idleMsByServingThread.map((ms, i) => ms - first.idleMsByServingThread[i]!),
  )
  const commitCpuMs = rise('replicaThreadCpuMs')
  // Under a limit of 0.2 cores, a thread is idle for 80% of the time until just before it is throttled.
  const shareOfLimit = (rise('processCpuMs') - commitCpuMs) / Math.max(1, cpuLimit * elapsedMs - commitCpuMs)
  const shares = {
    serving: Math.max(1 - leastIdleMs / elapsedMs, shareOfLimit),
    commits: commitCpuMs / (Math.min(1, cpuLimit) * elapsedMs),
    droppedShare: rise('droppedCount') / (rise('droppedCount') + rise('servedCount') || 1),
  }
  return mapValues(shares, (share) => Math.min(1, Math.max(0, share)))
}

/** Returns the CPU limit of this process's cgroup (v2 or v1) in cores, or Infinity if there is none. */
export function readCpuLimit(read: (path: string) => string = readOrEmpty): number {
  const cgroups = read('/proc/self/cgroup')
  const cgroup = /^0::(\/.*)$/m.exec(cgroups)?.[1] ?? ''
  const v1Cgroup = /[:,]cpu(?:,\w+)*:(\/.*)$/m.exec(cgroups)?.[1] ?? ''
  const readV1 = (name: string) =>
    read(`/sys/fs/cgroup/cpu${v1Cgroup}/${name}`) || read(`/sys/fs/cgroup/cpu/${name}`)
  const [quota, period] = (
    read(`/sys/fs/cgroup${cgroup}/cpu.max`) ||
    read('/sys/fs/cgroup/cpu.max') ||
    `${readV1('cpu.cfs_quota_us')} ${readV1('cpu.cfs_period_us')}`
  ).split(' ')
  // Without a limit, the quota is "max" or -1.
  const cores = Number(quota) / Number(period)
  return cores > 0 ? cores : Number.POSITIVE_INFINITY
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
