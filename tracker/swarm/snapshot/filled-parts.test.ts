// Tests that `filledParts` reports only memory that is resident. Collapsing anything else into huge pages
// would increase memory use.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../bootstrap.case.ts'
import { Table } from '../peers/table.ts'
import { PUT, WORD_ADDRESS, WORD_HASH, WORD_TAG } from '../table/change.ts'
import { mixInto } from '../table/hashing.ts'
import { limitsFor } from '../table/layout.ts'
import { filledParts } from './snapshot.ts'

const PAGE_BYTES = 4096
const PEER_COUNT = 20_000

test('`filledParts` returns only memory pages that were written, and covers all torrents and peers', () => {
  const { store } = bootstrappedTable(limitsFor(64 << 20, false))
  const table = new Table(store)
  // Use the log format, where an IPv4 address takes one word instead of four.
  const logged = new Int32Array(16)
  for (let peer = 1; peer <= PEER_COUNT; peer++) {
    logged[0] = PUT | (6881 << 16)
    logged[WORD_ADDRESS] = (peer << 8) | 11
    logged[WORD_HASH - 3] = mixInto(1, 1 + (peer >> 1))
    logged[WORD_TAG - 3] = peer
    table.put(logged, 0)
  }
  assert.equal(store.peerCount, PEER_COUNT)
  const parts = filledParts(store).filter(({ buffer }) => buffer !== store.buffers.control)
  for (const part of parts)
    for (let at = 0; at + PAGE_BYTES <= part.length; at += PAGE_BYTES)
      assert.ok(part.subarray(at, at + PAGE_BYTES).some(Boolean), `byte ${at} of ${part.length}`)
  const bytes = parts.reduce((sum, { length }) => sum + length, 0)
  assert.ok(bytes >= store.bytesInUse, `${bytes} of ${store.bytesInUse} bytes`)
})
