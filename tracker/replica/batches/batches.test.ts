// Tests batch numbering under lost, duplicated and rejected deliveries. Each batch must be applied once and
// in order, or be rejected.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { batchNumberOf, ExpectedBatches, epochOf, InFlightBatches, wireNumber } from './batches.ts'

test('batches are numbered, resolved in order, and limited in number', () => {
  const b = new InFlightBatches<string>(3, 2)
  assert.equal(b.add('a', 0), 1)
  assert.equal(b.add('b', 5), 2)
  assert.equal(b.canAdd(), false)
  assert.deepEqual(b.takeApplied(2, 2), [])
  assert.deepEqual(
    b.takeApplied(3, 1).map((x) => x.content),
    ['a'],
  )
  assert.equal(b.oldest?.content, 'b')
  assert.equal(b.next, 3)
})

test('rejecting a batch also rejects later ones, and its number is reused', () => {
  const b = new InFlightBatches<string>(1, 9)
  for (const c of 'abcd') b.add(c, 0)
  assert.deepEqual(
    b.takeRejected(0, 3).map((x) => x.content),
    ['c', 'd'],
  )
  assert.equal(b.add('e', 1), 3)
  assert.deepEqual(b.takeRejected(0, 3), [], 'a repeated rejection belongs to an ended flow and is ignored')
  assert.deepEqual(b.takeRejected(1, 9), [])
})

test('a new leader is sent every batch after the last applied one', () => {
  const b = new InFlightBatches<string>(2, 9)
  for (const c of 'abc') b.add(c, 0)
  const contents = (last: { incarnation: number; number: number }) => b.unresolved(last).map((x) => x.content)
  assert.deepEqual(contents({ incarnation: 2, number: 1 }), ['b', 'c'])
  assert.deepEqual(contents({ incarnation: 1, number: 77 }), ['a', 'b', 'c'])
})

test('a batch is reported as timed out only once and can still be applied afterwards', () => {
  const b = new InFlightBatches<string>(1, 9)
  b.add('a', 0)
  b.add('b', 10)
  assert.deepEqual(
    b.abandon(5).map((x) => x.content),
    ['a'],
  )
  assert.deepEqual(b.abandon(5), [])
  assert.equal(b.oldest?.abandoned, true)
  assert.equal(b.takeApplied(1, 1).length, 1)
})

test('the epoch and the batch number round-trip through the integer that is sent on the wire', () => {
  for (const [epoch, number] of [
    [0, 1],
    [65535, -1],
    [7, -(2 ** 31)],
    [0, 2 ** 31 - 1],
  ] as const)
    assert.deepEqual(
      [epochOf(wireNumber(epoch, number)), batchNumberOf(wireNumber(epoch, number))],
      [epoch, number],
    )
})

test('a delayed copy of a rejected batch is rejected again, even when the epoch counter wraps around', () => {
  const expected = new ExpectedBatches(1, () => ({ incarnation: 1, number: 4 }))
  for (let epoch = 65530; epoch < 65560; epoch++) {
    assert.equal(expected.classify(1, 9, 1, 5, epoch % 65536), 'accept')
    expected.reject(9, 1, 5, epoch % 65536)
    assert.equal(expected.classify(1, 9, 1, 5, epoch % 65536), 'refused')
    assert.equal(expected.next(9), 5)
  }
})

/**
 * A message in flight: a batch for the leader of a term, or a leader's rejection. It may be delivered any
 * number of times, in any order.
 */
type SentMessage =
  | { kind: 'batch'; term: number; number: number; epoch: number; content: number }
  | { kind: 'rejection'; term: number; number: number; epoch: number }

/**
 * Model of a member, successive leaders, the apply rule, and a network that loses, duplicates and reorders
 * messages.
 */
class BatchProtocolModel {
  member: InFlightBatches<number>
  applied: number[] = []
  rejected = new Set<number>()
  lastBatch: { incarnation: number; number: number }
  sent: SentMessage[] = []
  term = 1
  expected = new ExpectedBatches(1, () => this.lastBatch)
  appended: { number: number; content: number }[] = []
  ready = true
  private content = 0

