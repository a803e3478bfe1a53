// Tests that a front end without clients rarely wakes, and returns to its normal rate when a client arrives.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { PeriodicClientSweeper } from './sweeper.ts'

function createSweeperWithMockTimers(t: TestContext) {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const seen = { clients: 0, sweeps: 0 }
  const sweeper = new PeriodicClientSweeper(50, () => {
    seen.sweeps++
    return seen.clients > 0
  })
  t.after(() => sweeper.stop())
  const sweepsIn = (ms: number): number => {
    seen.sweeps = 0
    for (let i = 0; i < ms; i++) t.mock.timers.tick(1)
    return seen.sweeps
  }
  return { seen, sweeper, sweepsIn }
}

test('the sweeper runs at its normal rate until a second after the last client left, then once per second', (t) => {
  const { seen, sweepsIn } = createSweeperWithMockTimers(t)
  seen.clients = 1
  assert.equal(sweepsIn(3000), 60)
  seen.clients = 0
  assert.deepEqual([sweepsIn(1000), sweepsIn(3000)], [20, 3])
  seen.clients = 1
  assert.deepEqual([sweepsIn(1000), sweepsIn(1000)], [1, 20])
})

test('waking an idle sweeper twice triggers only one immediate sweep', (t) => {
  const { seen, sweeper, sweepsIn } = createSweeperWithMockTimers(t)
  sweepsIn(1500)
  seen.sweeps = 0
  sweeper.resumeNormalRate()
  sweeper.resumeNormalRate()
  assert.equal(seen.sweeps, 1)
  assert.equal(sweepsIn(500), 10)
})

test('a stopped sweeper runs no sweeps, even when it is woken', (t) => {
  const { sweeper, sweepsIn } = createSweeperWithMockTimers(t)
  sweepsIn(1500)
  sweeper.stop()
  sweeper.resumeNormalRate()
  assert.equal(sweepsIn(2000), 0)
})
