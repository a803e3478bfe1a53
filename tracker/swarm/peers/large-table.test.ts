// Tests tables with capacity for more than 2^25 peers: a refresh reaches the right peer in any slot, and
// smaller tables keep all check bits.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import { Announcer } from '../queries/announce.ts'
import { copyRecordToLogFormat, KIND_PUT_PEER } from '../table/change.ts'
import { tableLimitsForMemory, UNITS_PER_PAGE } from '../table/layout.ts'

/**
 * Stores a peer at position `unit` of a table for `units` peers, and checks that its timestamp can be
 * refreshed. Returns the encoded refresh.
 */
function assertRefreshWorksAtSlot(unit: number, units: number): number {
  const { store, apply } = bootstrappedTable({
    ...tableLimitsForMemory(1 << 20, false),
    pages4: units / UNITS_PER_PAGE,
  })
  store.peers4.pageAllocator.pages.state.highWater = unit / UNITS_PER_PAGE
  const record = Int32Array.of(KIND_PUT_PEER | (6881 << 16), 0x04030201, 0, 0, 0, 1, 2, 3, 4, 5, 77)
  const logged = new Int32Array(8)
  copyRecordToLogFormat(record, 0, logged, 0)
  apply.tableWriter.applyPutPeerRecord(logged, 0)
  store.control.timeBucket++
  const announcer = new Announcer(store, 1)
  const announce = () => announcer.announce(record, 0, 0, 1, new Uint16Array(0), 0)
  assert.equal(announce(), 'refresh')
  apply.tableWriter.refreshPeerTimestamp(announcer.encodedPeerRefresh ^ (1 << 31))
  assert.equal(announce(), 'refresh', 'the refresh word of another peer is ignored')
  apply.tableWriter.refreshPeerTimestamp(announcer.encodedPeerRefresh)
  assert.equal(announce(), 'no update', `unit ${unit} of ${units}`)
  return announcer.encodedPeerRefresh
}

test('a timestamp refresh finds its peer at positions across the largest table, including those above 2^25', () => {
  const units = tableLimitsForMemory(2 ** 40, false).pages4 * UNITS_PER_PAGE
  for (const unit of [0, 2 ** 25, 2 ** 26 + UNITS_PER_PAGE, units - UNITS_PER_PAGE])
    assertRefreshWorksAtSlot(unit, units)
  assertRefreshWorksAtSlot(2 ** 25, 2 ** 25 + UNITS_PER_PAGE)
})

test('in tables for up to 2^25 peers, a refresh keeps all six check bits', () => {
  assert.equal(assertRefreshWorksAtSlot(2 ** 25 - UNITS_PER_PAGE, 2 ** 25), 1442840512)
})
