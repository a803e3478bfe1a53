// Tests the utilization figures with constant loads, and the reading of the CPU limit.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readCpuLimit, UtilizationMeter } from './utilization.ts'

/** Measures a constant load, whose times are in milliseconds per second. */
function utilizationOf(
  { cpu = 0, commitCpu = 0, idle = [1000], served = 0, dropped = 0, seconds = 30 },
  cpuLimit = Number.POSITIVE_INFINITY,
) {
  const meter = new UtilizationMeter()
  for (let s = 1; s <= seconds; s++)
    meter.add({
      atMs: s * 1000,
      processCpuMs: s * cpu,
      replicaThreadCpuMs: s * commitCpu,
      idleMsByServingThread: idle.map((ms) => s * ms),
      servedCount: s * served,
      droppedCount: s * dropped,
    })
  return meter.utilization(cpuLimit)
}

test('reports nothing until it has measured for ten seconds', () => {
  assert.equal(utilizationOf({ seconds: 10 }), undefined)
  assert.deepEqual(utilizationOf({ seconds: 11 }), { serving: 0, commits: 0, droppedShare: 0 })
})

test('the busiest serving thread counts, also if it gets little CPU time', () => {
  assert.equal(utilizationOf({ cpu: 100, idle: [1000, 250, 900] })?.serving, 0.75)
})

test('under a CPU limit, serving is measured against the part of the limit that commits leave', () => {
  assert.deepEqual(utilizationOf({ cpu: 200, commitCpu: 50, idle: [850] }, 0.25), {
    serving: 0.75,
    commits: 0.2,
    droppedShare: 0,
  })
})

test('commits can use only one core, whatever the limit', () => {
  assert.equal(utilizationOf({ cpu: 900, commitCpu: 900 }, 4)?.commits, 0.9)
})

test('dropped requests are a share of all requests', () => {
  assert.equal(utilizationOf({ served: 75, dropped: 25 })?.droppedShare, 0.25)
})

test('reads the CPU limit of cgroup v2 and v1', () => {
  const limitWith = (files: Record<string, string>) =>
    readCpuLimit((path) => files[path.replace('/sys/fs/cgroup/', '')] ?? '')
  const period = { 'cpu/cpu.cfs_period_us': '100000\n' }
  assert.equal(limitWith({ 'cpu.max': '25000 100000\n' }), 0.25)
  assert.equal(limitWith({ '/proc/self/cgroup': '0::/skep\n', 'skep/cpu.max': '200000 100000\n' }), 2)
  assert.equal(limitWith({ ...period, 'cpu/cpu.cfs_quota_us': '50000\n' }), 0.5)
  const ownGroup = { 'cpu/skep/cpu.cfs_quota_us': '20000\n', 'cpu/cpu.cfs_quota_us': '-1\n' }
  assert.equal(
    limitWith({ ...period, ...ownGroup, '/proc/self/cgroup': '3:cpuset:/\n2:cpu,cpuacct:/skep\n' }),
    0.2,
  )
  for (const files of [{}, { 'cpu.max': 'max 100000\n' }, { ...period, 'cpu/cpu.cfs_quota_us': '-1\n' }])
    assert.equal(limitWith(files), Number.POSITIVE_INFINITY)
})
