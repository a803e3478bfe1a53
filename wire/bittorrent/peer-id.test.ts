// The client prefix of peer IDs (BEP 20).

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { peerIdPrefix } from './peer-id.ts'

test('the peer ID prefix has 8 bytes for every version', () => {
  assert.deepEqual(['0.4.0', '1.12.3', '2.0.1-rc.1', '0.99.0', ''].map(peerIdPrefix), [
    '-SK0400-',
    '-SK1C30-',
    '-SK2010-',
    '-SK0Z00-',
    '-SK0000-',
  ])
})
