// Tests the per-address peer limit: it applies only when the table is nearly full, and has a minimum.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tableLimitsForMemory, UNITS_PER_PAGE } from '../table/layout.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { maxPeersPerAddress } from './address-limit.ts'

test('limits peers per address only when the table is nearly full, and to no fewer than 1,000', () => {
  const limits = tableLimitsForMemory(64 << 20, false)
  const store = new Store(allocateTableBuffers(limits, true))
  const capacity = limits.pages4 * UNITS_PER_PAGE
  store.control.ipv4Peers.unitCount = capacity * 0.7
  assert.equal(maxPeersPerAddress(store), Number.POSITIVE_INFINITY)
  store.control.ipv4Peers.unitCount = capacity * 0.8
  const share = maxPeersPerAddress(store)
  assert.ok(share > 10_000 && share < capacity / 20, `${share} of ${capacity}`)
  store.control.ipv4Peers.unitCount = 0
  store.control.torrentCount = limits.torrents * 0.8
  assert.equal(maxPeersPerAddress(store), share)
  const small = new Store(allocateTableBuffers(tableLimitsForMemory(1, false), true))
  small.control.torrentCount = 1e6
  assert.equal(maxPeersPerAddress(small), 1000)
})
