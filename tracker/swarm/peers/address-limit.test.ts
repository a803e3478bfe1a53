// Tests the per-address peer limit: it applies only when the table is nearly full, and has a minimum.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { allocate, C_FAMILIES, C_TORRENTS, F_UNITS, limitsFor, UNITS_PER_PAGE } from '../table/layout.ts'
import { Store } from '../table/store.ts'
import { maxPeersPerAddress } from './address-limit.ts'

test('limits peers per address only when the table is nearly full, and to no fewer than 1,000', () => {
  const limits = limitsFor(64 << 20, false)
  const store = new Store(allocate(limits, true))
  const capacity = limits.pages4 * UNITS_PER_PAGE
  store.control[C_FAMILIES + F_UNITS] = capacity * 0.7
  assert.equal(maxPeersPerAddress(store), Number.POSITIVE_INFINITY)
  store.control[C_FAMILIES + F_UNITS] = capacity * 0.8
  const share = maxPeersPerAddress(store)
  assert.ok(share > 10_000 && share < capacity / 20, `${share} of ${capacity}`)
  store.control[C_FAMILIES + F_UNITS] = 0
  store.control[C_TORRENTS] = limits.torrents * 0.8
  assert.equal(maxPeersPerAddress(store), share)
  const small = new Store(allocate(limitsFor(1, false), true))
  small.control[C_TORRENTS] = 1e6
  assert.equal(maxPeersPerAddress(small), 1000)
})
