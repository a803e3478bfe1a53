// Tests election timing.

import { test } from 'node:test'
import { integerOption, integersOption, runCases } from '@skep/testing/datadriven.ts'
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
