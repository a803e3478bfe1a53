// Tests the steps of a leadership transfer.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LeadershipTransfer } from './attempt.ts'

function progressOf(id: number, match: number, more = {}) {
  return {
    id,
    match,
    next: match + 1,
    state: 'replicate' as const,
    recentActive: true,
    isLearner: false,
    pendingSnapshot: 0,
    ...more,
  }
}

test('a leadership transfer waits for proposals to apply, is requested once, and times out', () => {
  const input = { nowMs: 0, isLeader: true, term: 3, appliedIndex: 9, lastIndex: 10, transferee: 0 }
  const h = new LeadershipTransfer(2, 3, 0, 2000)
  const both = [progressOf(1, 10), progressOf(2, 10)]
  assert.equal(
    h.nextStep({ ...input, progress: both }).kind,
    'wait',
    'the transfer waits for unapplied entries',
  )
  assert.equal(h.nextStep({ ...input, appliedIndex: 10, progress: [progressOf(2, 9)] }).kind, 'wait')
  assert.deepEqual(h.nextStep({ ...input, appliedIndex: 10, progress: both }), { kind: 'move', targetId: 2 })
  assert.equal(h.nextStep({ ...input, transferee: 2, progress: both }).kind, 'wait')
  assert.equal(h.nextStep({ ...input, isLeader: false, progress: [] }).kind, 'done')
  assert.equal(h.nextStep({ ...input, term: 4, progress: both }).kind, 'done')
  assert.match(
    JSON.stringify(h.nextStep({ ...input, progress: both })),
    /leadership transfer to member \d+ timed out/,
  )
  const slow = new LeadershipTransfer(2, 3, 0, 2000)
  const behind = slow.nextStep({ ...input, nowMs: 2000, appliedIndex: 10, progress: [progressOf(2, 3)] })
  assert.match(JSON.stringify(behind), /7 entries behind/)
})
