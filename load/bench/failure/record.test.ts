// Tests the client-side statistics against hand-computed values.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RequestOutcome } from '@skep/testing/harness/cluster/client.ts'
import { clientStats } from './record.ts'

/** Returns one request per client every 100 ms. The `silent` clients get no responses between 1 s and 2 s. */
const simulateOutcomes = (silent: readonly string[]): RequestOutcome[] =>
  ['a', 'b', 'c'].flatMap((source) =>
    Array.from({ length: 30 }, (_, i) => {
      const sentMs = 10_000 + i * 100
      const answered = !silent.includes(source) || i < 10 || i >= 20
      return { source, replica: 'r0', change: true, sentMs, respondedMs: answered ? sentMs + 5 : undefined }
    }),
  )

test('counts unanswered requests in the second in which they were sent', () => {
  const {
    sentRequestCount: all,
    unansweredRequestCount,
    statsBySecond,
    maxLatencyMs,
  } = clientStats(simulateOutcomes(['a', 'b']), 10_000, 13_000)
  assert.deepEqual([all, unansweredRequestCount, maxLatencyMs], [90, 20, 5])
  assert.deepEqual(
    statsBySecond.map(({ answeredRequestCount, unansweredRequestCount }) => [
      answeredRequestCount,
      unansweredRequestCount,
    ]),
    [
      [30, 0],
      [10, 20],
      [30, 0],
    ],
  )
})

test('measures response gaps per client, not over all clients', () => {
  assert.deepEqual(clientStats(simulateOutcomes(['a']), 10_000, 13_000).outageMs, [100, 1100])
  assert.deepEqual(clientStats(simulateOutcomes(['a', 'b']), 10_000, 13_000).outageMs, [1100, 1100])
})
