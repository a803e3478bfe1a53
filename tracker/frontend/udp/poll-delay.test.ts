// Tests when a worker delays its wake-up to coalesce requests, and when it must not.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { WakeupCoalescer } from './poll-delay.ts'

const DELAY_US = 200

/**
 * Simulates `ms` milliseconds with the given arrival rate and idle fraction. Returns the number of
 * milliseconds with coalescing.
 */
function simulateAndCountDelayedMs(
  coalescer: WakeupCoalescer,
  from: number,
  ms: number,
  perMs: (isCoalescing: boolean) => number,
  idle = 0.7,
): number {
  let coalescedMs = 0
  for (let now = from; now < from + ms; now++) {
    const isCoalescing = coalescer.nextDelayMicroseconds(now) > 0
    if (isCoalescing) coalescedMs++
    coalescer.recordDatagrams(perMs(isCoalescing))
    coalescer.recordSleep(idle)
  }
  return coalescedMs
}

test('delays polling for a steady stream of requests but not for sparse ones', () => {
  assert.ok(simulateAndCountDelayedMs(new WakeupCoalescer(DELAY_US), 0, 2000, () => 20) > 1800)
  assert.equal(
    simulateAndCountDelayedMs(new WakeupCoalescer(DELAY_US), 0, 2000, () => 1),
    0,
  )
  assert.equal(new WakeupCoalescer(DELAY_US).nextDelayMicroseconds(0), 0)
})

test('does not delay polling when the worker is busy', () => {
  assert.equal(
    simulateAndCountDelayedMs(new WakeupCoalescer(DELAY_US), 0, 2000, () => 200, 0.1),
    0,
  )
})

test('if clients wait for each response before sending again, polling is delayed less than 1.5 % of the time', () => {
  const coalescedMs = simulateAndCountDelayedMs(new WakeupCoalescer(DELAY_US), 0, 10_000, (isCoalescing) =>
    isCoalescing ? 5 : 30,
  )
  assert.ok(coalescedMs > 0 && coalescedMs < 150, `${coalescedMs} ms of 10,000`)
})

test('stops delaying polls after a burst of requests ends', () => {
  const coalescer = new WakeupCoalescer(DELAY_US)
  simulateAndCountDelayedMs(coalescer, 0, 500, () => 20)
  simulateAndCountDelayedMs(coalescer, 500, 300, () => 0, 1)
  assert.equal(
    simulateAndCountDelayedMs(coalescer, 800, 1000, () => 1),
    0,
  )
})

test('never delays polling if the configured delay is 0', () => {
  assert.equal(
    simulateAndCountDelayedMs(new WakeupCoalescer(0), 0, 1000, () => 20),
    0,
  )
})
