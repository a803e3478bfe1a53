// Tests for lost wakeups of the replica thread, which benchmarks do not detect reliably.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { allocateSharedStateBuffer, SharedReplicaState } from '../threads/state.ts'
import { systemClock } from './host.ts'
import { Sleeper } from './sleeper.ts'

/** Creates a fake queue of swarm changes. `arrive` submits a change and wakes the replica thread. */
function createFakeChangeFeed() {
  const control = new SharedReplicaState(allocateSharedStateBuffer())
  const feed = { changes: 0, hasWaitingChanges: () => feed.changes > 0 }
  const arrive = (): void => {
    feed.changes++
    control.wakeReplicaThread()
  }
  return { control, feed, arrive }
}

test('a change that arrives while the replica thread computes its sleep deadline wakes it', async () => {
  const { control, feed, arrive } = createFakeChangeFeed()
  let awake = false
  const sleep = new Sleeper(systemClock).sleep(feed, control, (nowMs) => {
    arrive()
    return nowMs + 500
  })
  void sleep.then(() => (awake = true))
  await setImmediate()
  assert.equal(awake, true)
})

test('a new change wakes the sleeping replica thread, unless other changes are already waiting', async () => {
  const { control, feed, arrive } = createFakeChangeFeed()
  const sleeper = new Sleeper(systemClock)
  const alone = sleeper.sleep(feed, control, (nowMs) => nowMs + 500)
  arrive()
  await alone
  let awake = false
  const lingering = sleeper.sleep(feed, control, (nowMs) => nowMs + 500).then(() => (awake = true))
  arrive()
  await setImmediate()
  assert.equal(awake, false)
  sleeper.runAndWakeLoop(() => {})
  await lingering
})
