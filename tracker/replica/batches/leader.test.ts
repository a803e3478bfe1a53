// Tests the leader's handling of batches from removed members, and piggybacking. The rest is covered by
// member.test.ts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Clients, Ledger } from '../ledger.case.ts'
import { wireNumber } from './batches.ts'
import { BatchForwarder } from './forward.ts'
import { LeaderBatcher } from './leader.ts'

test('batches of a removed member are not appended after its removal', () => {
  const ledger = new Ledger()
  const feed = new Clients(1, 1, ledger)
  const linger = { ms: 2 }
  const onForeignBatch = (): void => assert.fail('this test must not create a batch')
  const forwarder = new BatchForwarder({
    id: 1,
    incarnation: 1,
    feed,
    linger,
    send: () => true,
    resendAfterMs: 1000,
    onForeignBatch,
  })
  const leading = new LeaderBatcher({
    id: 1,
    incarnation: 1,
    feed,
    forwarder,
    linger,
    hasUncommitted: () => false,
    isPaused: () => false,
    sendRejection: () => {},
    onLeading: () => {},
    term: () => 4,
  })
  const section = (member: number): Uint8Array =>
    Buffer.from(JSON.stringify({ member, incarnation: 1, number: 1, values: [member] }))
  const appended = (): string => {
    const entry = Buffer.from(leading.next(10)).toString()
    leading.onProposed(true)
    return entry
  }
  // These arrive before the leader has applied the entries of earlier terms.
  for (const member of [2, 3]) leading.receive(4, member, 1, wireNumber(0, 1), section(member))
  leading.onBecameLeader(0)
  leading.receive(4, 5, 1, wireNumber(0, 1), section(5))
  leading.retainOnly(new Set([1, 3]))
  const entry = appended()
  assert.ok(entry.includes('"member":3') && !/"member":[25]/.test(entry), entry)
  assert.equal(leading.proposedSections, 1)
})

test('a follower piggybacks batches on its acknowledgements, but sends peer refreshes only when they are due', () => {
  const feed = new Clients(2, 1, new Ledger())
  let sent = 0
  const forwarder = new BatchForwarder({
    id: 2,
    incarnation: 1,
    feed,
    linger: { ms: 2 },
    resendAfterMs: 1000,
    onForeignBatch: () => {},
    send: () => ++sent > 0,
  })
  const sentAfter = (nowMs: number, piggyback: boolean): number => {
    feed.submit(nowMs)
    forwarder.runOnce(nowMs, piggyback)
    return sent
  }
  forwarder.setLeader(4, 1)
  assert.deepEqual([sentAfter(0, false), sentAfter(10, false), sentAfter(11, true)], [1, 1, 2])
  feed.nextDueMs = () => 500
  assert.deepEqual([sentAfter(20, true), sentAfter(500, true)], [2, 3])
})
