// Tests the stored form of a .torrent file.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { decodeValue, put } from './keys.ts'

test('compresses a long list of files but no hashes, and reads both forms', () => {
  const [files, hashes] = [Buffer.alloc(2e6, 'd6:lengthi1e4:pathl1:aee'), randomBytes(2e6)]
  const stored = put('metainfo/a', files)[1] as Uint8Array
  assert.ok(stored.length < files.length / 2)
  for (const row of [stored, files]) assert.ok(files.equals(decodeValue('metainfo/a', row)!))
  assert.equal(decodeValue('metainfo/a', stored.subarray(0, 100)), null)
  assert.ok(put('metainfo/a', hashes)[1] === hashes)
})
