// Tests the work queue: one reconcile per key at a time, no lost keys, and backoff after failures.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { createWorkQueue } from './queue.ts'

test('a resource key that is queued several times is dequeued once', () => {
  const queue = createWorkQueue()
  queue.add('a', 0)
  queue.add('a', 1)
  queue.add('a', 50)
  assert.equal(queue.takeDueKey(100), 'a')
  assert.equal(queue.takeDueKey(100), null)
})

test('a key added while it is being processed is returned again only after it is done', () => {
  const queue = createWorkQueue()
  queue.add('a', 0)
  assert.equal(queue.takeDueKey(0), 'a')
  queue.add('a', 1)
  assert.equal(queue.takeDueKey(10), null)
  queue.markSucceeded('a', 5000)
  assert.equal(queue.takeDueKey(10), 'a')
})

test('a key scheduled twice keeps the earlier time, and the most overdue key is returned first', () => {
  const queue = createWorkQueue()
  queue.add('late', 100)
  queue.add('late', 30)
  queue.add('early', 20)
  assert.equal(queue.nextDueAtMs(), 20)
  assert.equal(queue.takeDueKey(10), null)
  assert.equal(queue.takeDueKey(200), 'early')
  assert.equal(queue.takeDueKey(200), 'late')
  assert.equal(queue.nextDueAtMs(), null)
})

test('backoff doubles up to a limit and resets after a success', () => {
  const queue = createWorkQueue({ initialMs: 100, maxMs: 1000 })
  const waits = []
  let now = 0
  queue.add('a', now)
  for (let i = 0; i < 6; i++) {
    now = queue.nextDueAtMs()!
    assert.equal(queue.takeDueKey(now), 'a')
    // Adding the key again while its failing reconcile is running must not shorten the retry backoff.
    queue.add('a', now)
    waits.push(queue.markFailed('a', now, 0.5))
    assert.equal(queue.nextDueAtMs(), now + waits.at(-1)!)
  }
  assert.deepEqual(waits, [100, 200, 400, 800, 1000, 1000])
  assert.equal(queue.takeDueKey(1e9), 'a')
  queue.markSucceeded('a', null)
  queue.add('a', 0)
  queue.takeDueKey(0)
  assert.equal(queue.markFailed('a', 0, 0.5), 100)
})

test('no key is lost or processed concurrently, for any sequence of operations', async () => {
  const step = fc.tuple(
    fc.constantFrom('add', 'later', 'take', 'done', 'failed'),
    fc.constantFrom('a', 'b', 'c'),
    fc.nat(1000),
  )
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const queue = createWorkQueue()
      const out = new Set<string>()
      const pending = new Set<string>()
      let now = 0
      for (const [what, key, ms] of steps) {
        now += ms
        if (what === 'add') queue.add(key, now)
        if (what === 'later') queue.add(key, now + ms)
        if (what === 'add' || what === 'later') pending.add(key)
        if (what === 'take') {
          const taken = queue.takeDueKey(now)
          if (taken === null) continue
          assert.ok(!out.has(taken) && pending.has(taken))
          out.add(taken)
          pending.delete(taken)
        }
        if ((what === 'done' || what === 'failed') && out.delete(key)) {
          if (what === 'done') queue.markSucceeded(key, null)
          else {
            queue.markFailed(key, now, 0.5)
            pending.add(key)
          }
        }
      }
      for (const key of out) queue.markSucceeded(key, null)
      const rest = new Set<string>()
      for (let key = queue.takeDueKey(1e12); key !== null; key = queue.takeDueKey(1e12)) rest.add(key)
      assert.deepEqual(rest, pending)
    }),
  )
})
