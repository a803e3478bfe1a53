// Tests that periodic tasks share their wake-ups, and keep their own periods.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { repeatEvery } from './periodic.ts'

test('tasks that start at different times run at the same ticks, until each is stopped', (t) => {
  t.mock.timers.enable({ apis: ['setInterval', 'Date'] })
  const runs: string[] = []
  const start = (name: string, periodMs: number) =>
    repeatEvery(periodMs, () => runs.push(`${name} ${Date.now()}`))
  const advance = (ms: number): void => {
    for (let i = 0; i < ms; i += 100) t.mock.timers.tick(100)
  }
  const stopFast = start('fast', 1000)
  advance(300)
  const stopSlow = start('slow', 2000)
  advance(2000)
  stopFast()
  advance(2000)
  stopSlow()
  const stopLate = start('late', 1000)
  stopSlow()
  advance(1000)
  stopLate()
  advance(2000)
  assert.deepEqual(runs, ['fast 1000', 'fast 2000', 'slow 2000', 'slow 4000', 'late 5300'])
})
