// Tests the leader's handling of batches from removed members, and piggybacking. The rest is covered by
// member.test.ts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Clients, Ledger } from '../ledger.case.ts'
import { wireNumber } from './batches.ts'
import { Forward } from './forward.ts'
import { Leading } from './leader.ts'

test('batches of a removed member are not appended after its removal', () => {
  const ledger = new Ledger()
  const feed = new Clients(1, 1, ledger)
  const linger = { ms: 2 }
  const strange = (): void => assert.fail('this test must not create a batch')
  const forward = new Forward({
    ...{ id: 1, incarnation: 1, feed, linger, send: () => true, againMs: 1000, strange },
  })
  const leading = new Leading({
    ...{ id: 1, incarnation: 1, feed, forward, linger },
    uncommitted: () => false,
    held: () => false,
    notice: () => {},
    onLeading: () => {},
    term: () => 4,
  })
  const section = (member: number): Uint8Array =>
    Buffer.from(JSON.stringify({ member, incarnation: 1, number: 1, values: [member] }))
  const appended = (): string => {
    const entry = Buffer.from(leading.next(10)).toString()
    leading.proposed(true)
    return entry
  }
  // These arrive before the leader has applied the entries of earlier terms.
  for (const member of [2, 3]) leading.take(4, member, 1, wireNumber(0, 1), section(member))
  leading.leading(0)
  leading.take(4, 5, 1, wireNumber(0, 1), section(5))
  leading.only(new Set([1, 3]))
  const entry = appended()
  assert.ok(entry.includes('"member":3') && !/"member":[25]/.test(entry), entry)
  assert.equal(leading.joined, 1)
})

test('a follower piggybacks batches on its acknowledgements, but refreshes only when they are due', () => {
  const feed = new Clients(2, 1, new Ledger())
  let sent = 0
  const forward = new Forward({
    ...{ id: 2, incarnation: 1, feed, linger: { ms: 2 }, againMs: 1000, strange: () => {} },
    send: () => ++sent > 0,
  })
  const sentAfter = (nowMs: number, along: boolean): number => {
    feed.ask(nowMs)
    forward.turn(nowMs, along)
    return sent
  }
  forward.aim(4, 1)
  assert.deepEqual([sentAfter(0, false), sentAfter(10, false), sentAfter(11, true)], [1, 1, 2])
  feed.due = () => 500
  assert.deepEqual([sentAfter(20, true), sentAfter(500, true)], [2, 3])
})
