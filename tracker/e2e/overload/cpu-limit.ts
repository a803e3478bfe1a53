// Limits the CPU of a process with a cgroup of its own, as Kubernetes does for a pod. It needs root.

import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const PERIOD_US = 100_000
const IS_V1 = existsSync('/sys/fs/cgroup/cpu/cpu.cfs_quota_us')
const ROOT = IS_V1 ? '/sys/fs/cgroup/cpu' : '/sys/fs/cgroup'

export class CpuLimit implements Disposable {
  private readonly group: string
  private readonly pid: number

  constructor(pid: number, cores: number) {
    this.pid = pid
    this.group = join(ROOT, `skep-overload-${pid}`)
    mkdirSync(this.group)
    const quotaUs = Math.round(cores * PERIOD_US)
    if (IS_V1) writeFileSync(join(this.group, 'cpu.cfs_quota_us'), String(quotaUs))
    else writeFileSync(join(this.group, 'cpu.max'), `${quotaUs} ${PERIOD_US}`)
    writeFileSync(join(this.group, 'cgroup.procs'), String(pid))
  }

  /** Returns the share of the periods so far in which the process used up its limit. */
  throttledShare(): number {
    const stat = readFileSync(join(this.group, 'cpu.stat'), 'utf8')
    const count = (name: string) => Number(new RegExp(`^${name} (\\d+)`, 'm').exec(stat)![1])
    return count('nr_throttled') / count('nr_periods')
  }

  [Symbol.dispose](): void {
    if (existsSync(`/proc/${this.pid}`)) writeFileSync(join(ROOT, 'cgroup.procs'), String(this.pid))
    rmdirSync(this.group)
  }
}
