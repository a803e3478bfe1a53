// Tests the leader's handling of batches from removed members, and piggybacking. The rest is covered by
// member.slow.test.ts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeClientFeed, LedgerMachine } from '../fixtures/ledger.ts'
import { packEpochAndNumber } from './batches.ts'
import { BatchForwarder } from './forward.ts'
import { LeaderBatcher } from './leader.ts'

test('batches of a removed member are not appended after its removal', () => {
  const ledger = new LedgerMachine()
  const feed = new FakeClientFeed(1, 1, ledger)
  const onDuplicateProcess = (): void => assert.fail('this test must not create a batch')
  const forwarder = new BatchForwarder({
    memberId: 1,
    incarnation: 1,
    feed,
    sendBatch: () => true,
    resendAfterMs: 1000,
    requestTimeoutMs: 3500,
    onDuplicateProcess,
  })
  const leading = new LeaderBatcher({
    memberId: 1,
    incarnation: 1,
    feed,
    forwarder,
    hasUncommittedEntries: () => false,
    isSoleVoter: () => false,
    areProposalsPaused: () => false,
    sendRejection: () => {},
    onLeadershipChange: () => {},
    term: () => 4,
  })
  const section = (member: number): Uint8Array =>
    Buffer.from(JSON.stringify({ member, incarnation: 1, number: 1, values: [member] }))
  const appended = (): string => {
    const entry = Buffer.from(leading.nextEntry(10)).toString()
    leading.onProposed(true)
    return entry
  }
  // The batches of members 2 and 3 arrive before the new leader has applied the entries of earlier terms.
  for (const member of [2, 3]) leading.receiveBatch(4, member, 1, packEpochAndNumber(0, 1), section(member))
  leading.onBecameLeader(0)
  leading.receiveBatch(4, 5, 1, packEpochAndNumber(0, 1), section(5))
  leading.dropBatchesOfNonMembers(new Set([1, 3]))
  const entry = appended()
  assert.ok(entry.includes('"member":3') && !/"member":[25]/.test(entry), entry)
  assert.equal(leading.proposedRemoteBatchCount, 1)
})

test('a follower piggybacks a batch on its append acknowledgement, unless the pending changes are not due yet', () => {
  const feed = new FakeClientFeed(2, 1, new LedgerMachine())
  let sent = 0
  const forwarder = new BatchForwarder({
    memberId: 2,
    incarnation: 1,
    feed,
    resendAfterMs: 1000,
    requestTimeoutMs: 3500,
    onDuplicateProcess: () => {},
    sendBatch: () => ++sent > 0,
  })
  const sentAfter = (nowMs: number, piggyback: boolean): number => {
    feed.submitValues(nowMs)
    forwarder.sendDueBatches(nowMs, piggyback)
    return sent
  }
  forwarder.setLeader(4, 1)
  assert.deepEqual([sentAfter(0, false), sentAfter(10, false), sentAfter(11, true)], [1, 1, 2])
  feed.nextDueMs = () => 500
  assert.deepEqual([sentAfter(20, true), sentAfter(500, true)], [2, 3])
})
