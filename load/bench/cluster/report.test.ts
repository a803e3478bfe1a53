// Tests the cluster benchmark's analysis: response gaps, goals and tables. The measurements themselves are
// not run here.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LatencyHistogram } from '../../stats/latency.ts'
import { longestGapMs } from './outage.ts'
import { type ClusterResults, clusterGoals, formatClusterResults } from './report.ts'

test('the longest gap includes the time before the first response and after the last', () => {
  assert.equal(longestGapMs([10, 20, 90], 0, 100), 70)
  assert.equal(longestGapMs([60, 90], 0, 100), 60)
  assert.equal(longestGapMs([10, 20], 0, 100), 80)
  assert.equal(longestGapMs([], 0, 100), 100)
  assert.equal(longestGapMs([-50, 50, 300], 0, 100), 50, 'only what lies between')
})

test('the outage goal measures the time without committed writes beyond the election timeout, for any keepalive', () => {
  const row = { leaderKillCount: 2, outageMs: [100, 200], unansweredRequestCount: 0, requestCount: 900 }
  const results: ClusterResults = {
    leaderKillOutages: [
      { ...row, keepaliveMs: 1000, writeOutageMs: [2050, 2099] },
      { ...row, keepaliveMs: 100, writeOutageMs: [250, 301] },
    ],
    skipReasons: [],
  }
  assert.deepEqual(
    clusterGoals(results).map(({ max, isMet }) => ({ max, met: isMet })),
    [
      { max: 100, met: true },
      { max: 100, met: false },
    ],
  )
  assert.match(formatClusterResults(results), /keepalive 100 ms +2 +200 +\d+ +301 .* 0 of 900/)
})

test('an unmeasured row has no goal, and a NaN result is neither met nor missed', () => {
  assert.deepEqual(clusterGoals({ leaderKillOutages: [], skipReasons: ['etcd is not installed'] }), [])
  const snapshotTransfer = {
    millionsOfPeers: 1,
    snapshotMegabytes: 30,
    snapshotMbPerSecond: Number.NaN,
    plainTcpMbPerSecond: 100,
    snapshotPauseMs: 10,
    sendingPauseMs: 60,
    baselinePauseMs: 5,
    restoreDurationSeconds: 1,
    tlsOnlyMbPerSecond: 70,
    diskOnlyMbPerSecond: 60,
  }
  assert.deepEqual(
    clusterGoals({ leaderKillOutages: [], skipReasons: [], snapshotTransfer }).map(({ isMet }) => isMet),
    [undefined, false, true],
  )
})

test('merging latency histograms preserves the quantiles and the total', () => {
  const [all, one, two] = [new LatencyHistogram(), new LatencyHistogram(), new LatencyHistogram()]
  for (let i = 1; i <= 100; i++) {
    all.add(i)
    ;(i % 3 === 0 ? one : two).add(i)
  }
  one.merge(two)
  for (const q of [0.1, 0.5, 0.99, 1]) assert.equal(one.quantile(q), all.quantile(q))
  assert.equal(one.total, 100)
})
