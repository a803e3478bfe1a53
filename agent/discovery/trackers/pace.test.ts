// Tests that the pace of announces follows the tracker's responses.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { AnnouncePacer } from './pace.ts'

for (const [name, hasSucceeded, expected] of [
  ['sends all requests to a responsive tracker without a timer', true, 1000],
  ['waits for the timer if the tracker fails', false, 1],
] as const)
  test(name, async () => {
    const pacer = new AnnouncePacer({ now: () => 0, after: () => {} })
    let [sent, inFlight, maxInFlight] = [0, 0, 0]
    for (let i = 0; i < 1000; i++)
      pacer.schedule('udp://tracker', 'seeder', async () => {
        sent++
        maxInFlight = Math.max(maxInFlight, ++inFlight)
        await Promise.resolve()
        inFlight--
        return hasSucceeded
      })
    await setImmediate()
    assert.equal(sent, expected)
    assert.ok(maxInFlight <= 16)
  })
