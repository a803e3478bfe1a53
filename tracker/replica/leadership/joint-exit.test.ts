// Tests which members are sent entries when the cluster leaves a joint configuration.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ConfState } from '@skep/raft'
import { JointExit } from './joint-exit.ts'

const conf = (voters: number[], learners: number[], votersOutgoing: number[] = []): ConfState => ({
  voters,
  learners,
  votersOutgoing,
  learnersNext: [],
  autoLeave: false,
})
const all = (end: JointExit, commit: number): number[] =>
  [1, 2, 3].filter((to) => end.canSendEntries(to, commit))

test('demoted voters get no entries after leaving a joint configuration until a later entry commits', () => {
  const end = new JointExit(conf([1, 2, 3], []), 10)
  assert.deepEqual(all(end, 11), [1, 2, 3])
  end.onConfigurationChange(conf([1], [], [1, 2, 3]), 20)
  assert.deepEqual(all(end, 20), [1, 2, 3])
  end.onConfigurationChange(conf([1], [2, 3]), 25)
  assert.deepEqual(all(end, 25), [1])
  assert.deepEqual(all(end, 26), [1, 2, 3])
})

test('after a restart, a learner gets no entries until the first commit', () => {
  const end = new JointExit(conf([1, 2], [3]), 7)
  assert.deepEqual(all(end, 7), [1, 2])
  assert.deepEqual(all(end, 8), [1, 2, 3])
  end.onConfigurationChange(conf([1, 2], [3]), 9)
  assert.deepEqual(all(end, 9), [1, 2, 3])
})

test('leaving is in progress until the proposal is decided or leadership changes', async () => {
  const end = new JointExit(conf([1, 2, 3], []), 1)
  const [first, second] = [Promise.withResolvers<string>(), Promise.withResolvers<string>()]
  end.proposed(first.promise)
  first.resolve('applied')
  await end.inProgress
  assert.equal(end.inProgress, null)
  end.proposed(second.promise)
  end.forget()
  assert.equal(end.inProgress, null)
})
