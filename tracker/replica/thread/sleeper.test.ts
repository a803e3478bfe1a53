// Tests for lost wakeups of the replica thread, which benchmarks do not detect reliably.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Control, controlBuffer } from '../../threads/state.ts'
import { Sleeper } from './sleeper.ts'

/** Creates a fake feed. `arrive` submits a change as a front end would. */
function setUp() {
  const control = new Control(controlBuffer())
  const feed = { changes: 0, hasWaitingChanges: () => feed.changes > 0 }
  const arrive = (): void => {
    feed.changes++
    control.wakeReplica()
  }
  return { control, feed, arrive }
}

test('a change that arrives while the deadline is being computed ends the sleep', async () => {
  const { control, feed, arrive } = setUp()
  let awake = false
  const sleep = new Sleeper().sleep(feed, control, (nowMs) => {
    arrive()
    return nowMs + 500
  })
  void sleep.then(() => (awake = true))
  await setImmediate()
  assert.equal(awake, true)
})

test('a later change ends the sleep, unless other changes are already waiting for the next batch', async () => {
  const { control, feed, arrive } = setUp()
  const sleeper = new Sleeper()
  const alone = sleeper.sleep(feed, control, (nowMs) => nowMs + 500)
  arrive()
  await alone
  let awake = false
  const lingering = sleeper.sleep(feed, control, (nowMs) => nowMs + 500).then(() => (awake = true))
  arrive()
  await setImmediate()
  assert.equal(awake, false)
  sleeper.wake(() => {})
  await lingering
})
