// Tests batch numbering under lost, duplicated and rejected deliveries. Each batch must be applied once and
// in order, or be rejected.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { Batches, Expected, flowOf, numberOf, wireNumber } from './batches.ts'

test('batches are numbered, resolved in order, and limited in number', () => {
  const b = new Batches<string>(3, 2)
  assert.equal(b.add('a', 0), 1)
  assert.equal(b.add('b', 5), 2)
  assert.equal(b.mayAdd(), false)
  assert.deepEqual(b.applied(2, 2), [])
  assert.deepEqual(
    b.applied(3, 1).map((x) => x.content),
    ['a'],
  )
  assert.equal(b.oldest?.content, 'b')
  assert.equal(b.next, 3)
})

test('rejecting a batch also rejects later ones, and its number is reused', () => {
  const b = new Batches<string>(1, 9)
  for (const c of 'abcd') b.add(c, 0)
  assert.deepEqual(
    b.refused(0, 3).map((x) => x.content),
    ['c', 'd'],
  )
  assert.equal(b.add('e', 1), 3)
  assert.deepEqual(b.refused(0, 3), [], 'a repeated rejection belongs to an ended flow and is ignored')
  assert.deepEqual(b.refused(1, 9), [])
})

test('a new leader is sent every batch after the last applied one', () => {
  const b = new Batches<string>(2, 9)
  for (const c of 'abc') b.add(c, 0)
  const contents = (last: { incarnation: number; number: number }) => b.unresolved(last).map((x) => x.content)
  assert.deepEqual(contents({ incarnation: 2, number: 1 }), ['b', 'c'])
  assert.deepEqual(contents({ incarnation: 1, number: 77 }), ['a', 'b', 'c'])
})

test('timed-out batches are abandoned once and still resolved', () => {
  const b = new Batches<string>(1, 9)
  b.add('a', 0)
  b.add('b', 10)
  assert.deepEqual(
    b.abandon(5).map((x) => x.content),
    ['a'],
  )
  assert.deepEqual(b.abandon(5), [])
  assert.equal(b.oldest?.abandoned, true)
  assert.equal(b.applied(1, 1).length, 1)
})

test('flow and number round-trip through one integer', () => {
  for (const [flow, number] of [
    [0, 1],
    [65535, -1],
    [7, -(2 ** 31)],
    [0, 2 ** 31 - 1],
  ] as const)
    assert.deepEqual([flowOf(wireNumber(flow, number)), numberOf(wireNumber(flow, number))], [flow, number])
})

test('a resent batch of a rejected flow is rejected again, across flow wraparound', () => {
  const expected = new Expected(1, () => ({ incarnation: 1, number: 4 }))
  for (let flow = 65530; flow < 65560; flow++) {
    assert.equal(expected.judge(1, 9, 1, 5, flow % 65536), 'take')
    expected.refuse(9, 1, 5, flow % 65536)
    assert.equal(expected.judge(1, 9, 1, 5, flow % 65536), 'refused')
    assert.equal(expected.next(9), 5)
  }
})

/**
 * A message in flight: a batch for the leader of a term, or a leader's rejection. It may be delivered any
 * number of times, in any order.
 */
type Sent =
  | { kind: 'batch'; term: number; number: number; flow: number; content: number }
  | { kind: 'refusal'; term: number; number: number; flow: number }

/**
 * Model of a member, successive leaders, the apply rule, and a network that loses, duplicates and reorders
 * messages.
 */
class Model {
  member: Batches<number>
  applied: number[] = []
  refused = new Set<number>()
  last: { incarnation: number; number: number }
  sent: Sent[] = []
  term = 1
  expected = new Expected(1, () => this.last)
  appended: { number: number; content: number }[] = []
  ready = true
  private content = 0

  constructor(first: number) {
    this.member = new Batches(1, 4, first)
    this.last = first === 1 ? { incarnation: 0, number: 0 } : { incarnation: 1, number: (first - 1) | 0 }
  }

  add(): void {
    if (this.member.mayAdd()) this.send(this.member.add(++this.content, 0), this.content)
  }
  resend(): void {
    for (const b of this.member.unresolved(this.last)) this.send(b.number, b.content)
  }
  private send(number: number, content: number): void {
    this.sent.push({ kind: 'batch', term: this.term, number, flow: this.member.flow, content })
  }
  /** Elects a new leader. Uncommitted entries are lost, and the new leader has applied all committed ones. */
  elect(): void {
    this.appended = []
    this.term++
    this.expected = new Expected(this.term, () => this.last)
    this.resend()
  }
  deliver(nth: number): void {
    const x = this.sent[nth % Math.max(1, this.sent.length)]
    if (x === undefined || x.term !== this.term) return
    if (x.kind === 'refusal') {
      for (const b of this.member.refused(x.flow, x.number)) this.refused.add(b.content)
      return
    }
    const verdict = this.expected.judge(x.term, 1, 1, x.number, x.flow)
    if (verdict === 'take' && this.ready) {
      this.expected.took(1, 1, x.number, x.flow)
      this.appended.push(x)
    } else if (verdict === 'take' || verdict === 'refused') {
      if (verdict === 'take') this.expected.refuse(1, 1, x.number, x.flow)
      this.sent.push({ kind: 'refusal', term: this.term, number: this.expected.next(1), flow: x.flow })
    }
  }
  commit(n: number): void {
    for (const e of this.appended.splice(0, n)) {
      const next = this.last.incarnation === 0 ? e.number === 1 : e.number === ((this.last.number + 1) | 0)
      if (!next) continue
      this.last = { incarnation: 1, number: e.number }
      this.applied.push(e.content)
      this.member.applied(1, e.number)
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
    fc.constant('the verdict does not depend on whether the leader is ready' as const),
  )
  // Also start just before the 32-bit number changes sign, and just before it wraps to 0.
  const first = fc.constantFrom(1, 2 ** 31 - 3, -3)
  fc.assert(
    fc.property(first, fc.array(step, { maxLength: 100, size: 'max' }), (number, steps) => {
      const model = new Model(number)
      for (const s of steps) {
        if (s === 'add') model.add()
        else if (s === 'elect') model.elect()
        else if (s === 'resend') model.resend()
        else if (s === 'the verdict does not depend on whether the leader is ready') model.ready = !model.ready
        else if ('deliver' in s) model.deliver(s.deliver)
        else model.commit(s.commit)
      }
      const { applied, refused } = model
      assert.deepEqual(
        applied,
        [...new Set(applied)].sort((a, b) => a - b),
      )
      for (const c of applied) assert.ok(!refused.has(c), `${c} was both rejected and applied`)
      // Liveness: once the network heals, all in-flight batches resolve.
      model.ready = true
      model.sent = []
      model.elect()
      for (let i = 0; i < model.sent.length; i++) model.deliver(i)
      model.commit(99)
      assert.equal(model.member.underWay, 0)
    }),
    { numRuns: 400 },
  )
})
