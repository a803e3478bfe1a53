// Tests election timing, the steps of a transfer and the tracking of disk failures.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { integerOption, integersOption, runCases } from '@skep/testing/datadriven.ts'
import { DiskHealth } from '../disk/health.ts'
import { LeadershipTransfer } from '../transfer/attempt.ts'
import { campaignRank, ElectionTimer } from './timing.ts'

test('the order and times of election campaigns match the cases in testdata/timing.txt', async () => {
  let election = new ElectionTimer({ tickMs: 100, electionTicks: 20 }, 0)
  await runCases(new URL('testdata/timing.txt', import.meta.url), (c) => {
    const voters = integersOption(c, 'voters')
    const at = integerOption(c, 'at', 0)
    switch (c.command) {
      case 'ranks': {
        const lastKnownLeaderId = integerOption(c, 'leader', 0)
        const leaderPriorityOf = (id: number): number => (c.args.includes('all-equal') ? 0 : id)
        const rank = (memberId: number): string =>
          `${memberId}: ${campaignRank({ memberId, voters, lastKnownLeaderId, leaderPriorityOf })}`
        return integersOption(c, 'of').map(rank).join('\n')
      }
      case 'new':
        election = new ElectionTimer(
          { tickMs: integerOption(c, 'tick'), electionTicks: integerOption(c, 'ticks') },
          at,
        )
        if (c.args.includes('fresh')) election.skipInitialTimeout(at)
        return ''
      case 'reset-timer':
        election.resetTimer(at)
        return ''
      case 'voted':
        election.postponeCampaign(at, integerOption(c, 'voters'))
        return ''
      case 'campaigned':
        election.recordCampaign(at)
        return ''
      case 'next-campaign': {
        const many = integerOption(c, 'voters', 3)
        return integersOption(c, 'ranks')
          .map((rank) => `rank ${rank}: ${election.nextCampaignAtMs(rank, many)}`)
          .join('\n')
      }
      default:
        throw new Error(`${c.location}: unknown command ${c.command}`)
    }
  })
})

test('disk failure reports expire and count in both halves of a joint configuration', () => {
  const votes = new DiskHealth(2000)
  const conf = (voters: number[], votersOutgoing: number[] = []) => ({
    voters,
    votersOutgoing,
    learners: [],
    learnersNext: [],
    autoLeave: false,
  })
  assert.equal(votes.recordDiskState(1, true, 0), true)
  assert.equal(votes.recordDiskState(1, true, 10), false)
  assert.equal(votes.lacksWritableMajority(conf([1, 2, 3]), 10), false)
  votes.recordDiskState(2, true, 20)
  assert.equal(votes.lacksWritableMajority(conf([1, 2, 3]), 20), true)
  assert.equal(votes.lacksWritableMajority(conf([1, 2, 3, 4, 5]), 20), false)
  assert.equal(votes.lacksWritableMajority(conf([3, 4, 5], [1, 2, 3]), 20), true)
  assert.equal(
    votes.lacksWritableMajority(conf([1, 2, 3]), 2015),
    false,
    'the failure report of the first member has expired',
  )
  assert.equal(votes.recordDiskState(2, false, 2016), true)
  assert.ok(votes.canWriteToDisk(2, 2016))
})

function progressOf(id: number, match: number, more = {}) {
  return {
    id,
    match,
    next: match + 1,
    state: 'replicate' as const,
    recentActive: true,
    isLearner: false,
    pendingSnapshot: 0,
    ...more,
  }
}

test('a leadership transfer waits for proposals to apply, is requested once, and times out', () => {
  const input = { nowMs: 0, isLeader: true, term: 3, appliedIndex: 9, lastIndex: 10, transferee: 0 }
  const h = new LeadershipTransfer(2, 3, 0, 2000)
  const both = [progressOf(1, 10), progressOf(2, 10)]
  assert.equal(
    h.nextStep({ ...input, progress: both }).kind,
    'wait',
    'the transfer waits for unapplied entries',
  )
  assert.equal(h.nextStep({ ...input, appliedIndex: 10, progress: [progressOf(2, 9)] }).kind, 'wait')
  assert.deepEqual(h.nextStep({ ...input, appliedIndex: 10, progress: both }), { kind: 'move', targetId: 2 })
  assert.equal(h.nextStep({ ...input, transferee: 2, progress: both }).kind, 'wait')
  assert.equal(h.nextStep({ ...input, isLeader: false, progress: [] }).kind, 'done')
  assert.equal(h.nextStep({ ...input, term: 4, progress: both }).kind, 'done')
  assert.match(
    JSON.stringify(h.nextStep({ ...input, progress: both })),
    /leadership transfer to member \d+ timed out/,
  )
  const slow = new LeadershipTransfer(2, 3, 0, 2000)
  const behind = slow.nextStep({ ...input, nowMs: 2000, appliedIndex: 10, progress: [progressOf(2, 3)] })
  assert.match(JSON.stringify(behind), /7 entries behind/)
})
