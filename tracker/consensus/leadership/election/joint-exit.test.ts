// Tests which members are sent entries when the cluster leaves a joint configuration.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ConfState } from '@skep/raft'
import { LeaveJointGuard } from './joint-exit.ts'

function confStateOf(voters: number[], learners: number[], votersOutgoing: number[] = []): ConfState {
  return {
    voters,
    learners,
    votersOutgoing,
    learnersNext: [],
    autoLeave: false,
  }
}

function membersThatMayReceiveEntries(end: LeaveJointGuard, commit: number): number[] {
  return [1, 2, 3].filter((to) => end.canSendEntries(to, commit))
}

test('demoted voters get no entries after leaving a joint configuration until a later entry commits', () => {
  const end = new LeaveJointGuard(confStateOf([1, 2, 3], []), 10)
  assert.deepEqual(membersThatMayReceiveEntries(end, 11), [1, 2, 3])
  end.onConfigurationChange(confStateOf([1], [], [1, 2, 3]), 20)
  assert.deepEqual(membersThatMayReceiveEntries(end, 20), [1, 2, 3])
  end.onConfigurationChange(confStateOf([1], [2, 3]), 25)
  assert.deepEqual(membersThatMayReceiveEntries(end, 25), [1])
  assert.deepEqual(membersThatMayReceiveEntries(end, 26), [1, 2, 3])
})

test('after a restart, a learner gets no entries until the first commit', () => {
  const end = new LeaveJointGuard(confStateOf([1, 2], [3]), 7)
  assert.deepEqual(membersThatMayReceiveEntries(end, 7), [1, 2])
  assert.deepEqual(membersThatMayReceiveEntries(end, 8), [1, 2, 3])
  end.onConfigurationChange(confStateOf([1, 2], [3]), 9)
  assert.deepEqual(membersThatMayReceiveEntries(end, 9), [1, 2, 3])
})

test('leaving a joint configuration is in progress until the proposal is decided or leadership changes', async () => {
  const end = new LeaveJointGuard(confStateOf([1, 2, 3], []), 1)
  const [first, second] = [Promise.withResolvers<string>(), Promise.withResolvers<string>()]
  end.onLeaveJointProposed(first.promise)
  first.resolve('applied')
  await end.pendingProposal
  assert.equal(end.pendingProposal, null)
  end.onLeaveJointProposed(second.promise)
  end.forgetProposal()
  assert.equal(end.pendingProposal, null)
})
