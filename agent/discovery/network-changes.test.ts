// Tests detection of suspend and address changes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NetworkChangeDetector } from './network-changes.ts'

test('detects an address change and a long suspend, but not a small clock adjustment', () => {
  const moves = new NetworkChangeDetector()
  const [homeNetwork, train] = ['192.168.1.5 2001:db8::5', '10.0.0.9']
  assert.equal(moves.observe(homeNetwork, 1_000_000, 0), false, 'first observation')
  assert.equal(moves.observe(homeNetwork, 1_010_000, 10_000), false)
  assert.equal(moves.observe(homeNetwork, 1_050_000, 20_000), false, 'the clock was 30 s late')
  assert.equal(moves.observe('', 1_060_000, 30_000), false, 'no network')
  assert.equal(moves.observe(homeNetwork, 1_070_000, 40_000), false, 'no change')
  assert.equal(moves.observe(train, 1_080_000, 50_000), true)
  assert.equal(moves.observe('', 9_000_000, 60_000), false, 'awake, and no network yet')
  assert.equal(moves.observe(train, 9_010_000, 70_000), true, 'resumed from suspend')
  assert.equal(moves.observe(train, 9_020_000, 80_000), false)
})
