// Tests when a worker delays its wake-up to coalesce requests, and when it must not.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { WakeupCoalescer } from './poll-delay.ts'

const DELAY_US = 200

/**
 * Simulates `ms` milliseconds with the given arrival rate and idle fraction. Returns the number of
 * milliseconds with coalescing.
 */
function play(
  gather: WakeupCoalescer,
  from: number,
  ms: number,
  perMs: (resting: boolean) => number,
  idle = 0.7,
): number {
  let rested = 0
  for (let now = from; now < from + ms; now++) {
    const resting = gather.rest(now) > 0
    if (resting) rested++
    gather.note(perMs(resting))
    gather.slept(idle)
  }
  return rested
}

test('coalesces a steady stream of requests but not sparse ones', () => {
  assert.ok(play(new WakeupCoalescer(DELAY_US), 0, 2000, () => 20) > 1800)
  assert.equal(
    play(new WakeupCoalescer(DELAY_US), 0, 2000, () => 1),
    0,
  )
  assert.equal(new WakeupCoalescer(DELAY_US).rest(0), 0)
})

test('does not coalesce when the worker is busy', () => {
  assert.equal(
    play(new WakeupCoalescer(DELAY_US), 0, 2000, () => 200, 0.1),
    0,
  )
})

test('slows closed-loop clients for less than 1.5 % of the time', () => {
  const rested = play(new WakeupCoalescer(DELAY_US), 0, 10_000, (resting) => (resting ? 5 : 30))
  assert.ok(rested > 0 && rested < 150, `${rested} ms of 10,000`)
})

test('stops coalescing after a burst ends', () => {
  const gather = new WakeupCoalescer(DELAY_US)
  play(gather, 0, 500, () => 20)
  play(gather, 500, 300, () => 0, 1)
  assert.equal(
    play(gather, 800, 1000, () => 1),
    0,
  )
})

test('never coalesces with a delay of 0', () => {
  assert.equal(
    play(new WakeupCoalescer(0), 0, 1000, () => 20),
    0,
  )
})
