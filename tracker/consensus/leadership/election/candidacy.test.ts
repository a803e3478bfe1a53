// Tests that candidates who campaign at the same moment do not split the vote forever.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Candidacy } from './candidacy.ts'

const VOTERS = [1, 2, 3]

/** Returns the time of a member's next campaign after it has lost `splitVotes` elections at `atMs`. */
function nextCampaignAtMs(memberId: number, lastLeaderId: number, splitVotes: number, atMs = 10_000): number {
  const candidacy = new Candidacy(
    {
      memberId,
      tickMs: 100,
      electionTicks: 20,
      leaderPriorityOf: (id) => id,
      roundTripMs: () => 0,
      canVoteRightAfterStart: false,
    },
    0,
  )
  candidacy.setLeader(lastLeaderId, 2)
  for (let i = 1; i <= splitVotes; i++) {
    candidacy.recordCampaign(atMs)
    candidacy.setLeader(0, 2 + i)
  }
  return candidacy.nextCampaignAtMs(() => VOTERS, atMs)
}

test('after repeated split votes, the voters campaign at different times, including the last leader', () => {
  for (const lastLeaderId of VOTERS)
    assert.deepEqual(
      VOTERS.map((id) => nextCampaignAtMs(id, lastLeaderId, 8)),
      [11_400, 11_300, 11_200],
    )
})
