// Tests that multi-buffer hashing is in use where it should be, and that hashes are correct with and without
// it.

import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { disableNativeCalls } from '@skep/testing/native.ts'
import { hasNativeCalls, loadKoffi } from './koffi.ts'

const isSupported =
  hasNativeCalls() && process.arch === 'x64' && / (sha_ni|avx2)/.test(readFileSync('/proc/cpuinfo', 'utf8'))

/** Checks the hashes of a new instance of the module, and returns its lane count. */
async function checkHashes(instance: string): Promise<number> {
  const module: typeof import('./multi-buffer.ts') = await import(`./multi-buffer.ts?${instance}`)
  const inputs = Array.from({ length: module.MAX_LANES }, () => [randomBytes(200_001)])
  for (const name of ['sha1', 'sha256'] as const) {
    const expected = inputs.map(([bytes]) => createHash(name).update(bytes!).digest())
    assert.deepEqual(module.hashMany(name, inputs), expected)
    assert.deepEqual(await module.hashManyAsync(name, inputs), expected)
  }
  return module.optimalLaneCount()
}

test("OpenSSL's functions pass the self-check on a CPU that they support", async () => {
  assert.equal((await checkHashes('native')) > 1, isSupported)
})

test('hashes sequentially without native calls', async (t) => {
  disableNativeCalls(t)
  assert.equal(await checkHashes('portable'), 1)
})

for (const [problem, func] of Object.entries({
  'are missing': () => assert.fail('no such symbol'),
  'give wrong results': () => () => 0,
}))
  test(`hashes sequentially if OpenSSL's functions ${problem}`, async (t) => {
    if (hasNativeCalls()) t.mock.method(loadKoffi(), 'load', () => ({ func }))
    assert.equal(await checkHashes(problem), 1)
  })
