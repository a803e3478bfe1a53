// Tests the division of the open file limit.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { openFileShares } from './open-files.ts'

test('keeps files for the process and for HTTP, and lets WebSockets use the rest', () => {
  assert.deepEqual(
    [1024, 20_000, 65_536, Number.POSITIVE_INFINITY].map((n) => openFileShares(n)),
    [
      { reserved: 256, httpPort: 768, webSockets: 512 },
      { reserved: 1000, httpPort: 19_000, webSockets: 18_000 },
      { reserved: 3277, httpPort: 62_259, webSockets: 58_982 },
      { reserved: Infinity, httpPort: Infinity, webSockets: Infinity },
    ],
  )
})
