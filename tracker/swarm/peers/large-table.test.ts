// Tests tables with capacity for more than 2^25 peers: a refresh reaches the right peer in any slot, and
// smaller tables keep the refresh encoding of older logs.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../bootstrap.case.ts'
import { Announcer, NONE, REFRESH } from '../queries/announce.ts'
import { compactRecord, PUT } from '../table/change.ts'
import { C_BUCKET, C_FAMILIES, F_TOP, limitsFor, UNITS_PER_PAGE } from '../table/layout.ts'

/** Stores a peer in the given unit and refreshes it one time bucket later. Returns the refresh word. */
function refreshAt(unit: number, units: number): number {
  const { store, apply } = bootstrappedTable({ ...limitsFor(1 << 20, false), pages4: units / UNITS_PER_PAGE })
  store.control[C_FAMILIES + F_TOP] = unit / UNITS_PER_PAGE
  const record = Int32Array.of(PUT | (6881 << 16), 0x04030201, 0, 0, 0, 1, 2, 3, 4, 5, 77)
  const logged = new Int32Array(8)
  compactRecord(record, 0, logged, 0)
  apply.table.put(logged, 0)
  store.control[C_BUCKET]!++
  const announcer = new Announcer(store, 1)
  const announce = (): number => announcer.announce(record, 0, 0, 1, new Uint16Array(0), 0)
  assert.equal(announce(), REFRESH)
  apply.table.refresh(announcer.refreshWord ^ (1 << 31))
  assert.equal(announce(), REFRESH, 'the refresh word of another peer is ignored')
  apply.table.refresh(announcer.refreshWord)
  assert.equal(announce(), NONE, `unit ${unit} of ${units}`)
  return announcer.refreshWord
}

test('a refresh reaches its peer in every quarter of the largest table', () => {
  const units = limitsFor(2 ** 40, false).pages4 * UNITS_PER_PAGE
  for (const unit of [0, 2 ** 25, 2 ** 26 + UNITS_PER_PAGE, units - UNITS_PER_PAGE]) refreshAt(unit, units)
  refreshAt(2 ** 25, 2 ** 25 + UNITS_PER_PAGE)
})

test('in tables for up to 2^25 peers, a refresh is encoded as in release 0.4.0', () => {
  assert.equal(refreshAt(2 ** 25 - UNITS_PER_PAGE, 2 ** 25), 1442840512)
})
