// Tests the adaptive announce interval against simulated peers in virtual time.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { announceIntervalOf } from '../../threads/state.ts'
import { type AdaptiveIntervalState, initialIntervalState, nextIntervalState } from './interval.ts'

const limits = { intervalSeconds: 1800, intervalMaxSeconds: 3600 }

function intervalOf(state: AdaptiveIntervalState, settings = limits): number {
  return announceIntervalOf(state.loadIntervalSeconds, settings)
}

/**
 * Simulates `peers` peers that reannounce after the interval they were given. Returns the final state and the
 * mean rate of the last ten hours.
 */
function simulateAnnounces(
  peers: number,
  hours: number,
): { state: AdaptiveIntervalState; responsesPerSecond: number } {
  let state = initialIntervalState(limits)
  const due = new Map<number, number>()
  for (let i = 0; i < 1800; i++) due.set(i, peers / 1800)
  const rates: number[] = []
  for (let t = 0; t < hours * 3600; t++) {
    const announcing = due.get(t) ?? 0
    due.delete(t)
    // The tracker multiplies each announce interval by a random factor from 0.9 to 1. Simulate that jitter.
    for (let part = 0; part < 10; part++) {
      const back = t + Math.round(intervalOf(state) * (0.905 + part / 100))
      due.set(back, (due.get(back) ?? 0) + announcing / 10)
    }
    state = nextIntervalState(state, announcing, 1, limits)
    rates.push(announcing)
  }
  const last = rates.slice(-36_000)
  return { state, responsesPerSecond: last.reduce((sum, n) => sum + n, 0) / last.length }
}

test('the announce interval is unchanged while the response rate is below its target', () => {
  assert.equal(intervalOf(simulateAnnounces(150_000_000, 10).state), 1800)
})

test('the announce interval grows until the response rate falls to its target', () => {
  const { state, responsesPerSecond } = simulateAnnounces(270_000_000, 40)
  assert.ok(Math.abs(intervalOf(state) - 2700) < 200, `interval ${intervalOf(state)}`)
  assert.ok(Math.abs(responsesPerSecond - 100_000) < 10_000, `rate ${responsesPerSecond}`)
})

test('the announce interval never exceeds --interval-max', () => {
  assert.equal(intervalOf(simulateAnnounces(100_000_000_000, 10).state), 3600)
})

test('the announce interval stays within its limits and changes gradually', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(1_000_000_000), fc.nat(20)), { maxLength: 200 }), (steps) => {
      let state = initialIntervalState(limits)
      for (const [responses, elapsed] of steps) {
        const before = state
        state = nextIntervalState(state, responses, elapsed, limits)
        assert.ok(
          intervalOf(state) >= 1800 && intervalOf(state) <= 3600 && Number.isFinite(state.responsesPerSecond),
        )
        assert.ok(
          Math.abs(intervalOf(state) - intervalOf(before)) <= intervalOf(before) * 0.002 * elapsed + 1e-6,
        )
      }
    }),
  )
})

test('a changed setting takes effect immediately, as far as the load allows', () => {
  const { state } = simulateAnnounces(50_000_000, 10)
  const intervalWith = (intervalSeconds: number) => intervalOf(state, { ...limits, intervalSeconds })
  assert.deepEqual([2400, 777].map(intervalWith), [2400, 777])
  assert.ok(Math.abs(intervalWith(10) - 500) < 50, `interval ${intervalWith(10)}`)
  assert.equal(intervalOf(state, { intervalSeconds: 10, intervalMaxSeconds: 60 }), 60)
})
