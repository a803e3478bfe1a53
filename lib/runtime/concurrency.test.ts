// Tests which calls share their work.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { shareCalls } from './concurrency.ts'

test('equal calls share work that has not started, and never work that has', async () => {
  const release = Promise.withResolvers<void>()
  let count = 0
  const call = shareCalls(async (name: string) => {
    const result = `${name}${++count}`
    await release.promise
    return result
  })
  const results = [call('a'), call('b'), call('a')]
  await setImmediate()
  results.push(call('a'))
  release.resolve()
  assert.deepEqual(await Promise.all(results), ['a1', 'b2', 'a1', 'a3'])
})
