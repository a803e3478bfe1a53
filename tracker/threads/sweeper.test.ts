// A front end without clients hardly wakes, and its first client finds it as if it had never slowed down.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { Sweeper } from './sweeper.ts'

function swept(t: TestContext) {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const seen = { clients: 0, sweeps: 0 }
  const sweeper = new Sweeper(50, () => {
    seen.sweeps++
    return seen.clients > 0
  })
  const sweepsIn = (ms: number): number => {
    seen.sweeps = 0
    for (let i = 0; i < ms; i++) t.mock.timers.tick(1)
    return seen.sweeps
  }
  return { seen, sweeper, sweepsIn }
}

test('it sweeps often for as long as anybody is there and a second more, then once a second', (t) => {
  const { seen, sweepsIn } = swept(t)
  seen.clients = 1
  assert.equal(sweepsIn(3000), 60)
  seen.clients = 0
  assert.deepEqual([sweepsIn(1000), sweepsIn(3000)], [20, 3])
  seen.clients = 1
  assert.deepEqual([sweepsIn(1000), sweepsIn(1000)], [1, 20])
})

test('who wakes it has a sweep at once, and only the first one', (t) => {
  const { seen, sweeper, sweepsIn } = swept(t)
  sweepsIn(1500)
  seen.sweeps = 0
  sweeper.wake()
  sweeper.wake()
  assert.equal(seen.sweeps, 1)
  assert.equal(sweepsIn(500), 10)
})

test('one that has stopped is not woken', (t) => {
  const { sweeper, sweepsIn } = swept(t)
  sweepsIn(1500)
  sweeper.stop()
  sweeper.wake()
  assert.equal(sweepsIn(2000), 0)
})
