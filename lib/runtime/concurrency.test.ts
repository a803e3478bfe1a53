// Tests which calls share their work, and which tasks run together.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import {
  BatchQueue,
  limitConcurrency,
  limitConcurrencyUnlessSlow,
  shareCalls,
  shareNextCall,
} from './concurrency.ts'

test('a task that takes many slots delays the others, which then start together and in order', async () => {
  const limit = limitConcurrency(4)
  const [first, rest] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const started: string[] = []
  const run = (name: string, slots: number, { promise } = rest) =>
    limit(async () => {
      started.push(name)
      await promise
    }, slots)
  const all = Promise.all([run('a', 9, first), run('b', 1), run('c', 3), run('d', 1)])
  await setImmediate()
  assert.deepEqual(started, ['a'])
  first.resolve()
  await setImmediate()
  assert.deepEqual(started, ['a', 'b', 'c'])
  rest.resolve()
  await all
})

test('a batch takes items until it starts or is full, and its failure reaches only its own items', async () => {
  const first = Promise.withResolvers<void>()
  const batches: string[] = []
  const queue = new BatchQueue(limitConcurrency(1), async (items: string[]) => {
    batches.push(items.join(''))
    await first.promise
    if (items.includes('d')) throw new Error('failed')
    return items.map((item) => item.toUpperCase())
  })
  const results = [queue.add('a', 0.1)]
  while (batches.length === 0) await setImmediate()
  results.push(queue.add('b', 0.5), queue.add('c', 0.5), queue.add('d', 2), queue.add('e', 0.1))
  first.resolve()
  const settled = await Promise.all(results.map((result) => result.catch(() => '-')))
  assert.deepEqual([batches.join(' '), settled.join('')], ['a bc d e', 'ABC-E'])
})

test('a task that never ends gives up its slot, and a failure reaches its caller', async () => {
  const limit = limitConcurrencyUnlessSlow(1, 1)
  void limit(() => new Promise(() => {}))
  await assert.rejects(
    limit(() => Promise.reject(new Error('failed'))),
    /failed/,
  )
  assert.equal(await limit(async () => 'done'), 'done')
})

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

test('callers never get the result of a call that began before them, even after a failure', async () => {
  const calls: PromiseWithResolvers<string>[] = []
  const read = shareNextCall(() => calls[calls.push(Promise.withResolvers()) - 1]!.promise)
  const first = read()
  await setImmediate()
  const later = [read(), read()]
  calls[0]!.reject(new Error('old'))
  await assert.rejects(first, /old/)
  await setImmediate()
  assert.equal(calls.length, 2)
  calls[1]!.resolve('new')
  assert.deepEqual(await Promise.all(later), ['new', 'new'])
})
