// Tests how an incarnation recognizes its own batches. The rest of Forward is covered by member.test.ts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Clients, Ledger } from '../ledger.case.ts'
import { BatchForwarder } from './forward.ts'

test('reports a copied data directory when the log has a batch of this or a later incarnation that it never created', () => {
  const seen: string[] = []
  const forward = new BatchForwarder({
    id: 1,
    incarnation: 5,
    feed: new Clients(1, 5, new Ledger()),
    linger: { ms: 2 },
    send: () => true,
    resendAfterMs: 1000,
    onForeignBatch: (incarnation, number) => void seen.push(`${incarnation}.${number}`),
  })
  forward.onBatchApplied(1, 4, 7) // the previous incarnation
  forward.onBatchApplied(2, 9, 1) // another member
  assert.deepEqual(seen, [])
  forward.onBatchApplied(1, 5, 1)
  assert.deepEqual(seen, ['5.1'])
  forward.onBatchApplied(1, 6, 1)
  assert.deepEqual(seen, ['5.1', '6.1'])
  assert.equal(forward.batches.next, 1)
  forward.batches.add({ section: new Uint8Array(0), content: [] as never }, 0)
  forward.onBatchApplied(1, 5, 1)
  assert.deepEqual(seen, ['5.1', '6.1'], 'this incarnation created the batch')
})
