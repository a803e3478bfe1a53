// Tests batch numbering under lost, duplicated and rejected deliveries. Each batch must be applied once and
// in order, or be rejected.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import {
  ExpectedBatches,
  InFlightBatches,
  packEpochAndNumber,
  unpackBatchNumber,
  unpackRejectionEpoch,
} from './batches.ts'

test('in-flight batches get consecutive numbers, are resolved in order, and cannot exceed the limit', () => {
  const b = new InFlightBatches<string>(3, 2)
  assert.equal(b.add('a', 0), 1)
  assert.equal(b.add('b', 5), 2)
  assert.equal(b.canAddBatch(), false)
  assert.deepEqual(b.takeAppliedBatches(2, 2), [])
  assert.deepEqual(
    b.takeAppliedBatches(3, 1).map((x) => x.content),
    ['a'],
  )
  assert.equal(b.oldestBatch?.content, 'b')
  assert.equal(b.nextBatchNumber, 3)
})

test('rejecting a batch also rejects later ones, and its number is reused', () => {
  const b = new InFlightBatches<string>(1, 9)
  for (const c of 'abcd') b.add(c, 0)
  assert.deepEqual(
    b.takeRejectedBatches(0, 3).map((x) => x.content),
    ['c', 'd'],
  )
  assert.equal(b.add('e', 1), 3)
  assert.deepEqual(b.takeRejectedBatches(0, 3), [], 'a duplicate of an already handled rejection is ignored')
  assert.deepEqual(b.takeRejectedBatches(1, 9), [])
})

test('a new leader is sent every batch after the last applied one', () => {
  const b = new InFlightBatches<string>(2, 9)
  for (const c of 'abc') b.add(c, 0)
  const contents = (last: { incarnation: number; number: number }) =>
    b.unappliedBatches(last).map((x) => x.content)
  assert.deepEqual(contents({ incarnation: 2, number: 1 }), ['b', 'c'])
  assert.deepEqual(contents({ incarnation: 1, number: 77 }), ['a', 'b', 'c'])
})

test('a batch is reported as timed out only once and can still be applied afterwards', () => {
  const b = new InFlightBatches<string>(1, 9)
  b.add('a', 0)
  b.add('b', 10)
  assert.deepEqual(
    b.markBatchesTimedOut(5).map((x) => x.content),
    ['a'],
  )
  assert.deepEqual(b.markBatchesTimedOut(5), [])
  assert.equal(b.oldestBatch?.hasTimedOut, true)
  assert.equal(b.takeAppliedBatches(1, 1).length, 1)
})

test('the rejection count (epoch) and batch number round-trip through their packed wire integer', () => {
  for (const [epoch, number] of [
    [0, 1],
    [65535, -1],
    [7, -(2 ** 31)],
    [0, 2 ** 31 - 1],
  ] as const)
    assert.deepEqual(
      [
        unpackRejectionEpoch(packEpochAndNumber(epoch, number)),
        unpackBatchNumber(packEpochAndNumber(epoch, number)),
      ],
      [epoch, number],
    )
})

test('a delayed copy of a rejected batch is rejected again, even when the rejection counter wraps', () => {
  const expected = new ExpectedBatches(1, () => ({ incarnation: 1, number: 4 }))
  for (let epoch = 65530; epoch < 65560; epoch++) {
    assert.equal(expected.classifyBatch(1, 9, 1, 5, epoch % 65536), 'accept')
    expected.recordRejected(9, 1, 5, epoch % 65536)
    assert.equal(expected.classifyBatch(1, 9, 1, 5, epoch % 65536), 'refused')
    assert.equal(expected.nextBatchNumber(9), 5)
  }
})

/**
 * A message in flight: a batch for the leader of a term, or a leader's rejection. It may be delivered any
 * number of times, in any order.
 */
type SentMessage =
  | { kind: 'batch'; leaderTerm: number; number: number; rejectionEpoch: number; content: number }
  | { kind: 'rejection'; leaderTerm: number; number: number; rejectionEpoch: number }

/**
 * Models batch forwarding: one member that sends batches, successive leaders that commit them, and a network
 * that loses, duplicates and reorders messages.
 */
class BatchProtocolModel {
  memberBatches: InFlightBatches<number>
  appliedContents: number[] = []
  rejectedContents = new Set<number>()
  lastAppliedBatch: { incarnation: number; number: number }
  sentMessages: SentMessage[] = []
  leaderTerm = 1
  expectedBatches = new ExpectedBatches(1, () => this.lastAppliedBatch)
  uncommittedBatches: { number: number; content: number }[] = []
  leaderCanWrite = true
  private lastBatchContent = 0

