// Tests that a member detects log batches that another process created with its member ID, and that it does
// not resend changes after their deadline.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeClientFeed, LedgerMachine } from '../fixtures/ledger.ts'
import { BatchForwarder } from './forward.ts'

test('a member reports a duplicate process if the log has a batch with its ID from neither it nor an earlier start', () => {
  const seen: string[] = []
  const forward = new BatchForwarder({
    memberId: 1,
    incarnation: 5,
    feed: new FakeClientFeed(1, 5, new LedgerMachine()),
    sendBatch: () => true,
    resendAfterMs: 1000,
    requestTimeoutMs: 3500,
    onDuplicateProcess: (incarnation, number) => void seen.push(`${incarnation}.${number}`),
  })
  forward.onBatchApplied(1, 4, 7) // a batch from this member's previous start
  forward.onBatchApplied(2, 9, 1) // a batch from another member
  assert.deepEqual(seen, [])
  forward.onBatchApplied(1, 5, 1)
  assert.deepEqual(seen, ['5.1'])
  forward.onBatchApplied(1, 6, 1)
  assert.deepEqual(seen, ['5.1', '6.1'])
  assert.equal(forward.inFlightBatches.nextBatchNumber, 1)
  forward.inFlightBatches.add({ encodedBatch: new Uint8Array(0), content: [] as never }, 0)
  forward.onBatchApplied(1, 5, 1)
  assert.deepEqual(seen, ['5.1', '6.1'], 'a batch that this process created is not reported')
})

for (const isRelaxed of [false, true])
  test(`a batch that timed out is resent ${isRelaxed ? 'with its acknowledged' : 'without its'} changes`, () => {
    const feed = new FakeClientFeed(1, 5, new LedgerMachine())
    feed.acknowledgesBeforeCommit = isRelaxed
    const sent: number[][] = []
    const forwarder = new BatchForwarder({
      memberId: 1,
      incarnation: 5,
      feed,
      sendBatch: (_leader, _number, batch) => sent.push(JSON.parse(Buffer.from(batch).toString()).values) > 0,
      resendAfterMs: 1000,
      requestTimeoutMs: 3500,
      onDuplicateProcess: () => {},
    })
    forwarder.setLeader(1, 2)
    feed.submitValues(7)
    for (const nowMs of [0, 3000]) forwarder.sendDueBatches(nowMs)
    feed.submitValues(8)
    forwarder.sendDueBatches(9000, true)
    assert.deepEqual(sent, [[7], [7], isRelaxed ? [7] : []])
  })
