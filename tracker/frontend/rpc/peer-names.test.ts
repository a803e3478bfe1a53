// Peer names are untrusted input. Tests that they are sanitized, bounded in number and expire.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NamedPeers } from './peer-names.ts'

test('sanitizes, deduplicates, limits and expires peer names', () => {
  const named = new NamedPeers()
  for (const atMs of [0, 1000]) named.recordPeerName('attic\n\u001bpi', '192.0.2.1', atMs)
  assert.deepEqual(named.list(3000), [{ name: 'attic pi', address: '192.0.2.1', ageSeconds: 2 }])
  for (let n = 0; n < 1000; n++) named.recordPeerName(`peer-${n}`, '192.0.2.2', 3000)
  assert.deepEqual([named.list(3000).length, named.list(3000)[0]!.name], [256, 'peer-999'])
  assert.deepEqual(named.list(3_600_000), [])
})
