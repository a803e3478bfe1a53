// Measures and waits for the idleness of processes.

import { setTimeout as sleep } from 'node:timers/promises'
import { cpuMicroseconds } from '../stats/process-cost.ts'

const IDLE_CPU_PERCENT = 10
const IDLE_POLLS = 2
const MAX_POLLS = 40

/** Returns the CPU use of the processes over the next `durationMs`, in percent of one core. */
export async function measureCpuPercent(pids: readonly number[], durationMs: number): Promise<number> {
  const before = cpuMicroseconds(pids)
  await sleep(durationMs)
  return (cpuMicroseconds(pids) - before) / durationMs / 10
}

/** Waits until the processes have been idle for `IDLE_POLLS` polls in a row, or for `MAX_POLLS` polls. */
export async function waitUntilIdle(pids: readonly number[], pollMs: number): Promise<void> {
  for (let polls = 0, idle = 0; polls < MAX_POLLS && idle < IDLE_POLLS; polls++)
    idle = (await measureCpuPercent(pids, pollMs)) < IDLE_CPU_PERCENT * pids.length ? idle + 1 : 0
}