  constructor(first: number) {
    this.memberBatches = new InFlightBatches(1, 4, first)
    this.lastAppliedBatch =
      first === 1 ? { incarnation: 0, number: 0 } : { incarnation: 1, number: (first - 1) | 0 }
  }

  addAndSendBatch(): void {
    if (this.memberBatches.canAddBatch())
      this.send(this.memberBatches.add(++this.lastBatchContent, 0), this.lastBatchContent)
  }
  resendUnappliedBatches(): void {
    for (const b of this.memberBatches.unappliedBatches(this.lastAppliedBatch)) this.send(b.number, b.content)
  }
  private send(number: number, content: number): void {
    this.sentMessages.push({
      kind: 'batch',
      leaderTerm: this.leaderTerm,
      number,
      rejectionEpoch: this.memberBatches.rejectionEpoch,
      content,
    })
  }
  /** Elects a new leader. Uncommitted entries are lost, and the new leader has applied all committed ones. */
  electNewLeader(): void {
    this.uncommittedBatches = []
    this.leaderTerm++
    this.expectedBatches = new ExpectedBatches(this.leaderTerm, () => this.lastAppliedBatch)
    this.resendUnappliedBatches()
  }
  deliverNthMessage(nth: number): void {
    const x = this.sentMessages[nth % Math.max(1, this.sentMessages.length)]
    if (x === undefined || x.leaderTerm !== this.leaderTerm) return
    if (x.kind === 'rejection') {
      for (const b of this.memberBatches.takeRejectedBatches(x.rejectionEpoch, x.number))
        this.rejectedContents.add(b.content)
      return
    }
    const verdict = this.expectedBatches.classifyBatch(x.leaderTerm, 1, 1, x.number, x.rejectionEpoch)
    if (verdict === 'accept' && this.leaderCanWrite) {
      this.expectedBatches.recordAccepted(1, 1, x.number, x.rejectionEpoch)
      this.uncommittedBatches.push(x)
    } else if (verdict === 'accept' || verdict === 'refused') {
      if (verdict === 'accept') this.expectedBatches.recordRejected(1, 1, x.number, x.rejectionEpoch)
      this.sentMessages.push({
        kind: 'rejection',
        leaderTerm: this.leaderTerm,
        number: this.expectedBatches.nextBatchNumber(1),
        rejectionEpoch: x.rejectionEpoch,
      })
    }
  }
  commitAndApplyBatches(n: number): void {
    for (const e of this.uncommittedBatches.splice(0, n)) {
      const next =
        this.lastAppliedBatch.incarnation === 0
          ? e.number === 1
          : e.number === ((this.lastAppliedBatch.number + 1) | 0)
      if (!next) continue
      this.lastAppliedBatch = { incarnation: 1, number: e.number }
      this.appliedContents.push(e.content)
      this.memberBatches.takeAppliedBatches(1, e.number)
    }
  }
}

test('batches are applied once and in order, and rejected ones never, under any network and leader behavior', async () => {
  const step = fc.oneof(
    fc.constant('add' as const),
    fc.record({ deliver: fc.nat(30) }),
    fc.record({ deliver: fc.nat(30) }),
    fc.record({ commit: fc.nat(3) }),
    fc.constant('elect' as const),
    fc.constant('resend' as const),
    fc.constant('toggle ready' as const),
  )
  // Start the 32-bit batch number at 1, just before it changes sign, or just before it wraps to 0.
  const first = fc.constantFrom(1, 2 ** 31 - 3, -3)
  await fc.assert(
    fc.property(first, fc.array(step, { maxLength: 100, size: 'max' }), (number, steps) => {
      const model = new BatchProtocolModel(number)
      for (const s of steps) {
        if (s === 'add') model.addAndSendBatch()
        else if (s === 'elect') model.electNewLeader()
        else if (s === 'resend') model.resendUnappliedBatches()
        else if (s === 'toggle ready') model.leaderCanWrite = !model.leaderCanWrite
        else if ('deliver' in s) model.deliverNthMessage(s.deliver)
        else model.commitAndApplyBatches(s.commit)
      }
      const { appliedContents, rejectedContents } = model
      assert.deepEqual(
        appliedContents,
        [...new Set(appliedContents)].sort((a, b) => a - b),
      )
      for (const c of appliedContents)
        assert.ok(!rejectedContents.has(c), `${c} was both rejected and applied`)
      // Liveness: once the network heals, all in-flight batches resolve.
      model.leaderCanWrite = true
      model.sentMessages = []
      model.electNewLeader()
      for (let i = 0; i < model.sentMessages.length; i++) model.deliverNthMessage(i)
      model.commitAndApplyBatches(99)
      assert.equal(model.memberBatches.inFlightCount, 0)
    }),
    { numRuns: 400 },
  )
})
