// Tests that only lasting saturation of a UDP worker causes a warning.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SaturationWarning } from './saturation.ts'

test('names --udp-workers while a worker is saturated, but not after a pause', () => {
  const warning = new SaturationWarning()
  let [idleMs, nowMs] = [0, 0]
  const run = (samples: number, sampleMs: number, idleShare: number): string[] => {
    for (let i = 0; i < samples; i++) {
      idleMs += sampleMs * idleShare
      nowMs += sampleMs
      warning.update([idleMs], nowMs)
    }
    return warning.warnings(4)
  }
  assert.deepEqual(run(10, 1000, 0.3), [])
  assert.deepEqual(run(1, 60_000, 0), [])
  assert.deepEqual(run(5, 1000, 0.02), ['a UDP worker is saturated; raise --udp-workers, which is 1'])
  assert.match(warning.warnings(1)[0]!, /add cores and raise/)
  assert.deepEqual(run(1, 1000, 0.5), [])
})
