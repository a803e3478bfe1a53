// Tests the detection of suspends and new addresses.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NetworkChangeDetector } from './changes.ts'

const HOUR_MS = 3_600_000
const [HOME, OFFICE, OFFLINE] = ['192.168.1.5 2001:db8::5', '10.0.0.9', '']

/** `poll` lets five seconds pass, and moves the wall clock by another `stepMs`. */
function createMachine() {
  const detector = new NetworkChangeDetector()
  let [wallClockMs, monotonicMs] = [1e12, 0]
  const poll = (addresses: string, stepMs = 0) => {
    wallClockMs += 5000 + stepMs
    monotonicMs += 5000
    return detector.observe(addresses, wallClockMs, monotonicMs)
  }
  assert.equal(poll(HOME), null)
  return { detector, poll }
}

test('counts the time of a suspend, but not a small or backward step of the clock', () => {
  const { detector, poll } = createMachine()
  assert.deepEqual([poll(HOME, 30_000), poll(HOME, -HOUR_MS), poll(HOME, HOUR_MS)], [null, null, 'resume'])
  assert.equal(detector.suspendedMs, HOUR_MS)
})

test('a machine that is online again resumes, unless it has a new address', () => {
  const { poll } = createMachine()
  assert.deepEqual(
    [OFFLINE, OFFLINE, HOME, HOME, OFFLINE, OFFICE].map((addresses) => poll(addresses)),
    [null, null, 'resume', null, null, 'address'],
  )
})

test('reports a new external address, but no difference between trackers and no change twice', () => {
  const { detector, poll } = createMachine()
  const see = (tracker: string, address: string) => {
    detector.recordExternalAddress(tracker, address)
    return Array.from({ length: 100 }, () => poll(HOME)).filter(Boolean)
  }
  assert.deepEqual(
    [
      see('a', 'old'),
      see('b', 'private'),
      see('c', 'old'),
      see('a', 'new'),
      see('c', 'new'),
      see('a', 'new'),
    ],
    [[], [], [], ['address'], [], []],
  )
})

test('reports an address that keeps changing ever more rarely, and its last change too', () => {
  const { poll } = createMachine()
  const reportsInAnHour = (addressAt: (i: number) => string) =>
    Array.from({ length: 720 }, (_, i) => poll(addressAt(i))).filter(Boolean).length
  const flapping = (i: number) => (i % 2 === 0 ? OFFICE : HOME)
  const phases = [flapping, flapping, flapping, () => HOME, () => HOME, () => HOME, flapping]
  assert.deepEqual(phases.map(reportsInAnHour), [7, 1, 1, 1, 0, 0, 7])
})

test('reports a new local address at once, although the external one keeps changing', () => {
  const { detector, poll } = createMachine()
  for (let i = 0; i < 720; i++) {
    detector.recordExternalAddress('a', `address ${i}`)
    poll(HOME)
  }
  assert.deepEqual([poll(OFFICE), poll(OFFICE)], ['address', null])
})
