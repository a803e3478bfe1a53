// Tests detection of suspend and address changes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NetworkChangeDetector } from './network-changes.ts'

test('detects an address change and a long suspend, but not a small clock adjustment', () => {
  const detector = new NetworkChangeDetector()
  const [homeNetwork, otherNetwork] = ['192.168.1.5 2001:db8::5', '10.0.0.9']
  assert.equal(detector.detectSuspendOrNewAddress(homeNetwork, 1_000_000, 0), false, 'first observation')
  assert.equal(detector.detectSuspendOrNewAddress(homeNetwork, 1_010_000, 10_000), false)
  assert.equal(
    detector.detectSuspendOrNewAddress(homeNetwork, 1_050_000, 20_000),
    false,
    'a clock step of 30 s is not a suspend',
  )
  assert.equal(detector.detectSuspendOrNewAddress('', 1_060_000, 30_000), false, 'no network')
  assert.equal(detector.detectSuspendOrNewAddress(homeNetwork, 1_070_000, 40_000), false, 'no change')
  assert.equal(detector.detectSuspendOrNewAddress(otherNetwork, 1_080_000, 50_000), true)
  assert.equal(detector.detectSuspendOrNewAddress('', 9_000_000, 60_000), false, 'awake, and no network yet')
  assert.equal(
    detector.detectSuspendOrNewAddress(otherNetwork, 9_010_000, 70_000),
    true,
    'resumed from suspend',
  )
  assert.equal(detector.detectSuspendOrNewAddress(otherNetwork, 9_020_000, 80_000), false)
})
