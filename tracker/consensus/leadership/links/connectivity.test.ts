// Runs the cases in testdata/connectivity.txt, which explains its commands.

import { test } from 'node:test'
import * as raft from '@skep/raft/message.ts'
import { integerOption, runCases } from '@skep/testing/datadriven.ts'
import { connectivityOf } from '../fixtures/connectivity.ts'
import { IgnoredVoters, priorityOf, shortestSteadyWaitMs } from './connectivity.ts'

const ELECTION_TIMEOUT_MS = 2000

test('the ignored voters and the order of candidates match the cases in testdata/connectivity.txt', () => {
  let voters = new IgnoredVoters(ELECTION_TIMEOUT_MS)
  return runCases(new URL('testdata/connectivity.txt', import.meta.url), (c) => {
    const connectivity = connectivityOf(c)
    const { voterIds, leaderId } = connectivity
    switch (c.command) {
      case 'order':
        return voterIds
          .toSorted((a, b) => priorityOf(connectivity, b) - priorityOf(connectivity, a))
          .join(' ')
      case 'ignored-messages':
        return Object.entries(raft)
          .flatMap(([name, type]) =>
            typeof type === 'number' && name.startsWith('MSG_') ? { name, type } : [],
          )
          .flatMap(({ name, type }) => (voters.ignores(type, leaderId) ? name : []))
          .join(' ')
      case 'start':
      case 'then': {
        if (c.command === 'start') voters = new IgnoredVoters(ELECTION_TIMEOUT_MS)
        const [nowMs, servedAtMs] = [
          1000 * integerOption(c, 'at', 0),
          1000 * integerOption(c, 'served-at', -60),
        ]
        voters.update(connectivity, leaderId, servedAtMs, nowMs)
        const ignored = `ignored: ${voterIds.filter((id) => voters.has(id)).join(' ') || 'none'}`
        if (!voters.cutOffIds.includes(voters.toleratedId)) return ignored
        const seconds = shortestSteadyWaitMs(connectivity, leaderId) / 1000
        return `${ignored}; ${leaderId} stays until another voter's links are good for ${seconds} s`
      }
      default:
        throw new Error(`${c.location}: unknown command ${c.command}`)
    }
  })
})
