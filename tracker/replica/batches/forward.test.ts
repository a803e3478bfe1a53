// Tests that a member detects log batches that another process created with its member ID.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeClientFeed, LedgerMachine } from '../ledger.case.ts'
import { BatchForwarder } from './forward.ts'

test('a member reports a duplicate process if the log has a batch with its ID from neither it nor an earlier start', () => {
  const seen: string[] = []
  const forward = new BatchForwarder({
    memberId: 1,
    incarnation: 5,
    feed: new FakeClientFeed(1, 5, new LedgerMachine()),
    linger: { lingerMs: 2 },
    sendBatch: () => true,
    resendAfterMs: 1000,
    onOwnIdUsedByOtherProcess: (incarnation, number) => void seen.push(`${incarnation}.${number}`),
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
