// Tests what counts as a gap and as being served.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Join, measureService } from './service.ts'

/** Measures one join per second, from time 0: `+` is acknowledged after 100 ms, and `-` has failed. */
function measure(outcomes: string) {
  const joins = [...outcomes].map((outcome, i): Join => {
    const sentMs = 1000 * i
    return outcome === '+' ? { sentMs, acknowledgedMs: sentMs + 100 } : { sentMs, hasFailed: true }
  })
  const service = measureService(joins, 0, 1000 * outcomes.length)
  return [service.longestGapMs, service.servedAfterMs, service.isServedAtEnd, service.failedJoins]
}

test('counts a gap at the start, in the middle and at the end', () => {
  assert.deepEqual(measure('--++++'), [2100, 2100, true, 2])
  assert.deepEqual(measure('++++---++++'), [4000, 100, true, 3])
  assert.deepEqual(measure('++++--'), [2900, 100, false, 2])
})

test('does not count occasional successes as being served', () => {
  assert.deepEqual(measure('+-++-+++-+'), [2000, Infinity, false, 3])
})
