// Runs the cases in testdata/rules.txt, which explains its commands.

import { test } from 'node:test'
import { type Case, integerOption, integersOption, runCases } from '@skep/testing/datadriven.ts'
import { connectivityOf } from '../fixtures/connectivity.ts'
import { isDue, type LeaderView, planTransfer } from './rules.ts'

test('the transfer rules match the cases in testdata/rules.txt', () =>
  runCases(new URL('testdata/rules.txt', import.meta.url), (c) => {
    const plan = planTransfer(viewOf(c))
    if (plan === null) return 'no transfer'
    const { rule, targetId, followerId, wait } = plan
    const when = isDue(plan) ? 'now' : `waits (${wait!.elapsedMs / 1000} of ${wait!.requiredMs / 1000} s)`
    return `${rule}: to ${targetId}${followerId ? ` for follower ${followerId}` : ''}, ${when}`
  }))

function viewOf(c: Case): LeaderView {
  const connectivity = connectivityOf(c)
  const lists = (key: string, id: number): boolean => integersOption(c, key).includes(id)
  return {
    ...connectivity,
    others: connectivity.voterIds
      .filter((id) => id !== connectivity.leaderId)
      .map((id) => ({
        id,
        isAvailable: !lists('unavailable', id),
        disk: lists('faster', id) ? 'faster' : lists('slower', id) ? 'slower' : 'similar',
        isReceivingSnapshot: lists('snapshot', id),
      })),
    disk: (c.options.get('disk') ?? 'fast') as LeaderView['disk'],
    diskSlowMs: 1000 * integerOption(c, 'for', 0),
    hasReleasedLease: c.args.includes('lease-released'),
    followsFault: c.args.includes('follows-fault'),
    prefersHighest: c.args.includes('prefer-highest'),
  }
}
