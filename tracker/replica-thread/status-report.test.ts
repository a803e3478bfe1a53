// Tests how the age of another member's status report is estimated.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KEEPALIVE_FRAME } from '../consensus/transport/frames/frame.ts'
import { MemberReports, type MemberReportsOptions } from './status-report.ts'

const REPORT = {
  v: 1,
  version: '',
  applied: 0,
  diskBytes: 0,
  control: '',
  ports: { udpPort: 0, httpPort: 0 },
  draining: false,
  serving: true,
  fault: '',
  wallClockMs: 0,
  agreedUpgradeVersion: 0,
  offeredMiB: 0,
  number: 0,
  observedAddresses: [],
  transferTerm: 0,
  transferTarget: 0,
  incarnations: [],
}

/** Returns a function that delivers a report, and tells whether it is recent one second later. */
function createReceiver(roundTripMs = 0) {
  const reports = new MemberReports({
    memberId: 1,
    otherMemberIds: () => [2],
  } as unknown as MemberReportsOptions)
  return (sentMs: number, arrivedMs: number): boolean => {
    const body = Buffer.from(JSON.stringify(REPORT))
    reports.storeReportFromFrame(
      { kind: KEEPALIVE_FRAME, from: 2, body, senderTimestampUs: 1000 * sentMs },
      arrivedMs,
    )
    return reports.isRecent(2, arrivedMs + 1000, roundTripMs)
  }
}

test('the old reports that arrive together after a partition are not recent', () => {
  const isRecentOneSecondAfter = createReceiver()
  assert.equal(isRecentOneSecondAfter(0, 0), true)
  for (const sentMs of [1000, 2000, 3000, 4000]) assert.equal(isRecentOneSecondAfter(sentMs, 26_000), false)
  assert.equal(isRecentOneSecondAfter(26_000, 26_001), true)
})

test("a distant member's report may wait for retransmissions, but at most a second longer", () => {
  const isRecentAfterDelay = (roundTripMs: number, delayMs: number): boolean => {
    const isRecentOneSecondAfter = createReceiver(roundTripMs)
    isRecentOneSecondAfter(0, 0)
    return isRecentOneSecondAfter(1000, 1000 + delayMs)
  }
  assert.equal(isRecentAfterDelay(0, 2700), false)
  assert.equal(isRecentAfterDelay(450, 2700), true)
  assert.equal(isRecentAfterDelay(2000, 3300), false)
})

test("a report that was long in transit is not recent, and a pause of its sender's clock is soon forgotten", () => {
  const isRecentOneSecondAfter = createReceiver()
  assert.equal(isRecentOneSecondAfter(0, 0), true)
  assert.equal(isRecentOneSecondAfter(1000, 3500), false)
  assert.equal(isRecentOneSecondAfter(4000, 4000), true)
  assert.equal(isRecentOneSecondAfter(5000, 3_605_000), false)
  assert.equal(isRecentOneSecondAfter(17_000, 3_617_000), true)
})
