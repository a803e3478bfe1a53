// Tests which input counts as that of a stall. Time is simulated, and the event loop's iterations are real.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { StallDetector } from './stall-detector.ts'

const [OPENED_MS, STALLED_MS, RESUMED_MS] = [0, 1000, 9000]

function aboutToStall(flushOtherThreads?: () => Promise<void>): StallDetector {
  const detector = new StallDetector(1000, flushOtherThreads)
  detector.tick(STALLED_MS)
  return detector
}

/** Calls `work` in each event loop iteration of the drain, up to 100. Returns their number. */
async function countDrainIterations(detector: StallDetector, work = () => {}): Promise<number> {
  let count = 0
  for (; count < 100 && detector.isDraining; count++) {
    work()
    await nextIteration()
  }
  return count
}

test('backdates the input of an older connection until the drain ends, and never that of a newer one', async () => {
  const detector = aboutToStall()
  assert.equal(detector.arrivalTimeMs(RESUMED_MS, OPENED_MS), STALLED_MS)
  assert.equal(detector.arrivalTimeMs(RESUMED_MS + 2, RESUMED_MS + 1), RESUMED_MS + 2)
  await countDrainIterations(detector)
  assert.equal(detector.arrivalTimeMs(RESUMED_MS + 3, OPENED_MS), RESUMED_MS + 3)
})

test('a queue that is never empty prolongs the drain only by the items from the stall', async () => {
  const detector = aboutToStall()
  const queue = detector.addQueue(() => 30)
  const arrivals = [detector.dequeue(queue, RESUMED_MS)]
  const count = await countDrainIterations(detector, () => arrivals.push(detector.dequeue(queue, RESUMED_MS)))
  assert.equal(arrivals.indexOf(RESUMED_MS), 31)
  assert.ok(count > 30 && count < 50, `${count} iterations`)
})

test('the drain waits for a queue that gets few turns, but not for one that has turned out shorter', async () => {
  const detector = aboutToStall()
  const [busy, waiting] = [detector.addQueue(() => 0), detector.addQueue(() => 5)]
  detector.tick(RESUMED_MS)
  assert.equal(await countDrainIterations(detector, () => detector.dequeue(busy, RESUMED_MS)), 100)
  assert.equal(detector.dequeue(waiting, RESUMED_MS), STALLED_MS)
  assert.ok((await countDrainIterations(detector)) < 20)
})

test('the drain waits for the threads that relay input', async () => {
  const { promise, resolve } = Promise.withResolvers<void>()
  const detector = aboutToStall(() => promise)
  detector.tick(RESUMED_MS)
  assert.equal(await countDrainIterations(detector), 100)
  resolve()
  const count = await countDrainIterations(detector)
  assert.ok(count > 2 && count < 20, `${count} iterations`)
})
