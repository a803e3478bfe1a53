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

test('the outage goal measures the gap in joins beyond the election timeout, for any keepalive', () => {
  const row = { kills: 2, outageMs: [100, 200], unanswered: 0, requested: 900 }
  const results: ClusterResults = {
    outages: [
      { ...row, keepaliveMs: 1000, joinOutageMs: [2050, 2099] },
      { ...row, keepaliveMs: 100, joinOutageMs: [250, 301] },
    ],
    missing: [],
  }
  assert.deepEqual(
    clusterGoals(results).map(({ max, met }) => ({ max, met })),
    [
      { max: 100, met: true },
      { max: 100, met: false },
    ],
  )
  assert.match(formatClusterResults(results), /keepalive 100 ms +2 +200 +\d+ +301 .* 0 of 900/)
})

test('an unmeasured row has no goal, and a NaN result is neither met nor missed', () => {
  assert.deepEqual(clusterGoals({ outages: [], missing: ['etcd is not installed'] }), [])
  const transfer = {
    millions: 1,
    megabytes: 30,
    sentMBs: Number.NaN,
    plainMBs: 100,
    snapshotPauseMs: 10,
    sendingPauseMs: 60,
    baselinePauseMs: 5,
    restoredSeconds: 1,
    bareTlsMBs: 70,
    bareDiskMBs: 60,
  }
  assert.deepEqual(
    clusterGoals({ outages: [], missing: [], transfer }).map(({ met }) => met),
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
