// Tests how the linger time adapts to the duration of commit cycles.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Linger } from './linger.ts'

function lingerAfterCycles(linger: Linger, cycles: number, ms: number): number {
  for (let i = 0; i < cycles; i++) linger.recordProposeAndWriteTime(ms)
  return linger.lingerMs
}

test('the linger time is three times the average write duration, clamped to 1 to 4 times the minimum', () => {
  const linger = new Linger()
  assert.equal(linger.lingerMs, 2)
  assert.equal(lingerAfterCycles(linger, 100, 0.3), 2)
  assert.ok(Math.abs(lingerAfterCycles(linger, 100, 1.5) - 4.5) < 0.01)
  assert.equal(lingerAfterCycles(linger, 100, 300), 8)
  assert.equal(lingerAfterCycles(linger, 200, 0.3), 2)
})

test('a single slow write does not increase the time for which changes accumulate', () => {
  const linger = new Linger()
  lingerAfterCycles(linger, 50, 0.2)
  assert.equal(lingerAfterCycles(linger, 1, 3), 2)
})