  constructor(first: number) {
    this.member = new InFlightBatches(1, 4, first)
    this.lastBatch = first === 1 ? { incarnation: 0, number: 0 } : { incarnation: 1, number: (first - 1) | 0 }
  }

  add(): void {
    if (this.member.canAdd()) this.send(this.member.add(++this.content, 0), this.content)
  }
  resend(): void {
    for (const b of this.member.unresolved(this.lastBatch)) this.send(b.number, b.content)
  }
  private send(number: number, content: number): void {
    this.sent.push({ kind: 'batch', term: this.term, number, epoch: this.member.epoch, content })
  }
  /** Elects a new leader. Uncommitted entries are lost, and the new leader has applied all committed ones. */
  elect(): void {
    this.appended = []
    this.term++
    this.expected = new ExpectedBatches(this.term, () => this.lastBatch)
    this.resend()
  }
  deliver(nth: number): void {
    const x = this.sent[nth % Math.max(1, this.sent.length)]
    if (x === undefined || x.term !== this.term) return
    if (x.kind === 'rejection') {
      for (const b of this.member.takeRejected(x.epoch, x.number)) this.rejected.add(b.content)
      return
    }
    const verdict = this.expected.classify(x.term, 1, 1, x.number, x.epoch)
    if (verdict === 'accept' && this.ready) {
      this.expected.recordAccepted(1, 1, x.number, x.epoch)
      this.appended.push(x)
    } else if (verdict === 'accept' || verdict === 'refused') {
      if (verdict === 'accept') this.expected.reject(1, 1, x.number, x.epoch)
      this.sent.push({ kind: 'rejection', term: this.term, number: this.expected.next(1), epoch: x.epoch })
    }
  }
  commit(n: number): void {
    for (const e of this.appended.splice(0, n)) {
      const next =
        this.lastBatch.incarnation === 0 ? e.number === 1 : e.number === ((this.lastBatch.number + 1) | 0)
      if (!next) continue
      this.lastBatch = { incarnation: 1, number: e.number }
      this.applied.push(e.content)
      this.member.takeApplied(1, e.number)
    }
  }
}

test('batches are applied once and in order, and rejected ones never, under any network and leader behavior', () => {
  const step = fc.oneof(
    fc.constant('add' as const),
    fc.record({ deliver: fc.nat(30) }),
    fc.record({ deliver: fc.nat(30) }),
    fc.record({ commit: fc.nat(3) }),
    fc.constant('elect' as const),
    fc.constant('resend' as const),
    fc.constant('toggle ready' as const),
  )
  // Also start just before the 32-bit number changes sign, and just before it wraps to 0.
  const first = fc.constantFrom(1, 2 ** 31 - 3, -3)
  fc.assert(
    fc.property(first, fc.array(step, { maxLength: 100, size: 'max' }), (number, steps) => {
      const model = new BatchProtocolModel(number)
      for (const s of steps) {
        if (s === 'add') model.add()
        else if (s === 'elect') model.elect()
        else if (s === 'resend') model.resend()
        else if (s === 'toggle ready') model.ready = !model.ready
        else if ('deliver' in s) model.deliver(s.deliver)
        else model.commit(s.commit)
      }
      const { applied, rejected } = model
      assert.deepEqual(
        applied,
        [...new Set(applied)].sort((a, b) => a - b),
      )
      for (const c of applied) assert.ok(!rejected.has(c), `${c} was both rejected and applied`)
      // Liveness: once the network heals, all in-flight batches resolve.
      model.ready = true
      model.sent = []
      model.elect()
      for (let i = 0; i < model.sent.length; i++) model.deliver(i)
      model.commit(99)
      assert.equal(model.member.inFlightCount, 0)
    }),
    { numRuns: 400 },
  )
})
