// Tests the choice between DNS answers and saved addresses. dns-outage.slow.test.ts uses the real resolver.

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { HostResolver } from './resolver.ts'

function setUp(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'skep-resolver-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const path = join(dir, 'addresses.json')
  const warnings: string[] = []
  const start = (lookUp = (): Promise<string[]> => Promise.reject(new Error('SERVFAIL'))) =>
    new HostResolver({ path, lookUp, warn: (message) => warnings.push(message) })
  return { path, warnings, start }
}

test('dials share a lookup that hangs, use the saved address, and then use the late answer', async (t) => {
  const { start, warnings } = setUp(t)
  await start().recordReached('r1', '10.0.0.1')
  const lookups: ((addresses: string[]) => void)[] = []
  const resolver = start(() => new Promise((resolve) => lookups.push(resolve)))
  for (let i = 0; i < 3; i++) assert.deepEqual(await resolver.resolve('r1'), ['10.0.0.1'])
  assert.deepEqual([lookups.length, warnings.length], [1, 1])
  lookups[0]!(['10.0.0.2'])
  await setImmediate()
  assert.deepEqual(await resolver.resolve('r1'), ['10.0.0.2'])
  await resolver.recordReached('r1', '10.0.0.3')
  assert.deepEqual(await resolver.resolve('r1'), ['10.0.0.3'])
})

test('an address that DNS returned is saved only once a replica is reached there', async (t) => {
  const { start } = setUp(t)
  const resolver = start(async () => ['10.0.0.2'])
  await resolver.recordReached('r1', '10.0.0.1')
  for (const host of ['r1', 'r2']) assert.deepEqual(await resolver.resolve(host), ['10.0.0.2'])
  await resolver.recordReached('r3', '10.0.0.3')
  assert.deepEqual(await start().resolve('r1'), ['10.0.0.1'])
  await assert.rejects(start().resolve('r2'), /SERVFAIL/)
})

test('ignores a damaged file, and repeats a failed save at the next connection', async (t) => {
  const { path, start, warnings } = setUp(t)
  for (const text of ['', 'null', '{"r1": 5}', '{"r1": "no address"}']) {
    writeFileSync(path, text)
    await assert.rejects(start().resolve('r1'), /SERVFAIL/)
  }
  const resolver = start()
  mkdirSync(`${path}.part`)
  for (let i = 0; i < 2; i++) await resolver.recordReached('r1', '10.0.0.1')
  assert.equal(warnings.length, 1)
  rmSync(`${path}.part`, { recursive: true })
  await resolver.recordReached('r1', '10.0.0.1')
  assert.deepEqual(await start().resolve('r1'), ['10.0.0.1'])
})
