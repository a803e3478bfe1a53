// Runs the cases in testdata/transfer-policy.txt. Each member's priority is its ID, and times are in seconds.

import { test } from 'node:test'
import { type Case, integerOption, integersOption, runCases } from '@skep/testing/datadriven.ts'
import { type LeaderView, type Succession, TransferPolicy } from './transfer-policy.ts'

const IDS = [1, 2, 3]

function viewOf(c: Case, leaderId: number, nowMs: number): LeaderView {
  const voters = IDS.filter((id) => id !== leaderId).map((id) => {
    const is = (key: string): boolean => integersOption(c, key).includes(id)
    return {
      id,
      isAvailable: !is('down'),
      isFit: !is('unfit'),
      isTroubled: is('troubled'),
      hasFasterDisk: is('faster'),
      offersToLead: is('offers'),
    }
  })
  return {
    nowMs,
    voters,
    disk: (c.options.get('disk') ?? 'fast') as LeaderView['disk'],
    hasReleasedLease: c.args.includes('lease-released'),
    isRequested: c.args.includes('requested'),
  }
}

test('the decisions match the cases in testdata/transfer-policy.txt', async () => {
  const policyOf = (memberId: number) =>
    new TransferPolicy({ memberId, keepaliveMs: 1000, preferHighest: true, leaderPriorityOf: (id) => id })
  let [leaderId, term, nowMs, policy] = [3, 1, 0, policyOf(3)]
  const describeFaults = (): string =>
    IDS.map(
      (id) =>
        `${id}: ${policy.penalties.faultCountOf(id, nowMs)} faults, an offer waits ${policy.offerBackoffMs(id, term, nowMs) / 1000}`,
    )
      .filter((line) => !line.includes(' 0 faults'))
      .join('\n')
  const commands: Record<string, (c: Case) => string> = {
    reset() {
      ;[leaderId, term, nowMs, policy] = [3, 1, 0, policyOf(3)]
      return ''
    },
    // The new leader knows the past only from a status report.
    elect(c) {
      const [predecessorId, report] = [leaderId, policy.penalties.report(IDS, nowMs)]
      leaderId = integerOption(c, 'id')
      policy = policyOf(leaderId)
      policy.penalties.merge(report, nowMs)
      const kind = c.args.join(' ') as Succession['kind']
      policy.onElected({ term: ++term, predecessorId, kind, offeredForIds: integersOption(c, 'for') }, nowMs)
      policy.penalties.merge(report, nowMs)
      return describeFaults()
    },
    faults: describeFaults,
    'change-members'() {
      policy.onMembershipChange()
      return ''
    },
    // Prints when each decision is first made, and stops at a transfer.
    run(c) {
      const lines = new Map<string, string>()
      for (let second = 0; second < integerOption(c, 'for'); second++, nowMs += 1000) {
        const decision = policy.decide(viewOf(c, leaderId, nowMs))
        const text =
          'reason' in decision
            ? `${decision.state}: ${decision.reason}, to ${decision.targetId}`
            : decision.state
        lines.getOrInsert(text, `${second} ${text}`)
        if (decision.state === 'transferring') break
      }
      return [...lines.values()].join('\n')
    },
  }
  await runCases(new URL('testdata/transfer-policy.txt', import.meta.url), (c) => commands[c.command]!(c))
})
