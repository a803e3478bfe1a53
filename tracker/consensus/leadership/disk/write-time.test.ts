// Tests the measurement of write times.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { WriteTimer } from './write-time.ts'

test('an idle disk forgets its slow writes, but one that is still writing does not', () => {
  const timer = new WriteTimer()
  let nowMs = 0
  const write = (ms: number): void => {
    timer.startedAtMs = nowMs
    nowMs += ms
    timer.expireIfIdle(nowMs)
    timer.recordEnd(nowMs)
  }
  const writeTimeAfterIdle = (ms: number): number => {
    nowMs += ms
    timer.expireIfIdle(nowMs)
    return timer.writeTimeMs(nowMs)
  }
  for (let i = 0; i < 20; i++) write(5000)
  assert.equal(timer.speed(nowMs), 'stalled')
  write(2)
  assert.ok(writeTimeAfterIdle(100) > 1000)
  assert.equal(writeTimeAfterIdle(1000), 2)
  write(5000)
  assert.equal(writeTimeAfterIdle(2000), 5000)
  assert.equal(writeTimeAfterIdle(2000), 0)
})
