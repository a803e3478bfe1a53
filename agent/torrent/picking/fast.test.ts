// Tests generation of the allowed fast set (BEP 6).

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { allowedFastSet } from './fast.ts'

function sha1(bytes: Uint8Array): Uint8Array {
  return hash('sha1', bytes, 'buffer')
}

const infoHash = new Uint8Array(20).fill(0xaa)

test('the allowed fast set matches the example in BEP 6', () => {
  const allowed = allowedFastSet('80.4.4.200', infoHash, 1313, sha1)
  assert.deepEqual(allowed.slice(0, 9), [1059, 431, 808, 1217, 287, 376, 1188, 353, 508])
})

test('the allowed fast set has all pieces of a tiny torrent and is the same within an IPv6 /64', () => {
  assert.deepEqual(allowedFastSet('2001:db8::1', infoHash, 3, sha1).toSorted(), [0, 1, 2])
  const [first, second] = ['2001:db8::1', '2001:db8::2'].map((address) =>
    allowedFastSet(address, infoHash, 5000, sha1),
  )
  assert.deepEqual(first, second)
})
